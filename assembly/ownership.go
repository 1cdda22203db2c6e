package assembly

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/owner"
	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/retry"
)

// A candidate is a cluster backend on Onelease routers. It is the Destination's owner while the
// leader has appointed it, and is on standby otherwise.
type candidate struct {
	*oneleasePath
	client  *ownership.Client
	sharing *sharingState // nil without Cluster.SAM
	tenure  tenure
	running part
	leaving chan struct{} // closed by leave
	owning  *part         // the goroutines of the current ownership; only the client's callbacks use it

	probeErr atomic.Pointer[error] // see keepProbing

	guard fence.DataGuard                  // nil without Spec.GuardData
	data  atomic.Pointer[fence.DataReport] // see followLiveCopy
}

func newCandidate(o *oneleasePath) (_ *candidate, err error) {
	c := &candidate{oneleasePath: o, leaving: make(chan struct{})}
	m := o.site.member
	c.running.init()
	c.tenure.Fence = fence.New()
	o.site.spec.Backend.Fence = c.tenure.Fence
	c.probeErr.Store(&errNotProbed)
	if o.site.spec.GuardData != nil {
		c.guard = o.site.spec.GuardData(c.setPaused)
		c.data.Store(new(c.guard.Follow(fence.LiveCopy{})))
	}
	config := ownership.Config{
		Name:        m.info.Name,
		Balancers:   m.Balancers,
		Discover:    m.Stored,
		Dial:        m.Dial,
		TLS:         m.balancerTLS(),
		Standby:     o.site.spec.Cluster.Standby,
		Begin:       c.takeOver,
		Merge:       c.merge,
		End:         c.releaseOwnership,
		Dir:         m.Dir,
		Health:      c.health,
		Logger:      o.site.log,
		Exclusive:   len(o.site.spec.Cluster.OneAtATime) > 0,
		ServeUntil:  c.serveUntil,
		AwaitStop:   c.awaitStop,
		TunnelsLost: o.site.spec.sharedTunnelsLost(),
		LeaderHeard: o.site.spec.LeaderHeard,
	}
	if cluster := o.site.spec.Cluster; cluster.SAM != "" {
		c.sharing, err = listenForBackends(cluster)
		if err != nil {
			return nil, err
		}
		c.sharing.port = dispatch.NewPort(&o.drops)
		config.Revoked = c.sharing.setRevocations
		c.sharing.port.EnableDownloads(c.hasLeader, o.site.log)
		o.closers = append(o.closers, c.sharing)
	}
	c.client = ownership.New(config)
	return c, nil
}

// sharedTunnelsLost reports whether there are SharedRouters, and all have started with new tunnels.
func (s *Spec) sharedTunnelsLost() bool {
	if s.SharedRouters == nil {
		return false
	}
	return !slices.ContainsFunc(s.SharedRouters(), func(r Router) bool { return r.Own == nil || mayHaveOldTunnels(r.Own.Running) })
}

func (c *candidate) start() {
	ctx := c.running.ctx
	c.running.Go(func() { c.keepProbing(ctx) })
	if c.guard != nil {
		c.running.Go(func() { c.followLiveCopy(ctx) })
	}
	c.running.Go(func() {
		select {
		case <-c.leaving:
			c.running.Go(func() { c.keepResigning(ctx) })
			c.dropDeadStreams(ctx)
		case <-ctx.Done():
		}
	})
	if c.sharing != nil {
		c.running.Go(func() { c.site.recordExit("SAM listener", c.serveBackends(ctx)) })
		c.running.Go(func() { c.followOwners(ctx) })
		c.running.Go(func() { c.passOnDownloads(ctx) })
	}
	c.running.Go(func() {
		if c.site.Host().WaitReady(ctx) == nil { // without a delegation it would refuse streams
			c.client.Run(ctx)
		}
	})
}

// awaitLeader returns the address of the first leader that the backend reaches, or "" if ctx is canceled first.
func (c *candidate) awaitLeader(ctx context.Context) (leader string) {
	c.client.Await(ctx, func(s ownership.Status) bool {
		leader = s.Leader
		return leader != ""
	})
	return leader
}

