package assembly

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/router/link"
)

// lookupFallbackDelay is the delay before a lookup is also sent to the next router.
const lookupFallbackDelay = 3 * time.Second

// lookupTimeout bounds a lookup. i2pd gives up after 12 s.
const lookupTimeout = 20 * time.Second

// Lookup implements onelease.Hosting.Lookup.
func (h *Hosting) Lookup(ctx context.Context, name string) (i2p.Destination, error) {
	a := h.lookup(ctx, lookupRequest{name: name})
	return a.dest, a.err
}

// LookupOptions implements onelease.Hosting.LookupOptions.
func (h *Hosting) LookupOptions(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error) {
	a := h.lookup(ctx, lookupRequest{name, true})
	return a.dest, a.options, a.err
}

// A lookupResult is a router's reply to a lookupRequest.
type lookupResult struct {
	dest    i2p.Destination
	options i2p.Mapping
	err     error
}

// A lookupRequest holds the name to look up, and whether the LeaseSet's options are wanted too.
type lookupRequest struct {
	name    string
	options bool
}

// send sends the lookup to the router that c is connected to.
func (q lookupRequest) send(ctx context.Context, c *i2cp.Client) (a lookupResult) {
	if q.options {
		a.dest, a.options, a.err = c.LookupOptions(ctx, q.name)
	} else {
		a.dest, a.err = c.LookupName(ctx, q.name)
	}
	return a
}

// lookup consults the address book, and then the routers.
func (h *Hosting) lookup(ctx context.Context, q lookupRequest) lookupResult {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if dest, ok := h.names.Lookup(ctx, q.name, h.Lookup); ok && !q.options {
		return lookupResult{dest: dest}
	} else if ok {
		q.name = dest.Base32()
	}
	if h.visitor != nil {
		return h.lookupInNetDB(ctx, q)
	}
	defer context.AfterFunc(h.ctx, cancel)()
	results := make(chan lookupResult, len(h.routers))
	order := rand.Perm(len(h.routers))
	fallbackTimer := time.NewTimer(0)
	defer fallbackTimer.Stop()
	var last lookupResult // the last failure; it keeps the Destination if any router returned one
	for failed := 0; failed < len(h.routers); {
		select {
		case <-fallbackTimer.C:
			if len(order) > 0 {
				s := h.routers[order[0]]
				order = order[1:]
				go func() { results <- s.lookup(ctx, q) }()
				fallbackTimer.Reset(lookupFallbackDelay)
			}
		case a := <-results:
			if a.err == nil {
				return a
			}
			failed++
			a.err = errors.Join(last.err, a.err)
			if a.dest.IsZero() {
				a.dest = last.dest
			}
			last = a
			fallbackTimer.Reset(0)
		}
	}
	if h.ctx.Err() != nil {
		last.err = net.ErrClosed
	}
	return last
}

// lookup queries one router.
func (s *sharedRouter) lookup(ctx context.Context, q lookupRequest) (a lookupResult) {
	if s.guests != nil {
		found, err := s.guests.Lookup(ctx, q.name, q.options)
		return lookupResult{found.Destination, found.Options, err}
	}
	query := func(ctx context.Context, c *i2cp.Client) error {
		a = q.send(ctx, c)
		return a.err
	}
	var err error
	if c := s.client.Load(); c != nil {
		err = query(ctx, c)
	} else {
		err = i2cp.Visit(ctx, s.i2cp(), query)
	}
	if err != nil {
		a.err = fmt.Errorf("router %s: %w", s.Name, err)
	}
	return a
}

// openVisitor opens the Destination that a Hosting on Onelease routers uses for lookups. It is
// never published. All Destinations share one connection to each router.
func (h *Hosting) openVisitor() (err error) {
	h.links = map[string]*link.Shared{}
	for _, r := range h.cfg.Routers {
		if r.Own.Dial != nil {
			h.links[r.Name] = link.Share(r.Own.Dial)
		}
	}
	o := Opening{Options: i2p.Mapping{"i2cp.dontPublishLeaseSet": "true", "inbound.quantity": "1"}}
	h.visitor, err = h.newHosted(o)
	if err != nil {
		return err
	}
	return h.visitor.start(o)
}

// lookupInNetDB queries the netDB through the tunnels of h.visitor, the Hosting's own lookup
// Destination.
func (h *Hosting) lookupInNetDB(ctx context.Context, q lookupRequest) (a lookupResult) {
	a.err = h.visitor.awaitReady(ctx)
	if a.err != nil {
		return a
	}
	if q.options {
		a.dest, a.options, a.err = h.visitor.Host().LookupOptions(ctx, q.name)
	} else {
		a.dest, a.err = h.visitor.Host().Lookup(ctx, q.name)
	}
	return a
}
