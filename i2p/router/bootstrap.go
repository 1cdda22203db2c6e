package router

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/i2p/router/peers"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

// i2pd saves the RouterInfo of whoever contacts it. If a site used those routers, somebody could show
// each i2pd other identities, and read in the LeaseSet which of them hosts the site. So a router behind
// an edge uses them only to find others:
//
//	edge's netDb --> exploratory tunnels --> floodfills that several of its floodfills confirm
//	             --> routers that the confirmed floodfills know --> Router.db
//
// The router then forgets the edge's routers. It returns to them only if its own have stopped working.

const (
	// The router looks for about as many routers as a reseed provides.
	bootstrapRouters, bootstrapFloodfills = 75, 15
	// A round has at most this many concurrent lookups of each kind. Each finds up to three routers.
	confirmationsPerRound, explorationsPerRound = 8, 24
	// settleDelay is how long the explorations of a round wait for slow confirmations.
	settleDelay = 2 * time.Second
	// A round without a result is repeated after a delay that doubles between these bounds.
	minBootstrapDelay, maxBootstrapDelay = 2 * time.Second, time.Minute
)

var errBootstrapping = errors.New("the router is still looking for its first peers")

// A bootstrap holds the routers of the edge's netDb while they are needed.
type bootstrap struct {
	db    *netdb.Database
	peers *peers.Table // chooses the hops of exploratory tunnels from db
	// loaded is signalled when db has been filled.
	loaded trigger
	// hasPeers is set once Router.db has enough routers for Destinations to choose from.
	hasPeers atomic.Bool
}

func newBootstrap(database netdb.Config, table peers.Config) *bootstrap {
	database.Keep = nil
	b := &bootstrap{db: netdb.New(database), loaded: newTrigger()}
	table.Routers = b.db.Routers
	b.peers = peers.New(table)
	return b
}

// isActive reports whether a bootstrap is in progress. b may be nil.
func (b *bootstrap) isActive() bool {
	if b == nil {
		return false
	}
	known, _ := b.db.Len()
	return known > 0
}

// finish forgets the edge's routers.
func (b *bootstrap) finish() {
	for _, ri := range b.db.Routers() {
		b.db.Remove(ri.Hash())
	}
	b.peers.Reload()
	b.hasPeers.Store(true)
}

// knowsEnough reports whether the router can do without the routers of the edge's netDb.
func (r *Router) knowsEnough() bool {
	routers, floodfills := r.db.UsableUpTo(bootstrapRouters, bootstrapFloodfills)
	return routers >= bootstrapRouters && floodfills >= bootstrapFloodfills
}

// tableFor returns the table from which the hops of a tunnel are chosen.
func (r *Router) tableFor(q tunnel.Request) (*peers.Table, error) {
	b := r.bootstrap
	switch {
	case b == nil:
		return r.peers, nil
	case q.Exploratory && b.isActive():
		return b.peers, nil
	case !q.Exploratory && !b.hasPeers.Load():
		return nil, errBootstrapping
	}
	return r.peers, nil
}

// runBootstraps finds routers whenever the edge's netDb has been loaded.
func (r *Router) runBootstraps() {
	for {
		select {
		case <-r.bootstrap.loaded:
		case <-r.ctx.Done():
			return
		}
		if r.bootstrap.isActive() && r.findFirstPeers() {
			r.peers.Reload()
			r.bootstrap.finish()
			_ = r.save() // a failure is reported as a Problem
		}
	}
}

// findFirstPeers explores until the router knows enough routers, or all that a small network has. It
// returns false if the router is closed first.
func (r *Router) findFirstPeers() bool {
	const pollInterval = 50 * time.Millisecond
	for delay := minBootstrapDelay; ; {
		for !r.hasTunnels() {
			if !r.wait(pollInterval) {
				return false
			}
		}
		before, _ := r.db.Len()
		answered := r.bootstrapRound()
		known, floodfills := r.db.Len()
		isExhausted := known == before && known > floodfills
		switch {
		case answered && (r.knowsEnough() || isExhausted):
			return true
		case known > before:
			continue
		case !r.wait(delay):
			return false
		}
		delay = min(2*delay, maxBootstrapDelay)
	}
}

// bootstrapRound confirms floodfills, and explores through those that the router knows. It reports
// whether any of these answered. A round is smaller if few floodfills have to share it.
func (r *Router) bootstrapRound() (answered bool) {
	ctx, cancel := context.WithCancel(r.ctx)
	var lookups sync.WaitGroup
	defer lookups.Wait()
	defer cancel()
	start := func(n int, lookup func() (int, error)) <-chan error {
		results := make(chan error, n)
		for range n {
			lookups.Go(func() {
				_, err := lookup()
				results <- err
			})
		}
		return results
	}

	_, untrusted := r.bootstrap.db.Len()
	n := min(confirmationsPerRound, max(untrusted/3, 1))
	confirmations := start(n, func() (int, error) { return r.explorer.ConfirmFloodfills(ctx, r.bootstrap.db, r.exploratory.route) })
	awaitMost(ctx, confirmations, n)

	_, floodfills := r.db.Len()
	n = min(explorationsPerRound, 2*floodfills)
	explorations := start(n, func() (int, error) { return r.explorer.Explore(ctx, r.exploratory.route) })
	return awaitMost(ctx, explorations, n)
}

// awaitMost waits for n results, but no longer than settleDelay after the first success, since
// some floodfills never answer. It reports whether there was a success.
func awaitMost(ctx context.Context, results <-chan error, n int) (succeeded bool) {
	var settled <-chan time.Time
	for range n {
		select {
		case err := <-results:
			if err == nil && !succeeded {
				succeeded = true
				settled = time.After(settleDelay)
			}
		case <-settled:
			return true
		case <-ctx.Done():
			return false
		}
	}
	return succeeded
}
