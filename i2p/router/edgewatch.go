package router

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/lib/liveness"
)

// When the edge's process exits, the connection closes. Two other failures leave the connection
// open:
//
// If the edge hangs, it stops replying to echo requests. The timeouts for this failure are derived
// from the round-trip time of the echoes (see package liveness).
//
// If the edge's uplink fails, the edge still replies to echo requests, but no tunnel delivers
// messages. The timeouts for this failure are derived from the round-trip time of the tunnels.
//
// In both cases the edge is first marked as suspected, so that traffic moves to other routers.
// Later the session is closed, which discards all tunnels.

const (
	// edgeWatchInterval is the interval between checks of the session. An echo request without a
	// reply is retransmitted at the same interval, because i2pd can leave a message in its netDB
	// queue until the next message arrives.
	edgeWatchInterval = 2 * liveness.CheckInterval
	edgeReadInterval  = 10 * time.Second
	// edgeInfoLifetime is the age at which our RouterInfo is renewed. It keeps the RouterInfo
	// recent enough for i2pd to retain it after we crash.
	edgeInfoLifetime = 15 * time.Minute

	// These are the minimum delays before a silent uplink is tested, then suspected, and finally
	// considered lost.
	minUplinkTestDelay    = 500 * time.Millisecond
	minUplinkSuspectDelay = time.Second
	minUplinkLossDelay    = 5 * time.Second
	// initialUplinkTimeout applies until the round-trip time of a tunnel test has been measured.
	initialUplinkTimeout = 3 * time.Second
)

var (
	errEdgeHangs  = errors.New("the edge does not respond: run systemctl restart i2pd")
	errEdgeCutOff = errors.New("the edge responds, but nothing arrives from the network: check the machine's connection")
)

// supervise watches a session until it must be closed, and returns the reason.
func (l *edgeLink) supervise(ctx context.Context, s *edgeSession) error {
	var (
		watching    sync.WaitGroup
		hung        atomic.Bool
		lossTimeout atomic.Int64
	)
	defer watching.Wait()
	suspect := func() { l.update(func(a *Availability) { a.Suspected = hung.Load() || s.uplinkSilent.Load() }) }
	edgeInfo := i2np.StoredRouterInfo(s.edge.Info)
	watching.Go(func() {
		s.pulse.Watch(ctx.Done(), func(timeout time.Duration) error {
			lossTimeout.Store(int64(timeout))
			s.echoPending.Store(true)
			return s.echo(edgeInfo)
		}, func(suspected bool) {
			hung.Store(suspected)
			suspect()
		})
	})
	watching.Go(func() { l.refresh(ctx, s) })

	// Silence is counted in ticks, so that a pause of this process is not mistaken for a failure of
	// the edge.
	var echoWait time.Duration
	var uplink uplinkWatch
	for range liveness.Ticks(ctx.Done(), edgeWatchInterval) {
		if s.Stats().Connected > 1 { // the transport has reconnected with the same identity
			s.close(errors.New("the edge closed the connection"))
		}
		if !s.echoPending.Load() {
			echoWait = 0
		} else if echoWait += edgeWatchInterval; echoWait > time.Duration(lossTimeout.Load()) {
			s.close(errEdgeHangs)
		} else if echoWait > edgeWatchInterval {
			_ = s.echo(edgeInfo) // a failed send counts as an unanswered request
		}
		if !s.uplinkVerified.Load() {
			continue // the first tunnels may be slow to build, and there are no leases to withdraw yet
		}
		if l.refusals.Load() >= maxEdgeRefusals {
			// The tunnels that could test the uplink are expiring without successors. Closing the
			// session for that silence would unlist working leases, and so show which edge is full.
			s.awaitingSince.Store(nil)
		}
		oldStep := uplink.step
		switch step := uplink.advance(s.awaitingSince.Load(), l.r.exploratory); {
		case step == oldStep:
			continue
		case step == uplinkTested:
			l.r.exploratory.Doubt()
		case step == uplinkSuspected:
			l.r.tunnels.Doubt()
		case step == uplinkLost:
			s.close(errEdgeCutOff)
		}
		s.uplinkSilent.Store(uplink.step >= uplinkSuspected)
		suspect()
	}
	return context.Cause(ctx)
}

// echo sends an echo request: a DatabaseStore message with the edge's own RouterInfo, which the
// edge acknowledges and discards. Unless i2pd is a floodfill, it replies to no other kind of
// request.
func (s *edgeSession) echo(edgeInfo []byte) error {
	store := i2np.DatabaseStore{Key: s.hash, Type: i2p.StoreRouterInfo, Token: 1 + i2np.RandomID()>>1, Gateway: s.info.Load().Hash(), Data: edgeInfo}
	m := i2np.New(i2np.TypeDatabaseStore, store.Body())
	m.Urgent = true
	return s.SendConnected(s.hash, m)
}

// refresh periodically rereads the edge's directory and renews our RouterInfo at the edge, until
// ctx is canceled.
func (l *edgeLink) refresh(ctx context.Context, s *edgeSession) {
	for range liveness.Ticks(ctx.Done(), edgeReadInterval) {
		// Read errors are ignored: router.info is unreadable while i2pd rewrites it, which does not
		// affect a working session.
		if edge, err := l.readEdge(); edge != nil && err != nil {
			s.close(err)
		} else if edge != nil && edge.Info.Hash() == s.hash {
			l.r.info.Store(edge.Info)
		}
		if info, now := *s.info.Load(), l.r.machine.Now(); now.Sub(info.Published) > edgeInfoLifetime {
			if info.Published = now; s.sign(info) == nil {
				// Send no reply token, because a token would make the edge flood the RouterInfo.
				store := i2np.DatabaseStore{Key: info.Hash(), Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(s.info.Load())}
				// The error is ignored, because the next renewal is early enough.
				_ = s.SendConnected(s.hash, i2np.New(i2np.TypeDatabaseStore, store.Body()))
			}
		}
	}
}

// An uplinkStep is the state of the edge's uplink while no tunnel messages arrive. Silence alone
// does not indicate a failure, since replies may arrive through the Destination's other routers, so
// the first step is a tunnel test.
//
//	working --one round trip--> tested --test timeout--> suspected --4 test timeouts--> lost
//
// The arrival of any tunnel message resets the state to working.
type uplinkStep int

const (
	uplinkWorking uplinkStep = iota
	uplinkTested
	uplinkSuspected
	uplinkLost
)

type uplinkWatch struct {
	step    uplinkStep
	since   *time.Time    // identifies the current period of silence
	elapsed time.Duration // time spent in the current step
}

// advance updates and returns the step. It must be called every edgeWatchInterval, with the current
// value of edgeSession.awaitingSince.
func (w *uplinkWatch) advance(awaitingSince *time.Time, tunnels *Pool) uplinkStep {
	if awaitingSince == nil || awaitingSince != w.since {
		*w = uplinkWatch{since: awaitingSince}
		return w.step
	}
	smoothedRTT, overdue := tunnels.RoundTrip()
	if overdue == 0 {
		overdue = initialUplinkTimeout
	}
	limits := [...]time.Duration{
		uplinkWorking:   max(smoothedRTT, minUplinkTestDelay),
		uplinkTested:    max(overdue, minUplinkSuspectDelay),
		uplinkSuspected: max(4*overdue, minUplinkLossDelay),
	}
	if w.elapsed += edgeWatchInterval; w.step < uplinkLost && w.elapsed >= limits[w.step] {
		w.step, w.elapsed = w.step+1, 0
	}
	return w.step
}
