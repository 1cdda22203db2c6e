package fleet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
)

var errDetached = errors.New("the frontend is not attached")

const requestTimeout = time.Minute

// request sends a request to a router's frontend, and waits for the reply.
func (f *Fleet) request(ctx context.Context, r *router, q *controlpb.RouterRequest) (*controlpb.RouterReply, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	result := make(chan *controlpb.RouterReply, 1)
	f.mu.Lock()
	c := r.conn
	if c == nil {
		f.mu.Unlock()
		return nil, errDetached
	}
	f.lastRequestID++
	q.Id = f.lastRequestID
	c.pendingReplies[f.lastRequestID] = result
	c.send(&controlpb.ToRouter{Name: r.name, Request: q})
	f.mu.Unlock()

	select {
	case reply := <-result:
		switch {
		case reply.GetNotFound():
			return reply, i2p.ErrNotFound
		case reply.GetError() != "":
			return reply, fmt.Errorf("%.*s", maxText, reply.GetError())
		}
		return reply, nil
	case <-c.Done():
		return nil, errDetached
	case <-ctx.Done():
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(c.pendingReplies, q.Id)
		c.send(&controlpb.ToRouter{Name: r.name, Request: &controlpb.RouterRequest{Id: q.Id, Method: controlpb.RouterRequest_METHOD_CANCEL}})
		return nil, context.Cause(ctx)
	}
}

// store sends a router one netDB entry, under the fencing token of ls. Only publish calls it.
func (f *Fleet) store(ctx context.Context, r *router, ls *leaseplan.Signed, entry []byte) error {
	_, err := f.request(ctx, r, &controlpb.RouterRequest{
		Method: controlpb.RouterRequest_METHOD_PUBLISH_LEASE_SET,
		Install: &controlpb.Install{
			Generation: ls.Generation,
			Term:       ls.Term,
			Seq:        ls.Seq,
			Merged:     true,
			LeaseSet:   entry,
		},
	})
	return err
}

// find looks up a Destination through the given router or, if avoid is set, through a random other
// one. If that is not possible, it uses any router.
func (f *Fleet) find(ctx context.Context, destination i2p.Hash, given any, avoid bool) (*i2p.LeaseSet2, any, error) {
	f.mu.Lock()
	routers := slices.DeleteFunc(slices.Clone(f.routers), func(r *router) bool { return !r.up() || r.suspected.Load() })
	f.mu.Unlock()

	isUnwanted := func(r *router) bool { return (r == given) == avoid }
	if preferred := slices.DeleteFunc(slices.Clone(routers), isUnwanted); len(preferred) > 0 {
		routers = preferred
	}
	if len(routers) == 0 {
		return nil, nil, errNoRouterUp
	}

	r := routers[rand.IntN(len(routers))]
	ls, err := f.findDestination(ctx, destination, f.config.Now(), func(ctx context.Context, hash i2p.Hash) ([]byte, error) {
		reply, err := f.request(ctx, r, &controlpb.RouterRequest{Method: controlpb.RouterRequest_METHOD_FIND_LEASE_SET, DestinationHash: hash[:]})
		return reply.GetLeaseSet(), err
	})
	if err == nil && f.config.Found != nil {
		f.config.Found(ls)
	}
	return ls, r, err
}
