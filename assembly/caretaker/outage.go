package caretaker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// waitTime is how long a majority of the other machines gets to publish the site. The netDB must show nothing
	// new in each lookupInterval of it.
	waitTime       = 20 * time.Second
	lookupInterval = 5 * time.Second
	lookupTimeout  = 20 * time.Second
	// privacyInterval is how often the netDB is asked for an encrypted LeaseSet of the site.
	privacyInterval = time.Minute
	// maxClockStep is the jump of the machine's clock from which a router must confirm the new time.
	maxClockStep = time.Minute
)

var (
	errNoRouter    = errors.New("no router of this machine is known to reach the network")
	errOnlyExpired = errors.New("the netDB has only an expired LeaseSet of the site")
)

// An outage is one period in which the owner has no leader. It decides whether a LeaseSet may be signed.
type outage struct {
	*Caretaker
	tenure Tenure
	lookUp blind.LookupFunc
	// isConfirmed reports whether the network accepts a reading of the machine's clock.
	isConfirmed func(now time.Time) bool
	// ctx is canceled when the outage ends, or when retire gives the reason why nothing may be signed in it.
	ctx     context.Context
	retire  context.CancelCauseFunc
	running sync.WaitGroup
	reading atomic.Pointer[clockReading] // the first one, or the last that was confirmed after a jump

	historyMu sync.Mutex
	history   history
}

// A clockReading is the machine's time at a moment of the monotonic clock.
type clockReading struct{ date, readAt time.Time }

func newOutage(ctx context.Context, c *Caretaker, t Tenure) *outage {
	o := &outage{Caretaker: c, tenure: t}
	o.reading.Store(c.readClock())
	o.lookUp = o.askRouters
	o.isConfirmed = o.anyRouterConfirms
	o.ctx, o.retire = context.WithCancelCause(ctx)
	if ls, _, err := i2p.ParseLeaseSet2(t.LeaseSet); err == nil { // the state may lag behind it
		o.history.inherit(ls.Published, ls.Expires)
	}
	return o
}

func (o *outage) close() {
	o.retire(nil)
	o.running.Wait()
}

func (c *Caretaker) readClock() *clockReading {
	return &clockReading{date: c.config.WallClock().Round(0), readAt: time.Now()}
}

// now returns the time, without the steps of the machine's clock that followClock has not accepted.
func (o *outage) now() time.Time {
	r := o.reading.Load()
	return r.date.Add(time.Since(r.readAt))
}

// followClock accepts a jump of the machine's clock once a router confirms the new time. Until then the jump may be
// an error as well as a correction.
func (o *outage) followClock() error {
	r := o.readClock()
	if r.date.Sub(o.now()).Abs() < maxClockStep {
		return nil
	}
	if !o.isConfirmed(r.date) {
		return errWrongClock
	}
	o.reading.Store(r)
	return nil
}

func (o *outage) anyRouterConfirms(now time.Time) bool {
	for _, d := range o.config.Routers() {
		if d.ConfirmsTime(now) {
			return true
		}
	}
	return false
}

// wait blocks until a majority would have published the site. It returns false if nothing may be signed any more.
func (o *outage) wait() bool {
	ticker := time.NewTicker(lookupInterval)
	defer ticker.Stop()
	for waited := lookupInterval; ; {
		select {
		case <-o.ctx.Done():
			return false
		case <-ticker.C:
		}
		if waited >= waitTime { // the first signature has a lookup of its own
			return true
		}

		err := o.confirm(o.ctx)
		switch {
		case err == nil:
			waited += lookupInterval
			err = errWaiting
		case errors.Is(err, ErrLeader):
			waited = lookupInterval
		}
		o.setObstacle(err)
	}
}

// confirm looks the site up, and returns nil if nothing speaks against a signature.
func (o *outage) confirm(ctx context.Context) error {
	found, lookupErr := leaseplan.Find(ctx, o.config.Keys.Destination.Hash(), o.lookUp)
	if err := o.check(); err != nil { // only now, since the lookup may have been long
		return err
	}
	if lookupErr != nil {
		return fmt.Errorf("the netDB has not confirmed the site's LeaseSet: %w", lookupErr)
	}

	o.historyMu.Lock()
	isKnown := o.history.knows(found)
	o.historyMu.Unlock()
	switch {
	case !isKnown:
		o.retire(errSuperseded)
		return errSuperseded
	case !found.Expires.After(o.now()):
		return errOnlyExpired
	}
	return nil
}

// check returns what speaks against a signature or a publication, as far as the machine knows without a lookup.
func (o *outage) check() error {
	if o.config.HasLeader() {
		return ErrLeader
	}
	if err := o.lastingObstacle(); err != nil {
		o.retire(err)
	}
	if o.ctx.Err() != nil {
		return context.Cause(o.ctx)
	}
	if err := o.followClock(); err != nil {
		return err
	}
	return o.checkExpiry()
}

// checkExpiry returns an error if the site's LeaseSet has expired. That ends the outage only by a confirmed clock,
// since one that is ahead may yet be corrected.
func (o *outage) checkExpiry() error {
	issued := o.issued()
	o.historyMu.Lock()
	o.history.inherit(time.Unix(int64(issued.LastPublished), 0), time.Unix(int64(issued.Merged.Expires), 0))
	expires := o.history.expires
	o.historyMu.Unlock()

	if expires.After(o.now()) {
		return nil
	}
	if !o.isConfirmed(o.readClock().date) {
		return errNoRouter
	}
	o.retire(errExpired)
	return errExpired
}

// lastingObstacle returns a reason to sign nothing for the rest of the outage, or nil.
func (o *outage) lastingObstacle() error {
	issued := o.issued()
	if o.config.State().Generation != o.tenure.Generation || issued.Epoch != o.tenure.Number {
		return errNotOwner
	}
	return Conflict(issued)
}

// askRouters returns the netDB's entry for a key. It asks each router in turn that the network has not rejected.
func (o *outage) askRouters(ctx context.Context, key i2p.Hash) (entry []byte, err error) {
	err = errNoRouter
	routers := o.config.Routers()
	for _, name := range slices.Sorted(maps.Keys(routers)) {
		if routers[name].InDoubt() {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		entry, err = routers[name].FindSigned(ctx, key)
		cancel()
		if err == nil {
			break
		}
	}
	return entry, err
}

// watchPrivacy looks for a successor that has made the site private, and so has not replaced the plain LeaseSet.
func (o *outage) watchPrivacy() {
	address, err := blind.AddressOf(o.config.Keys.Destination, false)
	if err != nil { // a Destination of this type cannot be private
		return
	}
	for delay := waitTime - lookupInterval; retry.Sleep(o.ctx, delay); delay = privacyInterval {
		if _, err := blind.Lookup(o.ctx, address.StoreKey(o.now()), o.lookUp); err == nil {
			o.retire(ErrPrivate)
		}
	}
}
