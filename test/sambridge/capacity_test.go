package sambridge

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
	"github.com/onelease/onelease/test/switches"
)

// Memory budgets of a session and of an idle stream in the bridge's process, in bytes of heap and
// stacks. A session includes all of a Destination's parts: I2CP sessions on three routers,
// frontends and a balancer. The budgets are twice the measured values.
const (
	sessionBudget = 1 << 20
	streamBudget  = 40 << 10
)

// goroutineResidue is the number of bytes that the runtime keeps for reuse after a goroutine exits.
const goroutineResidue = 640

// TestCapacity holds sessions with idle streams, logs the memory that each uses, and checks that it
// is freed when they close.
func TestCapacity(t *testing.T) {
	switches.SkipUnlessSlow(t)
	sessions, streams, limit := 10, 500, 4*time.Minute
	if soaking() {
		sessions, streams, limit = 200, 5000, 10*time.Minute
	}
	if !switches.On(switches.Long) {
		sessions, streams = 5, 100
	}
	w := startWorld(t, processConfig{})
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	var peers []string
	for range 2 {
		peers = append(peers, w.addPeer())
	}
	w.warmUp(ctx, peers)

	empty := w.memory()
	began := time.Now()
	held := w.openAll(ctx, sessions)
	open := w.memory()
	t.Logf("%d sessions in %.1f s; each: %s", sessions, time.Since(began).Seconds(), open.since(empty).formatPer(sessions))

	first := w.dialAll(ctx, held, peers, sessions)
	used := w.memory()
	t.Logf("each with a first stream: %s", used.since(open).formatPer(sessions))

	began = time.Now()
	more := w.dialAll(ctx, held, peers, streams-sessions)
	full := w.memory()
	t.Logf("%d more streams in %.1f s; each: %s", streams-sessions, time.Since(began).Seconds(), full.since(used).formatPer(streams-sessions))
	checkEach(t, "session", used.since(empty), sessions, sessionBudget)
	checkEach(t, "idle stream", full.since(used), streams-sessions, streamBudget)
	checkAlive(t, append(first, more...))

	closeAll(append(first, more...))
	for _, s := range held {
		s.Close()
	}
	maxHeap := full.since(empty).Heap/10 + 1<<20 + goroutineResidue*int64(full.Goroutines)
	left := w.awaitMemory(time.Minute, func(m memorySnapshot) bool {
		m = m.since(empty)
		return m.Goroutines <= 10 && m.Heap <= maxHeap
	}).since(empty)
	t.Logf("after closing: heap %.1f KiB and %d goroutines more than before: %s", kib(left.Heap), left.Goroutines, formatLargest(left.HeapOf, 1024, "%s %.0f KiB"))
	if left.Goroutines > 10 || left.Heap > maxHeap {
		t.Errorf("memory not freed: %s; goroutines: %s", formatLargest(left.HeapOf, 1024, "%s %.0f KiB"), formatLargest(left.StartedBy, 1, "%s %.0f"))
	}
}

// warmUp opens and closes one session, so that one-time allocations are not counted.
func (w *bridgeFixture) warmUp(ctx context.Context, peers []string) {
	w.t.Helper()
	held := w.openAll(ctx, 1)
	closeAll(w.dialAll(ctx, held, peers, 1))
	held[0].Close()
	base := w.memory().Goroutines
	w.awaitMemory(2*time.Second, func(m memorySnapshot) bool { return m.Goroutines < base })
}

// openAll opens n sessions, several at a time.
func (w *bridgeFixture) openAll(ctx context.Context, n int) []*samclient.Streams {
	w.t.Helper()
	held := make([]*samclient.Streams, n)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(8)
	for i := range held {
		group.Go(func() (err error) {
			if held[i], err = w.open(ctx); err != nil {
				return fmt.Errorf("session %d of %d: %w", i+1, n, err)
			}
			w.t.Cleanup(func() { held[i].Close() })
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		w.t.Fatal(err)
	}
	return held
}

// dialAll opens n streams, using the sessions in turn. Each stream echoes one line and is then left
// idle.
func (w *bridgeFixture) dialAll(ctx context.Context, held []*samclient.Streams, peers []string, n int) []net.Conn {
	w.t.Helper()
	conns := make([]net.Conn, n)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(64)
	for i := range conns {
		group.Go(func() error {
			conn, err := dialEcho(ctx, held[i%len(held)], peers[i%len(peers)])
			conns[i] = conn
			if err != nil {
				return fmt.Errorf("stream %d of %d: %w", i+1, n, err)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		closeAll(conns)
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { closeAll(conns) })
	return conns
}

// dialEcho opens a stream to the stream service and echoes one line on it.
func dialEcho(ctx context.Context, s *samclient.Streams, to string) (net.Conn, error) {
	conn, err := s.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	echo, err := streamservice.NewEcho(conn)
	if err == nil {
		_, err = echo.AskUntil("there?", time.Now().Add(time.Minute))
	}
	return conn, errors.Join(err, conn.SetDeadline(time.Time{}))
}

func closeAll(conns []net.Conn) {
	for _, c := range conns {
		if c != nil {
			c.Close()
		}
	}
}

// checkEach checks that m divided by n is within budget.
func checkEach(t *testing.T, what string, m memorySnapshot, n int, budget int64) {
	t.Helper()
	each := m.total() / int64(n)
	t.Logf("each %s: %.1f KiB", what, kib(each))
	if each > budget {
		t.Errorf("each %s uses %.1f KiB, want at most %.1f KiB: %s", what, kib(each), kib(budget), m.formatPer(n))
	}
}

// checkAlive checks that a sample of the streams still echoes.
func checkAlive(t *testing.T, conns []net.Conn) {
	t.Helper()
	for i := 0; i < len(conns); i += max(1, len(conns)/50) {
		if err := checkEcho(conns[i], time.Minute); err != nil {
			t.Errorf("echo on stream %d after idling: %v", i, err)
		}
	}
}

// checkEcho sends a line on conn and waits for its echo.
func checkEcho(conn net.Conn, limit time.Duration) error {
	if err := conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return err
	}
	const line = "still there?\n"
	if _, err := conn.Write([]byte(line)); err != nil {
		return err
	}
	got := make([]byte, len(line))
	for n := 0; n < len(got); {
		m, err := conn.Read(got[n:])
		if n += m; err != nil {
			return err
		}
	}
	if string(got) != line {
		return fmt.Errorf("%w: %q", streamservice.ErrBytes, got)
	}
	return nil
}
