package sambridge

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/test/switches"
)

// An abuse is a misbehaviour that n clients direct at a bridge concurrently until ctx is canceled.
type abuse struct {
	name string
	do   func(ctx context.Context, w *bridgeFixture, n int) error
	// short and long are the values of n in a normal run and a soak run.
	short, long int
	// perClient is the memory in bytes that each client may use in addition to maxPeakGrowth.
	perClient int64
}

// abuses lists what untrusted clients might do.
var abuses = []abuse{
	{"no HELLO", holdIdleConns, 1500, 10_000, 0},
	{"half lines", halfLines, 500, 5000, 0},
	{"slow writers", slowWriters, 300, 2000, 0},
	{"endless lines", endlessLines, 4, 16, 0},
	{"binary garbage", sendGarbage, 16, 64, 0},
	{"wrong passwords", wrongPasswords, 4, 16, 0},
	{"session churn", churnSessions, 4, 8, 0},
	{"streams to unknown Destinations", dialUnknown, 16, 64, 0},
	{"readers that do not read", neverRead, 4, 32, maxUnreadGrowth},
	{"garbage by UDP", udpGarbage, 4, 8, 0},
}

// Limits on the effects of an abuse.
const (
	// maxDelay is how long a well-behaved client may wait for a reply. It is generous because test
	// machines are small and busy, but it rules out delays of minutes.
	maxDelay = 10 * time.Second
	// maxGrowth is how many bytes the process may have grown by after an abuse.
	maxGrowth = 6 << 20
	// maxPeakGrowth is how many bytes the process may grow by during an abuse. maxUnreadGrowth is
	// the additional allowance for a session that receives datagrams and reads none, so that its
	// queues in the bridge and to two frontends are full.
	maxPeakGrowth   = 64 << 20
	maxUnreadGrowth = 8 << 20
	// abuseDuration is the minimum duration of each abuse, and soakAbuseDuration that in a soak
	// run.
	abuseDuration     = 1500 * time.Millisecond
	soakAbuseDuration = 20 * time.Second
)

// TestAbuse runs misbehaving clients while a well-behaved one uses a stream, a connection and a
// session. It checks that the latter is always served, and that the former leave nothing behind.
func TestAbuse(t *testing.T) {
	switches.SkipUnlessLong(t)
	w := startWorld(t, processConfig{Users: [][2]string{{goodUser, goodPassword}}, Limits: sambridge.Limits{KeepTime: -1}})
	good := w.startGood(t)
	for _, a := range abuses {
		t.Run(a.name, func(t *testing.T) { a.run(t, w, good) })
	}
}

func (a abuse) run(t *testing.T, w *bridgeFixture, good *goodClient) {
	n, duration := a.short, abuseDuration
	if soaking() {
		n, duration = a.long, soakAbuseDuration
	}
	before := w.memory()
	ctx, cancel := context.WithCancel(t.Context()) // no deadline, because each Dial would inherit it
	defer cancel()
	defer time.AfterFunc(duration, cancel).Stop()
	sampled := make(chan memorySnapshot, 1)
	time.AfterFunc(duration*3/4, func() { sampled <- w.memory().since(before) })
	done := make(chan error, 1)
	go func() { done <- a.do(ctx, w, n) }()
	served, slowest := good.use(ctx, t)
	if err := <-done; err != nil {
		t.Errorf("cannot run the abuse: %v", err)
	}
	peak := <-sampled
	left := w.awaitMemory(20*time.Second, func(m memorySnapshot) bool {
		m = m.since(before)
		return m.Goroutines <= 5 && m.Heap <= maxGrowth/2
	}).since(before)
	t.Logf("%d clients: the good client was served %d times, within %v; peak heap %+.0f KiB, stacks %+.0f KiB, %+d goroutines; afterwards heap %+.0f KiB, %+d goroutines",
		n, served, slowest.Round(time.Millisecond), kib(peak.Heap), kib(peak.Stacks), peak.Goroutines, kib(left.Heap), left.Goroutines)
	if left.Goroutines > 5 || left.Heap > maxGrowth {
		t.Errorf("leaked memory: %s; goroutines: %s", formatLargest(left.HeapOf, 1024, "%s %.0f KiB"), formatLargest(left.StartedBy, 1, "%s %.0f"))
	}
	if limit := maxPeakGrowth + int64(n)*a.perClient; peak.total() > limit {
		t.Errorf("peak memory growth = %.0f KiB, want at most %.0f KiB: %s", kib(peak.total()), kib(limit), formatLargest(peak.HeapOf, 1024, "%s %.0f KiB"))
	}
	if slowest > maxDelay || served == 0 {
		t.Errorf("good client was served %d times, slowest in %v; want at least once and within %v", served, slowest, maxDelay)
	}
}

