package owner

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/sealed"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router/link"
)

var errConnecting = errors.New("still connecting")

// RouteStatus is the state of the connection to one frontend.
type RouteStatus struct {
	Name string
	// Err is the reason why the router cannot be used, or nil.
	Err                       error
	Sends, Suspected, Drained bool
	// SuspectedAt is when the router last became unresponsive.
	SuspectedAt time.Time
	// Suspicions and Losses count how often the router became unresponsive, and how often it was
	// lost.
	Suspicions, Losses uint64
}

// A route is the connection to one frontend.
type route struct {
	owner   *Owner
	address string // empty if the frontend is in this process
	stop    context.CancelFunc
	link    atomic.Pointer[endpoint.Link] // nil while the route is down
	// needStatus makes the next packet request a send status. It is set for the first packet, and
	// after a failure. lastSendFailed records whether the last status was a failure.
	needStatus, lastSendFailed atomic.Bool
	// yields means that the router has no outbound tunnel that passes its tests, while another has.
	yields atomic.Bool

	// Owner.mu guards the rest.
	RouteStatus
	router   sealed.Router // nil while the route is down
	state    controlpb.ConnState
	unlisted bool      // the drain is fast
	leftAt   time.Time // when replies were moved to other routers; zero if they were not
	// awaitedUntil is when the leader stops waiting for the router's restart. It is zero unless the
	// leader's last orders had such a wait.
	awaitedUntil time.Time
}

func (o *Owner) addLocked(name, address string) *route {
	o.routes[name] = &route{owner: o, address: address, RouteStatus: RouteStatus{Name: name, Err: errConnecting}}
	return o.routes[name]
}

// connect maintains a sealed session with a remote frontend.
func (r *route) connect() {
	o := r.owner
	var ctx context.Context
	ctx, r.stop = context.WithCancel(o.ctx)
	o.running.Go(func() {
		sealed.Keep(ctx, func() bool {
			dialCtx, cancel := context.WithTimeout(ctx, sealed.DialTimeout)
			defer cancel()
			conn, err := o.config.Dial(dialCtx, r.Name, r.address)
			if err != nil {
				r.Down(err)
				return false
			}
			return sealed.Run(ctx, conn, o.config.Fence, r)
		})
	})
}

func (r *route) Up(router sealed.Router) {
	o := r.owner
	r.needStatus.Store(true)
	l := o.config.Endpoint.Connect(r.Name, sender{r, router})

	o.update(func() {
		r.link.Store(l)
		r.router = router
		r.state = ctlwire.Up
		r.Err = nil
		r.leftAt = time.Time{}
	})
	if r.address != "" {
		o.config.Log.Info("frontend connected", "frontend", r.Name)
	}
}

func (r *route) Health(sends, suspected bool) {
	o := r.owner
	changed := false
	o.update(func() {
		changed = suspected != r.Suspected
		if changed && suspected {
			r.Suspicions++
			r.SuspectedAt = time.Now()
		}
		r.Sends = sends
		r.Suspected = suspected
	})
	if !changed {
		return
	}

	if suspected {
		o.config.Log.Info("router unresponsive", "router", r.Name)
	} else {
		o.config.Log.Info("router responsive again", "router", r.Name)
	}
	if err := r.link.Load().Suspect(suspected, func() ([]byte, error) { return o.renew(true) }); err != nil {
		o.config.Log.Info("cannot send a detour LeaseSet to the router's visitors", "router", r.Name, "err", err)
	}
}

// setAwaitedLocked records how much longer the leader waits for the router's restart.
func (r *route) setAwaitedLocked(remaining time.Duration) {
	r.awaitedUntil = time.Time{}
	if remaining > 0 {
		r.awaitedUntil = time.Now().Add(remaining)
	}
}

