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

// A dead edge closes the connection. Two other failures leave it open:
//
//	the edge hangs          its echoes stop; the timeouts follow their round trip (package liveness)
//	its uplink is cut       it echoes, but no tunnel delivers; the timeouts follow the tunnels' round trip
//
// Either makes the edge suspected first, so that traffic moves to other routers, and then closes the
// session, which gives up all tunnels.

const (
	// edgeWatchInterval is also how often an echo is repeated, because i2pd can leave a message in its
	// netDB queue until the next one arrives.
	edgeWatchInterval = 2 * liveness.CheckInterval
	edgeReadInterval  = 10 * time.Second
	// edgeInfoLifetime keeps our RouterInfo young enough for i2pd to retain it after we crash.
	edgeInfoLifetime = 15 * time.Minute

	// These are the lower bounds of the three steps after which a silent uplink is tested, suspected and
	// given up.
	minUplinkTestDelay    = 500 * time.Millisecond
	minUplinkSuspectDelay = time.Second
	minUplinkLossDelay    = 5 * time.Second
	// initialUplinkTimeout applies until a tunnel test has been measured.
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
	suspect := func() { l.update(func(a *Availability) { a.Suspected = hung.Load() || s.cutOff.Load() }) }
	own := i2np.StoredRouterInfo(s.edge.Info)
	watching.Go(func() {
		s.pulse.Watch(ctx.Done(), func(timeout time.Duration) error {
			lossTimeout.Store(int64(timeout))
			s.pinged.Store(true)
			return s.echo(own)
		}, func(suspected bool) {
			hung.Store(suspected)
			suspect()
		})
	})
	watching.Go(func() { l.refresh(ctx, s) })

	// Silence is counted in ticks, so that a pause of this process is not taken for the edge's.
	var unechoed time.Duration
	var uplink uplinkWatch
	for range liveness.Ticks(ctx.Done(), edgeWatchInterval) {
		if s.Stats().Connected > 1 { // the transport has redialed by itself, with the same identity
			s.close(errors.New("the edge closed the connection"))
		}
		if !s.pinged.Load() {
			unechoed = 0
		} else if unechoed += edgeWatchInterval; unechoed > time.Duration(lossTimeout.Load()) {
			s.close(errEdgeHangs)
		} else if unechoed > edgeWatchInterval {
			_ = s.echo(own) // a full queue counts as silence
		}
		if !s.proven.Load() {
			continue // the first tunnels may take long, and there are no leases to withdraw yet
		}
		before := uplink.step
		switch step := uplink.advance(s.unanswered.Load(), l.r.exploratory); {
		case step == before:
			continue
		case step == uplinkTested:
			l.r.exploratory.Doubt()
		case step == uplinkSuspected:
			l.r.tunnels.Doubt()
		case step == uplinkLost:
			s.close(errEdgeCutOff)
		}
		s.cutOff.Store(uplink.step >= uplinkSuspected)
		suspect()
	}
	return context.Cause(ctx)
}

// echo stores the edge's own RouterInfo at the edge, which acknowledges and discards it. Unless it is a
// floodfill, i2pd answers no other request.
func (s *edgeSession) echo(own []byte) error {
	store := i2np.DatabaseStore{Key: s.hash, Type: i2p.StoreRouterInfo, Token: 1 + i2np.RandomID()>>1, Gateway: s.info.Load().Hash(), Data: own}
	m := i2np.New(i2np.TypeDatabaseStore, store.Body())
	m.Urgent = true
	return s.SendConnected(s.hash, m)
}

// refresh rereads the edge's directory, and renews our RouterInfo there, until ctx is canceled.
func (l *edgeLink) refresh(ctx context.Context, s *edgeSession) {
	for range liveness.Ticks(ctx.Done(), edgeReadInterval) {
		// The file is unreadable while i2pd rewrites it, which does not concern a working session.
		if edge, err := l.readEdge(); edge != nil && err != nil {
			s.close(err)
		} else if edge != nil && edge.Info.Hash() == s.hash {
			l.r.info.Store(edge.Info)
		}
		if info, now := *s.info.Load(), l.r.machine.Now(); now.Sub(info.Published) > edgeInfoLifetime {
			if info.Published = now; s.sign(info) == nil {
				// With a token, the edge would flood it.
				store := i2np.DatabaseStore{Key: info.Hash(), Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(s.info.Load())}
				_ = s.SendConnected(s.hash, i2np.New(i2np.TypeDatabaseStore, store.Body())) // the next renewal comes in time
			}
		}
	}
}

// An uplinkStep is how far the silence of the network beyond the edge has progressed. Silence alone means
// little, since replies may arrive through the Destination's other routers. So it first causes a test.
//
//	working --a round trip--> tested --the test is overdue--> suspected --four times--> lost
//	   ^------------------- any tunnel message arrives ------------'
type uplinkStep int

const (
	uplinkWorking uplinkStep = iota
	uplinkTested
	uplinkSuspected
	uplinkLost
)

type uplinkWatch struct {
	step    uplinkStep
	since   *time.Time    // identifies the current silence
	elapsed time.Duration // in the current step
}

// advance is called every edgeWatchInterval. unanswered is edgeSession.unanswered.
func (w *uplinkWatch) advance(unanswered *time.Time, tunnels *Pool) uplinkStep {
	if unanswered == nil || unanswered != w.since {
		*w = uplinkWatch{since: unanswered}
		return w.step
	}
	usual, overdue := tunnels.RoundTrip()
	if overdue == 0 {
		overdue = initialUplinkTimeout
	}
	limits := [...]time.Duration{
		uplinkWorking:   max(usual, minUplinkTestDelay),
		uplinkTested:    max(overdue, minUplinkSuspectDelay),
		uplinkSuspected: max(4*overdue, minUplinkLossDelay),
	}
	if w.elapsed += edgeWatchInterval; w.step < uplinkLost && w.elapsed >= limits[w.step] {
		w.step, w.elapsed = w.step+1, 0
	}
	return w.step
}
