package i2pd

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// netDBInterval is how often the floodfills are polled for their LeaseSets.
const netDBInterval = 250 * time.Millisecond

// A netDBWatch polls all floodfills for their LeaseSets on behalf of many waiters, because the web
// console is slow and every page needs a TCP connection.
type netDBWatch struct {
	network *Network

	mu   sync.Mutex
	seen map[[32]byte]bool
}

func (n *Network) newWatch() *netDBWatch {
	return &netDBWatch{network: n, seen: make(map[[32]byte]bool)}
}

// run polls until ctx is done or done returns true.
func (w *netDBWatch) run(ctx context.Context, done func() bool) {
	ticker := time.NewTicker(netDBInterval)
	defer ticker.Stop()
	for {
		for _, r := range w.network.Floodfills() {
			w.poll(ctx, r)
		}
		if done() {
			return
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// AwaitLeaseSet waits until any floodfill holds a LeaseSet for the Destination's hash. It returns
// an error if ctx is done first.
func (n *Network) AwaitLeaseSet(ctx context.Context, hash [32]byte) error {
	w := n.newWatch()
	found := func() bool { return w.hasAny([][32]byte{hash}) == nil }
	w.run(ctx, found)
	if !found() {
		return fmt.Errorf("%w before the deadline: %w", ErrNotFound, context.Cause(ctx))
	}
	return nil
}

// poll records the LeaseSets of one floodfill. A floodfill that does not respond is skipped, since
// it may be starting or may have been killed by the test.
func (w *netDBWatch) poll(ctx context.Context, r *Router) {
	held, err := r.LeaseSets(ctx)
	if err != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for hash := range held {
		w.seen[hash] = true
	}
}

// hasAny returns nil once any floodfill has held a LeaseSet for one of the hashes.
func (w *netDBWatch) hasAny(hashes [][32]byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, hash := range hashes {
		if w.seen[hash] {
			return nil
		}
	}
	return errNotYet
}
