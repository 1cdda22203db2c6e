package host

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/sessiontest"
	"github.com/onelease/onelease/test/testkit/tcptest"
)

// A slowRouter carries messages to one other Destination in 700 ms. Its nth outbound tunnel has a
// bandwidth of rate(n) bytes per second, and an unbounded queue.
type slowRouter struct {
	peer *sessiontest.Destination
	to   *endpoint.Link
	rate func(n int) int

	mu      sync.Mutex
	numbers map[uint64]int
	busy    map[uint64]time.Time
}

func (r *slowRouter) Send(_ i2p.Lease, flow uint64, garlic []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.numbers[flow]; !known {
		r.numbers[flow] = len(r.numbers)
	}
	wait := max(time.Until(r.busy[flow]), 0) + time.Duration(len(garlic))*time.Second/time.Duration(r.rate(r.numbers[flow]))
	r.busy[flow], garlic = time.Now().Add(wait), bytes.Clone(garlic)
	time.AfterFunc(wait+700*time.Millisecond, func() { r.to.Receive(garlic) })
	return nil
}

func (r *slowRouter) FindLeaseSet(context.Context, i2p.Hash) (*i2p.LeaseSet2, error) {
	ls, _, err := i2p.ParseLeaseSet2(r.peer.Signed)
	return ls, err
}

// downloadRate returns the bytes per second that one visitor receives from a backend over the given
// number of streams in one minute. A remote backend is 80 ms away from the owner.
func downloadRate(t *testing.T, remote bool, streams int, rate func(n int) int) int {
	var received atomic.Int64
	synctest.Test(t, func(t *testing.T) {
		site, visitor := sessiontest.New(t, ratchet.Config{}, nil), sessiontest.New(t, ratchet.Config{}, nil)
		siteEnd, visitorEnd := site.Endpoint(), visitor.Endpoint()
		down := &slowRouter{peer: visitor, rate: rate, numbers: map[uint64]int{}, busy: map[uint64]time.Time{}}
		up := &slowRouter{peer: site, rate: func(int) int { return 1 << 30 }, numbers: map[uint64]int{}, busy: map[uint64]time.Time{}}
		up.to, down.to = siteEnd.Connect("", down), visitorEnd.Connect("", up)
		owner := newTestOwner(t, siteEnd, site.Keys)
		t.Cleanup(func() {
			up.to.Cancel()
			down.to.Cancel()
			siteEnd.Take(nil)
			visitorEnd.Take(nil)
		})

		port := dispatch.NewPort(new(dispatch.Drops))
		config := Config{Name: "web", Owner: port, Endpoint: siteEnd, Destination: site.Keys.Destination, Signer: site.Keys}
		if remote {
			config.Endpoint = endpoint.New(endpoint.Config{})
		}
		server := testkit.Must(NewHost(config))
		if remote {
			near, far := memconn.Pair("owner")
			go owner.ServeConn(far)
			path := &tcptest.Path{RoundTrip: 160 * time.Millisecond}
			go port.Connect(t.Context(), func(context.Context) (net.Conn, error) { return path.Connect(near, nil) })
		} else if err := owner.Attach(port); err != nil {
			t.Fatal(err)
		}
		client := testkit.Must(NewHost(Config{Endpoint: visitorEnd, Destination: visitor.Keys.Destination, Signer: visitor.Keys}))
		go server.Run(t.Context())
		go client.Run(t.Context())
		ln := testkit.Must(server.Listen(80))
		go func() {
			for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
				go conn.Write(make([]byte, 20<<20/streams))
			}
		}()
		time.Sleep(time.Second)

		var readers sync.WaitGroup
		end := time.Now().Add(time.Minute)
		for range streams {
			readers.Go(func() {
				conn, err := client.DialPorts(t.Context(), site.Hash.Base32(), 0, 80)
				if err != nil {
					t.Error(err)
					return
				}
				defer conn.Reset()
				conn.SetReadDeadline(end)
				n, _ := io.Copy(io.Discard, conn)
				received.Add(n)
			})
		}
		readers.Wait()
	})
	return int(received.Load() / 60)
}

// TestRemoteBackendIsAsFast checks that a backend on another machine than the owner also uses
// several paths, and leaves a slow one.
func TestRemoteBackendIsAsFast(t *testing.T) {
	switches.SkipUnlessLong(t) // minutes of downloads
	for name, test := range map[string]struct {
		streams int
		rate    func(n int) int
	}{
		"parallel downloads": {8, func(int) int { return 50_000 }},
		"slow first path":    {1, func(n int) int { return []int{40_000, 200_000}[min(n, 1)] }},
	} {
		local, remote := downloadRate(t, false, test.streams, test.rate), downloadRate(t, true, test.streams, test.rate)
		t.Logf("%s: %d B/s at the owner, %d B/s at another backend", name, local, remote)
		if remote < 2*test.rate(0) {
			t.Errorf("%s: rate at a remote backend = %d B/s, want at least twice the first path's %d", name, remote, test.rate(0))
		}
		if remote < local*4/5 {
			t.Errorf("%s: rate at a remote backend = %d B/s, want at least 80 %% of the owner's %d", name, remote, local)
		}
	}
}
