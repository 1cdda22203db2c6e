package router

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ssu2"
)

// addressOf returns the RouterInfo for connecting to a router, or nil if it must be looked up.
func (r *Router) addressOf(router i2p.Hash) *i2p.RouterInfo {
	ri := r.db.Get(router)
	if ri == nil || !r.transport.Reachable(ri) {
		ri = cmp.Or(r.contacts.Get(router), ri) // a firewalled router changes its introducers hourly
	}
	if ri != nil && r.udp != nil && ssu2.Lapsed(ri) && !r.transport.Reachable(ri) {
		return nil
	}
	return ri
}

// addContact stores the RouterInfo of a router that we did not select ourselves.
func (r *Router) addContact(ri *i2p.RouterInfo) {
	_ = r.contacts.Add(ri) // the database counts rejected RouterInfos
}

// findContact is like addressOf, with a lookup if the router is unknown.
func (r *Router) findContact(ctx context.Context, router i2p.Hash) (*i2p.RouterInfo, error) {
	if ri := r.addressOf(router); ri != nil {
		return ri, nil
	}
	ri, err := r.exploratory.client.RefreshRouter(ctx, router, r.exploratory.route)
	if err == nil {
		r.addContact(ri)
	}
	return ri, err
}

// handleContact handles the netDB messages that connected peers exchange about themselves: i2pd
// sends its RouterInfo to every router that connects, and Java I2P asks for ours.
func (r *Router) handleContact(from i2p.Hash, m i2np.Message) bool {
	if from == (i2p.Hash{}) || from == r.hash { // the message came from garlic or a tunnel
		return false
	}
	switch m.Type {
	case i2np.TypeDatabaseStore:
		s, err := i2np.ParseDatabaseStore(m.Body)
		if err == nil && s.Key == r.hash && s.Token != 0 && s.Gateway == from && s.Tunnel == 0 && r.config.Network != nil {
			// Acknowledge our own RouterInfo as i2pd does, so that tests can use this router as an edge.
			r.sendTo(from, 0, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: s.Token, At: r.machine.Now()}.Body()))
			return true
		}
		if err != nil || s.Key != from || s.Token != 0 {
			return false
		}
		ri, err := s.RouterInfo()
		if err == nil {
			r.addContact(ri)
		}
		return err == nil
	case i2np.TypeDatabaseLookup:
		l, err := i2np.ParseDatabaseLookup(m.Body)
		if err != nil || l.Key != r.hash || l.Gateway != from || l.Tunnel != 0 || (l.Kind != i2np.LookupRouterInfo && l.Kind != i2np.LookupAny) {
			return false
		}
		s := i2np.DatabaseStore{Key: r.hash, Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(r.Info())}
		r.sendTo(from, 0, i2np.New(i2np.TypeDatabaseStore, s.Body()))
		return true
	}
	return false
}

// pendingLookups holds tunnel messages for unknown routers, such as the next hop of a transit
// tunnel, while those routers are looked up.
type pendingLookups struct {
	mu      sync.Mutex
	waiting map[i2p.Hash][]i2np.Message
}

// Limits on the messages that wait for a lookup.
const (
	maxPendingLookups = 100
	maxMessages       = 20
)

var errTooManyLookups = errors.New("too many lookups of unknown routers in progress")

func (f *pendingLookups) send(r *Router, to i2p.Hash, m i2np.Message) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	list, inProgress := f.waiting[to]
	if (!inProgress && len(f.waiting) >= maxPendingLookups) || len(list) >= maxMessages {
		r.counters.noRoute.Add(1)
		return errTooManyLookups
	}
	if f.waiting == nil {
		f.waiting = map[i2p.Hash][]i2np.Message{}
	}
	m.Body = slices.Clone(m.Body)
	f.waiting[to] = append(list, m)
	if inProgress {
		return nil
	}
	r.running.Go(func() {
		ctx, cancel := context.WithTimeout(r.ctx, 10*time.Second)
		defer cancel()
		ri, err := r.findContact(ctx, to)
		f.mu.Lock()
		list := f.waiting[to]
		delete(f.waiting, to)
		f.mu.Unlock()
		if err != nil {
			r.counters.noRoute.Add(uint64(len(list)))
			r.log.Debug("dropped messages for an unknown router", "router", to, "count", len(list), "err", err)
			return
		}
		for _, m := range list {
			if r.transport.Send(ri, m) != nil {
				r.counters.sendFailed.Add(1)
			}
		}
	})
	return nil
}