// inParallel runs do in n goroutines until ctx is canceled. An earlier error cancels all of them.
func inParallel(ctx context.Context, n int, do func(ctx context.Context) error) error {
	group, inner := errgroup.WithContext(ctx)
	for range n {
		group.Go(func() error {
			if err := do(inner); err != nil && inner.Err() == nil {
				return err
			}
			return nil
		})
	}
	return group.Wait()
}

// repeat calls do until ctx is canceled or do fails.
func repeat(ctx context.Context, do func() error) error {
	for ctx.Err() == nil {
		if err := do(); err != nil {
			return err
		}
	}
	return nil
}

// holdConns opens n connections, writes text to each, and keeps them open until ctx is canceled.
// The bridge may close any of them.
func holdConns(ctx context.Context, w *bridgeFixture, n int, text string) error {
	var mu sync.Mutex
	var conns []net.Conn
	defer func() { closeAll(conns) }()
	group, inner := errgroup.WithContext(ctx)
	group.SetLimit(50)
	for range n {
		group.Go(func() error {
			conn, err := w.connect(inner)
			if err != nil {
				return unlessCanceled(inner, err)
			}
			mu.Lock()
			defer mu.Unlock()
			conns = append(conns, conn)
			_, _ = io.WriteString(conn, text) // the connection may be closed already
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

func unlessCanceled(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// connect opens a TCP connection to the bridge without sending anything.
func (w *bridgeFixture) connect(ctx context.Context) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", w.addrs.SAM)
}

func holdIdleConns(ctx context.Context, w *bridgeFixture, n int) error {
	return holdConns(ctx, w, n, "")
}

func halfLines(ctx context.Context, w *bridgeFixture, n int) error {
	return holdConns(ctx, w, n, "HELLO VERSION MIN=3.0 MA")
}

// slowWriters sends one byte at a time, and reconnects when the bridge closes the connection.
func slowWriters(ctx context.Context, w *bridgeFixture, n int) error {
	return inParallel(ctx, n, func(ctx context.Context) error {
		return repeat(ctx, func() error {
			conn, err := w.connect(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for i := 0; ; i++ {
				select {
				case <-ctx.Done():
					return nil
				case <-tick.C:
				}
				if _, err := conn.Write([]byte{"HELLO VERSION"[i%13]}); err != nil {
					return nil
				}
			}
		})
	})
}

// endlessLines sends 100 MB without a newline, or as much as the bridge accepts.
func endlessLines(ctx context.Context, w *bridgeFixture, n int) error {
	chunk := []byte(strings.Repeat("HELLO VERSION ", 4096))
	return inParallel(ctx, n, func(ctx context.Context) error {
		return repeat(ctx, func() error { return flood(ctx, w, "", func() []byte { return chunk }, 100<<20) })
	})
}

// sendGarbage sends random bytes, before HELLO and after it.
func sendGarbage(ctx context.Context, w *bridgeFixture, n int) error {
	next := func() []byte {
		chunk := make([]byte, 4096)
		_, _ = rand.Read(chunk)
		return chunk
	}
	return inParallel(ctx, n, func(ctx context.Context) error {
		return repeat(ctx, func() error {
			return errors.Join(flood(ctx, w, "", next, 1<<20), flood(ctx, w, "HELLO VERSION\n", next, 1<<20))
		})
	})
}

// flood writes prefix and then size bytes to a new connection, until it is closed or ctx is
// canceled.
func flood(ctx context.Context, w *bridgeFixture, prefix string, next func() []byte, size int) error {
	conn, err := w.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, _ = io.WriteString(conn, prefix)
	go io.Copy(io.Discard, conn)
	for sent := 0; sent < size; {
		n, err := conn.Write(next())
		if sent += n; err != nil {
			return nil
		}
	}
	return nil
}

// wrongPasswords tries wrong passwords repeatedly, from a different address than the good client's.
func wrongPasswords(ctx context.Context, w *bridgeFixture, n int) error {
	return inParallel(ctx, n, func(ctx context.Context) error {
		return repeat(ctx, func() error {
			answer, err := w.tryPassword(ctx, goodUser, rand.Text())
			if err == nil && !strings.Contains(answer, "RESULT=I2P_ERROR") {
				err = fmt.Errorf("reply to a wrong password = %q, want I2P_ERROR", answer)
			}
			return err
		})
	})
}

// tryPassword sends HELLO with a password and returns the reply, or "" if there is none.
func (w *bridgeFixture) tryPassword(ctx context.Context, user, password string) (string, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	conn, err := d.DialContext(ctx, "tcp", w.addrs.SAM)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	fmt.Fprintf(conn, "HELLO VERSION MIN=3.1 MAX=3.3 USER=%s PASSWORD=%s\n", user, password)
	return bufio.NewReader(conn).ReadString('\n')
}

// churnSessions creates sessions and disconnects, half of the time before the session is ready.
func churnSessions(ctx context.Context, w *bridgeFixture, n int) error {
	return inParallel(ctx, n, func(ctx context.Context) error {
		abortEarly := false
		return repeat(ctx, func() error {
			c, err := w.dialControl(ctx)
			if err != nil {
				return err
			}
			defer c.Close()
			fmt.Fprintf(c, "SESSION CREATE STYLE=STREAM ID=%s DESTINATION=TRANSIENT SIGNATURE_TYPE=7\n", rand.Text())
			if abortEarly = !abortEarly; abortEarly {
				return nil
			}
			_, err = c.readLine()
			return err
		})
	})
}

// dialUnknown dials Destinations that do not exist.
func dialUnknown(ctx context.Context, w *bridgeFixture, n int) error {
	s, err := w.open(ctx)
	if err != nil {
		return unlessCanceled(ctx, err)
	}
	defer s.Close()
	return inParallel(ctx, n, func(ctx context.Context) error {
		return repeat(ctx, func() error {
			dialCtx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			defer cancel()
			if conn, err := s.Dial(dialCtx, newDestination()); err == nil {
				conn.Close()
			}
			return nil
		})
	})
}

// neverRead opens sessions that receive datagrams and never read them.
func neverRead(ctx context.Context, w *bridgeFixture, n int) error {
	return inParallel(ctx, n, func(ctx context.Context) error {
		return repeat(ctx, func() error { return w.floodSelf(ctx) })
	})
}

// floodSelf opens a session that sends to itself until the bridge closes it or ctx is canceled.
func (w *bridgeFixture) floodSelf(ctx context.Context) error {
	c, err := w.dialControl(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	answer, err := c.roundTrip("SESSION CREATE STYLE=RAW ID=" + rand.Text() + " DESTINATION=TRANSIENT SIGNATURE_TYPE=7")
	if err == nil && !strings.Contains(answer, "RESULT=OK") {
		err = fmt.Errorf("reply to SESSION CREATE = %.80q, want OK", answer)
	}
	if err != nil {
		return err
	}
	answer, err = c.roundTrip("NAMING LOOKUP NAME=ME")
	if err != nil {
		return err
	}
	_, own, _ := strings.Cut(answer, "VALUE=")
	send := append(fmt.Appendf(nil, "RAW SEND DESTINATION=%s SIZE=8192\n", own), make([]byte, 8192)...)
	for err == nil {
		_, err = c.Write(send)
	}
	return nil
}

// udpGarbage sends malformed datagrams, and datagrams for sessions that do not exist.
func udpGarbage(ctx context.Context, w *bridgeFixture, n int) error {
	return inParallel(ctx, n, func(ctx context.Context) error {
		conn, err := net.Dial("udp", w.addrs.UDP)
		if err != nil {
			return err
		}
		defer conn.Close()
		random := make([]byte, 1200)
		return repeat(ctx, func() error {
			_, _ = rand.Read(random)
			for _, head := range []string{"", "3.0 ", "3.3 nobody nowhere\n", "3.0 nobody " + newDestination() + " FROM_PORT=99999\n", "\n", "3.1\n"} {
				_, _ = conn.Write(append([]byte(head), random...))
			}
			time.Sleep(time.Millisecond) // leave CPU time for other processes
			return nil
		})
	})
}
