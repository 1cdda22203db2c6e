package streaming

import (
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/internal/javasyn"
	"github.com/onelease/onelease/test/testkit"
)

// A multipathEnd gives an end any number of paths over its wire, and counts the packets of each.
type multipathEnd struct {
	*end
	mu      sync.Mutex
	packets [MaxPaths]int
	delays  [MaxPaths]time.Duration // added to that of the wire
}

type numberedEnd struct {
	*multipathEnd
	number int
}

// newMultipathEnd makes e's Stack use several paths. It must be called before the first stream.
func newMultipathEnd(e *end) *multipathEnd {
	m := &multipathEnd{end: e}
	e.setLink(numberedEnd{m, 0})
	return m
}

func (m *multipathEnd) Path(n int) NumberedLink              { return numberedEnd{m, n} }
func (numberedEnd) Open(*Remote) bool                        { return true }
func (numberedEnd) PathFailed(*Remote)                       {}
func (numberedEnd) PeerDone(*Remote)                         {}
func (numberedEnd) Admit(*Remote, bool) time.Duration        { return 0 }
func (numberedEnd) Measured(*Remote, Round) (_, chosen bool) { return false, false }

func (n numberedEnd) Send(to *Remote, fromPort, toPort uint16, packet []byte) error {
	n.mu.Lock()
	n.packets[n.number]++
	n.mu.Unlock()
	if delay := n.delays[n.number]; delay > 0 {
		packet = slices.Clone(packet)
		time.AfterFunc(delay, func() { n.end.Send(to, fromPort, toPort, packet) })
		return nil
	}
	return n.end.Send(to, fromPort, toPort, packet)
}

func (m *multipathEnd) pathsUsed() (used int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range m.packets {
		used += min(n, 1)
	}
	return used
}

// TestPathsShareThePeersLimit checks that the windows of all paths together stay within the number
// of messages that the peer's router can decrypt after a loss, and that no stream is reordered.
func TestPathsShareThePeersLimit(t *testing.T) {
	for delay, want := range map[uint16]int{1: maxWindow, 0: wideTotal} {
		highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
			m := newMultipathEnd(b)
			var dialled, accepted *Stream
			for range MaxPaths {
				dialled, accepted = startDownload(t, a, b)
			}
			ack := Packet{SendID: accepted.id, ReceiveID: dialled.id, Flags: FlagDelay | FlagNoAck, Delay: delay}
			b.Receive(Inbound{Data: ack.AppendTo(nil)})
			nacks := 0
			w.set(func() { w.drop = func(_ *end, p *Packet) bool { nacks += p.NACKCount(); return false } })
			time.Sleep(16 * time.Second)
			before := b.packets()
			time.Sleep(4 * 1400 * time.Millisecond)
			if got := (b.packets() - before) / 4; got > want || got < want*2/3 {
				t.Errorf("after delay %d: %d packets in a round trip, want nearly %d", delay, got, want)
			}
			if got := m.pathsUsed(); got != MaxPaths {
				t.Errorf("after delay %d: %d paths used, want %d", delay, got, MaxPaths)
			}
			if w.set(func() { w.drop = nil }); nacks > 0 {
				t.Errorf("after delay %d: the receiver sent %d NACKs, want 0", delay, nacks)
			}
		})
	}
}

// TestJavaGetsOnePath checks that a peer whose SYN is not like i2pd's gets a single path.
func TestJavaGetsOnePath(t *testing.T) {
	for resendDelay, want := range map[uint8]int{javasyn.ResendDelay: 1, 3: 1, i2pdResendDelay: 2} {
		highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
			m := newMultipathEnd(b)
			startDownload(t, a, b)
			_, accepted := startDownload(t, a, b)
			accepted.bundle.kind.Store(uint32(kindOfSYN(&Packet{ResendDelay: resendDelay})))
			if time.Sleep(10 * time.Second); m.pathsUsed() != want {
				t.Errorf("SYN with resend delay %d: %d paths used, want %d", resendDelay, m.pathsUsed(), want)
			}
		})
	}
}

// TestShortResponsesKeepThePath checks that the parts of a page stay on the first path, where they
// take fewer round trips than a move would.
func TestShortResponsesKeepThePath(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		m := newMultipathEnd(b)
		var ends [6][2]*Stream
		for i := range ends {
			ends[i][0], ends[i][1] = connect(t, a, b)
		}
		var transfers sync.WaitGroup
		for _, e := range ends {
			transfers.Go(func() { transfer(t, e[1], e[0], 1, 60_000) })
		}
		if transfers.Wait(); m.pathsUsed() != 1 {
			t.Errorf("%d paths used, want 1", m.pathsUsed())
		}
	})
}

