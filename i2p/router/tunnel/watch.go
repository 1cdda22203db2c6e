package tunnel

import (
	"cmp"
	"crypto/rand"
	"maps"
	mrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/router/i2np"
)

const (
	// A pool tests its tunnels in pairs, at random intervals between these bounds.
	minTestInterval = 10 * time.Second
	maxTestInterval = 15 * time.Second

	// An inbound tunnel that receives busyRate messages a second may have a queue at its hops, in
	// which tests are delayed or lost. That excuses its outbound partner for maxExcused rounds.
	busyRate   = 8
	maxExcused = 3

	// An outbound tunnel is congested if two tests in a row take slowFactor times as long as the
	// round's fastest, and slowMargin longer.
	slowFactor = 2
	slowMargin = time.Second
)

// Doubt makes the pool test its tunnels immediately, for example because a peer did not answer.
func (p *Pool) Doubt() {
	select {
	case p.testRequests <- struct{}{}:
	default:
	}
}

// watch detects tunnels that have died silently at a hop other than our neighbour.
func (p *Pool) watch() {
	timer := time.NewTimer(between(minTestInterval, maxTestInterval))
	defer timer.Stop()
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-p.testRequests:
		case <-timer.C:
		}
		timer.Reset(between(minTestInterval, maxTestInterval)) // a slow round does not postpone the next
		p.test()
	}
}

// test runs one round of tunnel tests. Each test sends a message to this router, out through one
// tunnel and back through another. A tunnel that fails is tested once more, with a partner that
// passed if there is one, and is declared dead if it fails again. Any valid message on an inbound
// tunnel counts as a pass.
func (p *Pool) test() {
	p.mu.Lock()
	ins, outs := p.usableLocked(true, testable), p.usableLocked(false, testable)
	for _, path := range slices.Concat(ins, outs) {
		if path.testPassed = false; path.in != nil {
			path.in.received.Store(0)
		}
	}
	p.mu.Unlock()
	mrand.Shuffle(len(ins), func(i, j int) { ins[i], ins[j] = ins[j], ins[i] })
	mrand.Shuffle(len(outs), func(i, j int) { outs[i], outs[j] = outs[j], outs[i] })
	start, tested := time.Now(), map[*path]bool{}
	p.roundTrips(append(match(ins, outs, tested), match(outs, ins, tested)...))

	retests := map[*path]pair{}
	p.mu.Lock()
	for one := range tested {
		if one.worksLocked() && !lagsLocked(one, outs) {
			continue
		}
		others := ins
		if one.in != nil {
			others = outs
		}
		// The tunnel had a partner in the first test, so match finds one again.
		retests[one] = match([]*path{one}, bestFirstLocked(others), map[*path]bool{})[0]
	}
	p.mu.Unlock()
	p.roundTrips(slices.Collect(maps.Values(retests)))

	p.mu.Lock()
	defer p.mu.Unlock()
	for path, pair := range retests {
		congested := !pair.in.testPassed && float64(pair.in.in.received.Load()) > busyRate*time.Since(start).Seconds()
		switch {
		case lagsLocked(path, outs) && !lagsBehindLocked(pair.in, ins):
			p.demoteLocked(path)
		case path.worksLocked() || path.dead || p.ctx.Err() != nil:
		case congested && path.congestedRounds < maxExcused:
			path.congestedRounds++
		default:
			path.dead = true
			p.t.cfg.Router.Built(path.hops, 0, -1, ErrDied)
			p.t.log.Debug("tunnel failed its tests", "inbound", path.in != nil, "hops", path.routers())
			p.wake()
		}
	}
}

// lagsBehindLocked reports whether a tunnel passed this round much later than one of the others.
func lagsBehindLocked(one *path, others []*path) bool {
	return one.testPassed && slices.ContainsFunc(others, func(other *path) bool {
		return other.testPassed && one.minTestRTT > max(slowFactor*other.minTestRTT, other.minTestRTT+slowMargin)
	})
}

// lagsLocked reports whether an outbound tunnel newly appears congested.
func lagsLocked(one *path, outs []*path) bool {
	return one.out != nil && !one.slow && lagsBehindLocked(one, outs)
}