func (c *candidate) takeOver(o ownership.Ownership) {
	c.site.awaitBlocks(c.running.ctx)

	owning := &part{}
	store := ratchet.NewCopyStore(c.withSingleSessions(o))
	owning.init()
	c.owning = owning
	var current *owner.Owner
	err := c.loadSessions(ratchet.Config{
		Key:            o.Key,
		Store:          store,
		Owner:          o.Number,
		StoreOnRequest: true,
		InDoubt:        c.mayBeReplaced,
	})
	if err == nil && c.sharing != nil {
		err = c.beginSharing(o)
	}
	if err == nil {
		current, err = c.startOwner(owner.Config{Dial: c.site.member.dialSealed, Fence: o.Fence()})
	}
	if err != nil {
		c.site.recordExit("take over the Destination", err)
		return
	}
	owning.Go(func() {
		defer store.Close()
		c.site.recordExit("session replication", c.client.Copy(owning.ctx, o, store))
	})
	owning.Go(func() { c.followLeaders(owning, o, current) })
}

// merge adds the sessions and the streams that another backend has returned.
func (c *candidate) merge(values map[uint64][]byte) {
	c.endpoint.Merge(values)
	if hub := c.hub.Load(); hub != nil {
		hub.Merge(values)
	}
}

func (c *candidate) releaseOwnership() {
	if hub := c.hub.Load(); hub != nil {
		hub.SaveStreams() // first, since the store closes next
	}
	c.owning.end()
	c.stopOwner()
	c.endpoint.Take(nil)
}

// reattachDelay is the delay before the owner reattaches to a leader whose planner was not ready.
const reattachDelay = 50 * time.Millisecond

// followLeaders attaches the owner to each leader's planner.
func (c *candidate) followLeaders(owning *part, o ownership.Ownership, current *owner.Owner) {
	ctx := owning.ctx
	for ; ctx.Err() == nil; retry.Sleep(ctx, reattachDelay) {
		c.serveWithoutLeader(owning, o, current)
		attached, send := c.client.Attach(ctx, current.Handle)
		if send != nil {
			current.SetLeader(send, c.status().Unreachable == nil)
			<-attached.Done()
		}
		current.SetLeader(nil, false)
	}
}

const (
	// idleTimeout is how long the owner waits for a moment without open streams before it hands the
	// Destination over. resignTimeout is how long the handover may take.
	idleTimeout      = 5 * time.Second
	resignTimeout    = time.Second
	idlePollInterval = 20 * time.Millisecond
)

// leave redirects new visitors to other backends, and hands the ownership over to one of them.
func (c *candidate) leave() {
	if host := c.site.Host(); c.sharing != nil && !c.exclusive() {
		_ = host.SetWeight(0) // fails only for a backend without a name
		for deadline := time.Now().Add(resignTimeout); c.sharing.port.Weight() != 0 && time.Now().Before(deadline); {
			time.Sleep(idlePollInterval)
		}
	}
	c.handOver()
	if c.exclusive() && c.client.Status().Owns {
		c.stopAlone()
	}
	close(c.leaving)
}

// keepResigning periodically repeats the resignation of a stopping owner, because a new leader does
// not know that the owner has resigned.
func (c *candidate) keepResigning(ctx context.Context) {
	for retry.Sleep(ctx, resignTimeout) {
		c.resign(ctx)
	}
}

func (c *candidate) resign(ctx context.Context) {
	timeout := resignTimeout
	if c.exclusive() && !c.site.closing.Load() {
		timeout += fence.NoticeDelay
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c.client.Resign(ctx)
}

// dropDeadStreams resets the local streams that another owner has already reset, or that no router
// carries any more, so that a stopping backend does not wait for them.
func (c *candidate) dropDeadStreams(ctx context.Context) {
	for connected := time.Now(); retry.Sleep(ctx, idlePollInterval); {
		own, _ := c.current()
		switch {
		case own != nil && c.routersErr() == nil, own == nil && c.sharing != nil && c.sharing.port.Attached():
			connected = time.Now()
		case own == nil && c.sharing == nil:
			c.site.resetStreams("streams survive a handover only between backends with --sam")
		case time.Since(connected) > cutOffTimeout: // a removed owner never learns of its successor
			c.site.resetStreams("the backend reaches neither a router nor the owner")
		}
	}
}

// handOver implements Site.HandOver.
func (c *candidate) handOver() {
	if !c.client.Status().Owns {
		return
	}
	for deadline := time.Now().Add(idleTimeout); !c.site.Host().Idle() && !c.streamsSurvive() && time.Now().Before(deadline); {
		time.Sleep(idlePollInterval)
	}

	// A stream that opened from now on would be unknown to the successor, so nobody could reset it.
	if c.sharing == nil && !c.exclusive() {
		c.site.Host().IgnoreNewStreams(true)
		defer c.site.Host().IgnoreNewStreams(false)
	}
	c.resign(context.Background())
}