// awaitedMsLocked returns what remains of the wait. That is positive until a leader has ended it, so that a late
// successor still learns that the router had leases.
func (r *route) awaitedMsLocked() int64 {
	if r.awaitedUntil.IsZero() {
		return 0
	}
	return max(1, time.Until(r.awaitedUntil).Milliseconds())
}

// isWithdrawnLocked reports whether a leader had taken the router out of service before it went down. The next leader
// then has no dead leases to withdraw. A drained router that may be restarting still has its leases.
func (r *route) isWithdrawnLocked() bool {
	isAwaited := !r.awaitedUntil.IsZero()
	return r.state == ctlwire.Down && !r.leftAt.IsZero() && !isAwaited
}

func (r *route) Down(err error) {
	o := r.owner
	l := r.link.Swap(nil)
	var newlyDown, notify, isAwaited bool
	o.update(func() {
		isRunning := o.ctx.Err() == nil
		isCurrent := o.routes[r.Name] == r
		newlyDown = r.state != ctlwire.Down && isCurrent && isRunning
		// The leader may have learned of the loss first, in which case visitors were already
		// notified.
		wasNotified := time.Since(r.leftAt) <= renewTimeout
		notify = l != nil && isRunning && !wasNotified
		isAwaited = !r.awaitedUntil.IsZero()

		r.router = nil
		r.state = ctlwire.Down
		r.Err = err
		r.Sends = false
		r.Suspected = false
		if l != nil {
			r.Losses++
		}
		if notify && !isAwaited {
			o.pendingLosses++
		}
	})
	if newlyDown && r.address != "" {
		o.config.Log.Warn("frontend unavailable; retrying", "frontend", r.Name, "err", err)
	}

	if !notify {
		if l != nil {
			l.Cancel()
		}
		return
	}
	if isAwaited { // its leases stay, so only the replies must move
		l.Leave(true)
		l.Cancel()
		return
	}

	_, err = o.renew(false)
	o.mu.Lock()
	o.awaitsLeaseSet = o.awaitsLeaseSet || err != nil
	o.pendingLosses--
	o.mu.Unlock()
	l.Close()
}

func (r *route) Receive(tunnel uint32, garlic []byte) error {
	l := r.link.Load()
	if l == nil {
		return net.ErrClosed
	}
	l.Dispatch(tunnel, garlic)
	return nil
}

// Status counts the packets that a router has dropped, and logs when that starts and stops.
func (r *route) Status(_ uint32, err error) {
	c := &r.owner.config
	failed := err != nil
	if failed {
		c.Endpoint.Unsent()
		r.needStatus.Store(true)
	}
	if failedBefore := r.lastSendFailed.Swap(failed); failed != failedBefore {
		c.Log.Debug("send status changed", "router", r.Name, "err", err)
	}
}

// A sender adapts a frontend to the Endpoint's router interface.
type sender struct {
	route  *route
	router sealed.Router
}

func (s sender) Send(to i2p.Lease, key uint64, garlic []byte) error {
	if s.route.yields.Load() {
		return link.ErrNoTunnel
	}
	p := link.Packet{To: to, Flow: key, Garlic: garlic}
	if !s.route.needStatus.Load() {
		return s.router.SendPacket(p)
	}

	p.ID = 1
	err := s.router.SendPacket(p)
	s.route.needStatus.Store(err != nil)
	return err
}

func (s sender) Capacity() (send, receive int) { return s.router.Capacity() }

func (s sender) RoundTrip() time.Duration { return s.router.RoundTrip() }

func (s sender) FindLeaseSet(ctx context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error) {
	return leaseplan.Find(ctx, remote, s.router.FindSigned)
}

func (s sender) FindSigned(ctx context.Context, key i2p.Hash) ([]byte, error) {
	return s.router.FindSigned(ctx, key)
}

var (
	_ endpoint.SignedFinder  = sender{}
	_ sealed.Sink            = (*route)(nil)
	_ endpoint.LimitedRouter = sender{}
	_ endpoint.DistantRouter = sender{}
)