// TestIdlePathsReleaseTheWindow checks that a download gets the whole window when the other streams
// stay open but have nothing to send, as a browser's do.
func TestIdlePathsReleaseTheWindow(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		m := newMultipathEnd(b)
		startDownload(t, a, b)
		for range MaxPaths - 1 {
			dialled, accepted := connect(t, a, b)
			go accepted.Write(make([]byte, 1<<20))
			go io.Copy(io.Discard, dialled)
		}
		time.Sleep(45 * time.Second)
		before := b.packets()
		time.Sleep(4 * 1400 * time.Millisecond)
		if got := (b.packets() - before) / 4; got < maxWindow*2/3 || m.pathsUsed() < 2 {
			t.Errorf("%d packets in a round trip after using %d paths, want nearly %d after several", got, m.pathsUsed(), maxWindow)
		}
	})
}

// TestStreamSettles checks that a stream moves ever more rarely if the other path always looks faster.
func TestStreamSettles(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.rate = 50_000 })
		newMultipathEnd(b)
		_, st := startDownload(t, a, b)
		moves := 0
		var last *flow
		for range 180 {
			time.Sleep(time.Second)
			st.mu.Lock()
			if last != nil && st.flow != last {
				moves++
			}
			last = st.flow
			favourOtherPath(st)
			st.mu.Unlock()
		}
		if moves < 2 || moves > 5 {
			t.Errorf("%d moves in three minutes, want 2 to 5", moves)
		}
	})
}

// TestMoveDoesNotPause moves a download between a long and a short path. Its reader must not wait for a
// round trip, overtaken packets must not be sent again, and both windows must be released in the end.
func TestMoveDoesNotPause(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.rate, w.queue = 50_000, time.Minute })
		newMultipathEnd(b).delays[0] = 500 * time.Millisecond
		dialled, st := connect(t, a, b)
		go st.Write(make([]byte, 10<<20))
		io.CopyN(io.Discard, dialled, 500_000)

		var longest time.Duration
		for moves := 0; moves < 3; {
			start := time.Now()
			testkit.Must(io.CopyN(io.Discard, dialled, 1000))
			longest = max(longest, time.Since(start))
			st.mu.Lock()
			moves = st.moves
			favourOtherPath(st)
			st.mu.Unlock()
		}
		if resent := b.counters.retransmits.Load(); longest >= 2*w.delay || resent > 0 {
			t.Errorf("the longest pause was %v, and %d packets were sent again; want under a round trip, and none", longest, resent)
		}

		b.Close()
		st.bundle.mu.Lock()
		defer st.bundle.mu.Unlock()
		for n, f := range st.bundle.flows[:2] {
			if f.inFlight != 0 {
				t.Errorf("path %d has %d packets in flight after the stream has closed, want 0", n, f.inFlight)
			}
		}
	})
}

// favourOtherPath makes a path that st does not use look much faster than its own.
func favourOtherPath(st *Stream) {
	b := st.bundle
	b.mu.Lock()
	defer b.mu.Unlock()
	now := st.stack.now()
	if b.flows[1] == nil {
		b.addFlowLocked(1, now)
	}
	for _, f := range b.flows[:2] {
		f.measuredAt = now
		f.saturatedRate = 1e6
	}
	st.flow.saturatedRate = 1e4
}

// TestChangedRouteIsNotAbandoned checks that the low rate of a growing window makes no transfer
// leave, although a lasting one does.
func TestChangedRouteIsNotAbandoned(t *testing.T) {
	const roundTrip, changedAt = time.Second, time.Minute
	b := newBundle(new(Stack), nil)
	b.stack.views = make([]linkView, MaxPaths)
	changed, other := b.flows[0], b.addFlowLocked(1, 0)
	changed.newPath(changedAt)
	changed.floor.Add(roundTrip, floorPeriod, changedAt)
	changed.bulk, changed.saturatedRate = 2, 20_000
	other.bulk, other.saturatedRate = 2, 80_000
	for rounds, want := range map[time.Duration]*flow{recoveryRounds - 1: nil, recoveryRounds: other} {
		if got := b.decideLocked(changed, changedAt+rounds*roundTrip).moveTo; got != want {
			t.Errorf("%d round trips after the change: leaves = %v, want %v", rounds, got != nil, want != nil)
		}
	}
}
