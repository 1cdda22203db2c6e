package i2pd

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/test/i2pd/samclient"
)

// probeInterval is how long to wait for a probe before opening another.
const probeInterval = 2 * time.Second

// remoteParams are session options that make publication fast and reliable.
//
// i2pd 2.45.1 tries to publish when an inbound tunnel is built, gives up if there is no outbound
// tunnel yet, and retries only at the next inbound tunnel, which may be minutes later. With one hop
// each way, that delays about a third of all sessions by 10 s or more. A zero-hop outbound tunnel
// exists immediately. It reveals where the session's messages come from, which does not matter in
// tests.
//
// Without the encryption type, 2.45.1 gives SAM sessions only ElGamal, and they cannot reach a
// Destination that has only X25519.
var remoteParams = []string{
	"inbound.length=1", "outbound.length=0", "inbound.quantity=2", "outbound.quantity=1", "i2cp.leaseSetEncType=4",
}

// awaitReady waits until the routers can serve clients: on each, a probe session has built inbound
// tunnels through other routers, and its LeaseSet has been found at a floodfill. It polls the netDB
// rather than SAM, because 2.45.1 answers SESSION CREATE either immediately or after 20 s. A router
// that exits before it is ready is restarted once, because 2.45.1 occasionally aborts before a test
// has even used it.
func (n *Network) awaitReady(ctx context.Context, routers ...*Router) error {
	ctx, cancel := context.WithCancel(ctx)
	group, ctx := errgroup.WithContext(ctx)
	watch := n.newWatch()
	var watching sync.WaitGroup
	watching.Go(func() { watch.run(ctx, func() bool { return false }) })
	defer watching.Wait()
	defer cancel()
	for _, r := range routers {
		group.Go(func() error {
			err := r.probe(ctx, watch)
			if r.Crash() == nil || ctx.Err() != nil {
				return err
			}
			n.aborted.Add(1)
			if err := r.Start(); err != nil {
				return err
			}
			return r.probe(ctx, watch)
		})
	}
	return group.Wait()
}

// probe opens sessions one after another, and keeps them all open until one is published. It needs
// more than one because messages are lost while all routers start concurrently and connect to each
// other, and 2.45.1 retries a first publication only after 25 s.
func (r *Router) probe(ctx context.Context, watch *netDBWatch) error {
	ctx, cancel := context.WithCancel(ctx)
	var sessions errgroup.Group
	defer sessions.Wait()
	defer cancel()
	var hashes [][32]byte
	var next time.Time
	return r.Await(ctx, "publish a LeaseSet", func() error {
		if time.Now().After(next) {
			hash, err := r.openProbe(ctx, &sessions)
			if err != nil {
				return err
			}
			hashes, next = append(hashes, hash), time.Now().Add(probeInterval)
		}
		return watch.hasAny(hashes)
	})
}

// openProbe opens a session in the background that stays open until ctx is done, and returns the
// hash of its Destination.
func (r *Router) openProbe(ctx context.Context, sessions *errgroup.Group) ([32]byte, error) {
	public, private, err := samclient.Generate(ctx, r.SAMAddr())
	if err != nil {
		return [32]byte{}, err
	}
	sessions.Go(func() error {
		remote, err := samclient.Open(ctx, r.SAMAddr(), samclient.Options{PrivateKey: private, Params: remoteParams})
		if err == nil {
			<-ctx.Done()
			remote.Close()
		}
		return nil // the caller detects a failed probe by its absence from the netDB
	})
	return samclient.HashOf(public)
}

// OpenRemote opens a transient SAM session on this router, and returns when its LeaseSet has
// reached a floodfill, so that others can reply to it. With 2.45.1 that takes 20 s, the interval at
// which it checks whether a session is ready. The caller must close the session. Any params replace
// the defaults, which are one inbound hop, two inbound tunnels, and no outbound hop.
func (r *Router) OpenRemote(ctx context.Context, params ...string) (*samclient.Remote, error) {
	if len(params) == 0 {
		params = remoteParams
	}
	remote, err := samclient.Open(ctx, r.SAMAddr(), samclient.Options{Params: params})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r, err)
	}
	if err := r.network.AwaitLeaseSet(ctx, remote.Hash()); err != nil {
		remote.Close()
		return nil, fmt.Errorf("%s: %w", r, err)
	}
	return remote, nil
}