// demoteLocked moves traffic off a congested outbound tunnel, and marks the tunnel for replacement.
// The number of demoted tunnels is limited, so that a visitor cannot use load to make the pool try
// more and more first hops.
func (p *Pool) demoteLocked(slow *path) {
	demoted := p.usableLocked(false, func(other *path) bool { return other.slow })
	if len(demoted) >= p.outbound.quantity {
		return
	}
	slow.slow, slow.renewAt = true, time.Now()
	maps.DeleteFunc(p.byKey, func(_ uint64, other *path) bool { return other == slow })
	p.t.cfg.Router.Built(slow.hops, slow.minTestRTT, -1, ErrSlow)
	p.t.log.Debug("replacing congested tunnel", "rtt", slow.minTestRTT, "hops", slow.routers())
	p.wake()
}

// worksLocked reports whether anything has passed through the tunnel in the current round.
func (p *path) worksLocked() bool { return p.testPassed || p.in != nil && p.in.received.Load() > 0 }

// bestFirstLocked orders partners for a second test: those that passed, the fastest first, then
// those that received data, then the rest.
func bestFirstLocked(partners []*path) []*path {
	rank := func(p *path) time.Duration {
		switch {
		case p.testPassed:
			return p.rtt.Smoothed()
		case p.worksLocked():
			return testLifetime
		}
		return 2 * testLifetime
	}
	return slices.SortedStableFunc(slices.Values(partners), func(a, b *path) int { return cmp.Compare(rank(a), rank(b)) })
}

// A pair is an inbound and an outbound tunnel that are tested together.
type pair struct{ in, out *path }

// match finds a partner for each tunnel that is not in done, and adds both tunnels to done. The two
// tunnels of a pair never have the same router at their far ends, because i2pd would often delay
// the message.
func match(tunnels, partners []*path, done map[*path]bool) (pairs []pair) {
	for i, one := range tunnels {
		for j := range partners {
			other := partners[(i+j)%len(partners)]
			if done[one] || one.end().Router == other.end().Router {
				continue
			}
			if done[one], done[other] = true, true; one.in != nil {
				pairs = append(pairs, pair{one, other})
			} else {
				pairs = append(pairs, pair{other, one})
			}
		}
	}
	return pairs
}

// testable excludes tunnels that would expire during a test; no hop is to blame for that.
func testable(path *path) bool { return !path.startup && time.Until(path.expires) > lastUseMargin }

// roundTrips tests pairs concurrently, and returns when each has passed or timed out.
func (p *Pool) roundTrips(pairs []pair) {
	var running sync.WaitGroup
	for _, pair := range pairs {
		running.Go(func() { p.roundTrip(pair) })
	}
	running.Wait()
}

// roundTrip sends a test message out through one tunnel of a pair and back through the other. The
// message is garlic under a one-time key, so that the tunnels' far ends cannot tell it from other
// messages. A message that returns after the timeout is still measured; otherwise the timeout could
// never grow.
func (p *Pool) roundTrip(pair pair) {
	var key i2np.ReplyKey
	rand.Read(key.Key[:])
	rand.Read(key.Tag[:])
	sent, back := time.Now(), make(chan struct{})
	expiry := time.AfterFunc(testLifetime, p.Expect(key, func([]i2np.Clove) {
		p.mu.Lock()
		defer p.mu.Unlock()
		took := time.Since(sent)
		p.testRTT.Add(took)
		for _, path := range []*path{pair.in, pair.out} {
			if !path.testPassed || took < path.minTestRTT {
				path.minTestRTT = took
			}
			path.testPassed, path.congestedRounds = true, 0
			path.rtt.Add(took)
		}
		close(back)
	}))
	p.mu.Lock()
	timeout := p.testTimeoutLocked(pair)
	p.mu.Unlock()
	status := i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: newNumber(), At: sent}.Body())
	m, lease := i2np.SealTagged(key, i2np.Clove{Message: status}), pair.in.in.lease
	m.Urgent = true // bypass our own queue, whose delay is unrelated to the tunnel
	if pair.out.out.SendToTunnel(lease.Gateway, lease.Tunnel, m) != nil {
		return
	}
	select {
	case <-back:
		expiry.Stop()
	case <-time.After(timeout):
	case <-p.ctx.Done():
	}
}
