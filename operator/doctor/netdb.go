package doctor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// maxLookups is the number of failed lookups after which a Destination counts as absent, unless
	// the check times out first. lookupRetryDelay is the time between lookups. Retries are needed
	// because i2pd's lookups fail until it has built its own tunnels.
	maxLookups       = 3
	lookupRetryDelay = 5 * time.Second
)

// lookupAttempts returns the number of lookups to make. One is enough if a missing LeaseSet proves
// nothing.
func (l Life) lookupAttempts() int {
	if l == MayRun {
		return 1
	}
	return maxLookups
}

// netDB looks a Destination up through the router. Whether it should be found depends on
// whether the setup runs.
func (r *run) netDB(m *checkedRouter, hash i2p.Hash) func(context.Context) []Result {
	return func(ctx context.Context) []Result {
		found, lookups, err := m.find(ctx, hash, r.cfg.Life.lookupAttempts())
		switch {
		case found && r.cfg.Life != Stopped && m.sharesStore(ctx):
			return unknown(checkNetDB, m.Name, "the router finds "+hash.Base32()+", but Java I2P up to 2.3 also finds its clients' unpublished LeaseSets: check through another router")
		case errors.Is(err, context.DeadlineExceeded):
			return unknown(checkNetDB, m.Name, fmt.Sprintf("the router did not finish a lookup within %v", timeoutOf(checkNetDB)))
		case err != nil:
			return unknown(checkNetDB, m.Name, err.Error())
		}
		return evaluateNetDB(m.Name, hash.Base32(), found, lookups, r.cfg.Life)
	}
}

// probesNetDB reports whether the self-test should look up the Destinations. A failed lookup is
// evidence only if the same router finds another Destination.
func (r *run) probesNetDB() bool { return r.cfg.Life == Stopped && !r.cfg.Quick }

// checkDuplicate checks whether another machine hosts the Destination, using the lookup results of
// the self-test. If the self-test ended before it looked up this Destination, checkDuplicate makes
// a plain lookup.
func (m *checkedRouter) checkDuplicate(ctx context.Context, hash i2p.Hash, tested map[i2p.Hash]bool) []Result {
	found, ok := tested[hash]
	if ok && !found {
		return passed(checkDuplicate, m.Name, "the netDB has no LeaseSet of "+hash.Base32()+", although it has this router's test LeaseSet")
	}
	lookups := 0
	if !ok {
		found, lookups, _ = m.find(ctx, hash, maxLookups)
	}
	return evaluateNetDB(m.Name, hash.Base32(), found, lookups, Stopped)
}

func evaluateNetDB(target, address string, found bool, lookups int, life Life) []Result {
	present := "the netDB has a LeaseSet of " + address
	absent := fmt.Sprintf("the router does not find %s (lookups: %d)", address, lookups)
	switch {
	case life == Stopped && found:
		return faultResult("duplicate", target, present)
	case life == Stopped:
		return unknown(checkDuplicate, target, absent+", as it would without tunnels: let it run for some minutes, and check without --quick")
	case life == Running && !found:
		return faultResult("netdb-nothing", target, absent)
	case life == Running:
		return append(passed(checkNetDB, target, present+". Stock routers do not report its leases"),
			unknown(checkDuplicate, target, "cannot be checked while the site runs: stop it everywhere, wait ten minutes, and use --stopped. onelease lookup may show the leases")...)
	case found:
		return unknown(checkDuplicate, target, present+". If this site is stopped, another machine hosts it: use --stopped or --running")
	}
	return unknown(checkNetDB, target, absent+". That is expected if this site is stopped: use --stopped or --running")
}

// find looks up the Destination without a session, up to limit times. It also returns the number of
// lookups that found nothing. One lookup may take 40 s (i2pd 2.45.1), and one that the deadline
// interrupts is not counted.
func (m *checkedRouter) find(ctx context.Context, hash i2p.Hash, limit int) (found bool, lookups int, err error) {
	err = i2cp.Visit(ctx, m.config(), func(ctx context.Context, client *i2cp.Client) error {
		for lookups < limit && (lookups == 0 || retry.Sleep(ctx, lookupRetryDelay)) {
			_, err := client.LookupHash(ctx, hash)
			if found = err == nil; found {
				return nil
			}
			if !errors.Is(err, i2cp.ErrNotFound) {
				return err
			}
			lookups++
		}
		return nil
	})
	if lookups > 0 && errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	return found, lookups, err
}
