// Package visit looks a site up and fetches it as a visitor does: from the netDB, through new tunnels, and
// from new Destinations. It needs an Onelease router, because a stock router does not let a client choose
// the lease.
//
//	tunnels, err := visit.Open(ctx, router)
//	defer tunnels.Close()
//	leaseSet, err := tunnels.Find(ctx, address, nil)
//	answers := tunnels.Fetch(ctx, leaseSet, address, 80)
//
// This package is unsupported: any release may change, move or delete it.
package visit

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router/link"
)

const (
	// tunnelCount is the number of tunnels in each direction.
	tunnelCount  = 2
	hops         = 3
	pollInterval = 100 * time.Millisecond
)

var errNoTunnels = errors.New("the router built no tunnels in time: see its status")

// A session is a link.Local or a link.Session.
type session interface {
	endpoint.SignedFinder
	io.Closer
	SendPacket(link.Packet) error
	CanSend() bool
	Done() <-chan struct{}
	Err() error
}

// Tunnels belong to no site, so that a floodfill cannot link a lookup to one.
type Tunnels struct {
	session session
	conn    *link.Conn // nil for a router in this process

	mu       sync.Mutex
	leases   []i2p.Lease
	visitors []*endpoint.Link
}

// Open builds tunnels on a router that has Running or Dial.
func Open(ctx context.Context, r *onelease.OwnRouter) (*Tunnels, error) {
	t := new(Tunnels)
	if err := t.connect(ctx, r); err != nil {
		return nil, err
	}

	for len(t.currentLeases()) == 0 || !t.session.CanSend() {
		select {
		case <-time.After(pollInterval):
		case <-t.session.Done():
			defer t.Close()
			return nil, t.session.Err()
		case <-ctx.Done():
			t.Close()
			return nil, errNoTunnels
		}
	}
	return t, nil
}

func (t *Tunnels) connect(ctx context.Context, r *onelease.OwnRouter) error {
	side := i2p.TunnelSide{Quantity: tunnelCount, Length: hops}
	config := link.Config{
		Tunnels:     i2p.TunnelSpec{Inbound: side, Outbound: side},
		ReceiveFrom: t.receive,
		Changed:     t.setLeases,
	}
	rand.Read(config.Key[:])
	if r.Running != nil {
		t.session = link.OpenLocal(r.Running, config)
		return nil
	}

	raw, err := r.Dial(ctx)
	if err != nil {
		return err
	}
	t.conn = link.NewConn(raw)
	t.session, err = t.conn.Open(ctx, config)
	if err != nil {
		t.conn.Close()
	}
	return err
}

// Close releases the tunnels.
func (t *Tunnels) Close() {
	t.session.Close()
	if t.conn != nil {
		t.conn.Close()
	}
}

func (t *Tunnels) setLeases(leases []i2p.Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leases = slices.Clone(leases)
}

func (t *Tunnels) currentLeases() []i2p.Lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.leases
}

// receive passes a message to all visitors, of which one can decrypt it.
func (t *Tunnels) receive(_ uint32, garlic []byte) {
	t.mu.Lock()
	visitors := t.visitors
	t.mu.Unlock()
	for _, v := range visitors {
		v.Receive(slices.Clone(garlic))
	}
}

// Find looks up a b32 or b33 address. The errors include link.ErrNotFound and blind.ErrNotAuthorized.
func (t *Tunnels) Find(ctx context.Context, address string, clientKeys []blind.Key) (*i2p.LeaseSet2, error) {
	if private, err := blind.ParseAddress(address); err == nil {
		return private.Find(ctx, time.Now(), clientKeys, t.session.FindSigned)
	}
	hash, err := i2p.ParseBase32(address)
	if err != nil {
		return nil, err
	}
	return leaseplan.Find(ctx, hash, t.session.FindSigned)
}
