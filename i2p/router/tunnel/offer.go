package tunnel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A balancer can select a pool's hops. It offers them in advance, and the pool takes an offer
// whenever it would otherwise choose hops itself. The pool thus stays in control of timing, quotas
// and diversity rules, and keeps building if its balancer is gone.

// ErrNotNeeded means that the pool needed no tunnel while an offer was open.
var ErrNotNeeded = errors.New("no tunnel was needed")

const (
	// offerLifetime leaves time for the build within the one-minute timeout of a request.
	offerLifetime = 30 * time.Second
	// offerTimeout is how long a directed pool waits for a usable offer before it chooses by itself.
	offerTimeout = 10 * time.Second
)

type offer struct {
	routers []i2p.Hash
	result  chan error // buffered
}

// Direct sets whether the pool waits for offers, and which routers it never uses as hops. Existing
// tunnels through those routers are not renewed. Behind an edge, such tunnels are replaced
// immediately, since the avoided routers are the operator's other edges.
func (p *Pool) Direct(directed bool, avoid []i2p.Hash) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.avoid = slices.Clone(avoid)
	if p.t.cfg.Edge != nil {
		for _, path := range slices.Concat(p.allPathsLocked(true), p.allPathsLocked(false)) {
			path.dead = path.dead || (!path.startup && slices.ContainsFunc(avoid, path.hasHop))
		}
		p.lastResort = slices.DeleteFunc(p.lastResort, func(path *path) bool { return slices.ContainsFunc(avoid, path.hasHop) })
		p.wake()
	}
	switch {
	case directed && p.directed == nil:
		p.directed = make(chan struct{})
	case !directed && p.directed != nil:
		close(p.directed)
		p.directed = nil
	}
}

// Offer makes a directed pool build its next tunnel of one direction through the given routers, in
// the order in which messages pass them. It returns the result of the build, or ErrNotNeeded.
func (p *Pool) Offer(ctx context.Context, routers []i2p.Hash, inbound bool) error {
	if minLength := p.sideOf(inbound).length; len(routers) < minLength || len(routers) > minLength+p.cfg.variance(inbound) {
		return fmt.Errorf("tunnel of %d hops in a pool of length %d: %w", len(routers), minLength, i2p.ErrInvalid)
	}
	o := &offer{routers, make(chan error, 1)}
	select {
	case p.offers[inbound] <- o:
		return <-o.result
	case <-time.After(offerLifetime):
		return ErrNotNeeded
	case <-p.ctx.Done():
		return ErrClosed
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// takeHops returns the hops of the next tunnel, and the offer that they are from, if any.
func (p *Pool) takeHops(s *side, length int) ([]Hop, *offer, error) {
	p.mu.Lock()
	directed := p.directed
	p.mu.Unlock()
	for deadline := time.Now().Add(offerTimeout); directed != nil; {
		select {
		case o := <-p.offers[s.inbound]:
			hops, err := p.choose(s, len(o.routers), o.routers)
			if err == nil {
				return hops, o, nil
			}
			o.result <- err
		case <-directed:
			directed = nil
		case <-time.After(time.Until(deadline)):
			directed = nil
		case <-p.ctx.Done():
			return nil, nil, ErrClosed
		}
	}
	hops, err := p.choose(s, length, nil)
	return hops, nil, err
}

// keepsHops reports whether a tunnel's successor may take the same hops.
func (p *Pool) keepsHops(old *path) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.directed == nil && !slices.ContainsFunc(p.avoid, old.hasHop)
}
