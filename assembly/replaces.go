package assembly

import (
	"context"
	"fmt"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

// To move a Destination to other routers of either kind, a second Node is started that Replaces the
// first:
//
//	old Node:  publishing --------Retire--> serving its visitors --they are gone--> Close
//	new Node:       building tunnels --/--> publishing
//
// The published LeaseSet lists the tunnels of only one Node. The new Node uses a different
// encryption key, because visitors select a session by that key, and the Nodes do not share their
// sessions.

// Predecessor mirrors onelease.Predecessor.
type Predecessor interface {
	Publishes(ctx context.Context) (bool, error)
	Retire(ctx context.Context, published time.Time) (time.Time, error)
}

// Publishes reports whether no other program has replaced the Site.
func (s *Site) Publishes() bool { return s.lead == nil || !s.lead.balancer.Retired() }

// Retire implements Predecessor.Retire.
func (s *Site) Retire(published time.Time) (time.Time, error) {
	if s.lead == nil {
		return time.Time{}, fmt.Errorf("%w: this Node's balancers run elsewhere and also serve other nodes, so they cannot retire", ErrConfig)
	}
	date := s.lead.balancer.Retire(published)
	for _, f := range s.running() {
		if status := f.Status(); status.Publisher && !status.Member {
			f.stop() // its router would publish its last LeaseSet again
		}
	}
	return date, nil
}

// takeKey begins a new key epoch if another program currently publishes the Destination. The
// current key cannot be reused: visitors may still have sessions with an earlier Node under that
// key, and this Node does not have those sessions.
func (s *Site) takeKey() error {
	c := &s.spec
	if c.Replaces == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	publishes, err := c.Replaces.Publishes(ctx)
	if err != nil || !publishes {
		return err
	}
	return s.beginEpoch("taken over from another program")
}

// beginEpoch changes the encryption key of a Site that has a balancer of its own.
func (s *Site) beginEpoch(reason string) error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	hash := s.spec.Keys.Destination.Hash()
	// The time makes the epoch unique among directories. A standby router uses the following epoch.
	epoch := max(uint64(time.Now().Unix()), s.store.State().Destination(hash).Epoch+2)
	_, err := s.store.Apply(ctx, ledger.SetEpoch(hash, epoch, reason))
	return err
}
