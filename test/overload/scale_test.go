package overload

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/backendstatus"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A fileSite reads a size from each line, and responds with that many bytes.
type fileSite struct {
	*onelease.Node
	t        *testing.T
	hosting  *onelease.Hosting
	received atomic.Int64 // bytes received by all downloads
}

func withFileSite(t *testing.T, limits onelease.Visitors, bandwidths []int, test func(*testing.T, *fileSite)) {
	switches.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		s := &fileSite{t: t}
		s.Node, _, s.hosting = startSite(t, limits, bandwidths...)
		ln, err := s.Listen(80)
		testkit.Check(t, err)
		go func() {
			for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
				go serveFiles(conn)
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		testkit.Check(t, s.Ready(ctx))
		time.Sleep(20 * time.Second) // wait until all routers have tunnels
		test(t, s)
	})
}

func serveFiles(conn net.Conn) {
	defer conn.Close()
	block := make([]byte, blockSize)
	for size, err := 0, error(nil); err == nil; {
		for _, err = fmt.Fscanln(conn, &size); size > 0 && err == nil; size -= blockSize {
			_, err = conn.Write(block[:min(size, blockSize)])
		}
	}
}

// connect opens a stream from a new visitor.
func (s *fileSite) connect() net.Conn {
	conn, err := s.dial()
	testkit.Check(s.t, err)
	s.t.Cleanup(func() { conn.(interface{ Reset() error }).Reset() })
	return conn
}

func (s *fileSite) dial() (net.Conn, error) {
	visitor, err := s.hosting.Open(s.t.Context(), onelease.Opening{})
	testkit.Check(s.t, err)
	return visitor.Host().DialContext(s.t.Context(), "tcp", s.Host().Destination().Base32()+":80")
}

func (s *fileSite) Write(b []byte) (int, error) {
	s.received.Add(int64(len(b)))
	return len(b), nil
}

// download starts endless downloads, and gives them time to settle.
func (s *fileSite) download(visitors int) {
	conns := make([]net.Conn, visitors)
	for i := range conns {
		conns[i] = s.connect()
	}
	for _, conn := range conns {
		fmt.Fprintln(conn, 1<<30)
		go io.Copy(s, conn)
	}
	time.Sleep(15 * time.Second)
}

// TestEveryRouterSends checks that downloads reach three quarters of the routers' total bandwidth.
// TestManyRouters in package endpoint covers larger sites and unequal routers with realistic round
// trips; here, acks would saturate a slow router.
func TestEveryRouterSends(t *testing.T) {
	const routers, seconds = 3, 10
	withFileSite(t, onelease.Visitors{}, slices.Repeat([]int{bandwidth}, routers), func(t *testing.T, s *fileSite) {
		s.download(2 * routers)
		s.received.Store(0)
		time.Sleep(seconds * time.Second)
		percent := s.received.Load() * 100 / (seconds * routers * bandwidth)
		if t.Logf("downloads use %d%% of the total bandwidth", percent); percent < 75 {
			t.Errorf("downloads use %d%% of the total bandwidth, want at least 75%%", percent)
		}
	})
}

func TestPageBesideDownloads(t *testing.T) {
	withFileSite(t, onelease.Visitors{}, []int{bandwidth}, func(t *testing.T, s *fileSite) {
		conn := s.connect()
		slowestFetch := func() (longest time.Duration) {
			for range 10 {
				time.Sleep(time.Second)
				start := time.Now()
				fmt.Fprintln(conn, 5000)
				_, err := io.CopyN(io.Discard, conn, 5000)
				testkit.Check(t, err)
				longest = max(longest, time.Since(start))
			}
			return longest
		}
		idleLatency := slowestFetch()
		s.download(20)
		loadedLatency, load, retransmits := slowestFetch(), assembly.SiteOf(s.Node).Status().Own.Routers[0].Traffic.LoadOut, s.Host().Stats().Streams.Retransmits
		t.Logf("slowest of ten pages: %v idle, %v at a load of %.2f; %d retransmissions", idleLatency, loadedLatency, load, retransmits)
		if loadedLatency > 2*idleLatency || load < 0.9 {
			t.Errorf("slowest page took %v at a load of %.2f, want at most %v at a load of at least 0.9", loadedLatency, load, 2*idleLatency)
		}
	})
}

// TestLimits checks that each limit refuses a second visitor, and that the status reports which
// limit was reached.
func TestLimits(t *testing.T) {
	for _, limits := range []onelease.Visitors{{MaxStreams: 1}, {MaxSessions: 1}} {
		withFileSite(t, limits, []int{bandwidth}, func(t *testing.T, s *fileSite) {
			s.connect()
			time.Sleep(time.Second)
			_, err := s.dial()
			var snapshot admin.Snapshot
			backendstatus.CheckReachable(&snapshot, assembly.SiteOf(s.Node).Status().Own)
			sessionLimitReported := slices.ContainsFunc(snapshot.Checks, func(c admin.Check) bool { return c.Name == "visitor-limit" })
			if streamLimitReported := s.Host().Stats().Streams.Full; err == nil || streamLimitReported != (limits.MaxStreams > 0) || sessionLimitReported == streamLimitReported {
				t.Errorf("limits %+v: dial error %v, stream limit reported: %v, session limit reported: %v; want an error, and only the configured limit reported", limits, err, streamLimitReported, sessionLimitReported)
			}
		})
	}
}
