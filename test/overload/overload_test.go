// Package overload runs the whole stack, NTCP2 with its queues and bandwidth limit included, on a
// virtual clock and under more load than the site's router can carry.
package overload

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
)

const (
	visitorCount = 50
	bandwidth    = 256 << 10 // limit of the site's router; the default
	loadMinutes  = 2

	// backlog is how far a sender writes ahead of its receiver. It is smaller than a stream's
	// buffer, so that the test finishes quickly, but the backlogs of all senders still add up to 25
	// s of the router's bandwidth.
	backlog   = 128 << 10
	blockSize = 8 << 10
)

// TestOverload checks that, in each minute of overload, goodput is at least half the bandwidth and
// the site is reachable, and that every stream still works when the load stops.
func TestOverload(t *testing.T) {
	switches.SkipUnlessLong(t)
	for _, direction := range []string{"upload", "download"} {
		t.Run(direction, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testOverload(t, direction == "upload") })
		})
	}
}

func testOverload(t *testing.T, upload bool) {
	site, siteRouters, hosting := startSite(t, onelease.Visitors{}, bandwidth)
	ln, err := site.Listen(80)
	testkit.Check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	testkit.Check(t, site.Ready(ctx))

	var received, finished atomic.Int64
	var stop atomic.Bool
	startLoad := make(chan struct{})
	for range visitorCount {
		visitor, err := hosting.Open(ctx, onelease.Opening{})
		testkit.Check(t, err)
		sender, err := visitor.Host().DialContext(ctx, "tcp", site.Host().Destination().Base32()+":80")
		testkit.Check(t, err)
		defer sender.Close()
		receiver, err := ln.Accept()
		testkit.Check(t, err)
		defer receiver.Close()
		if !upload {
			sender, receiver = receiver, sender
		}
		unread := make(chan struct{}, backlog/blockSize)
		go func() {
			<-startLoad
			send(t.Context(), sender, unread, &stop)
		}()
		go func() {
			if receive(receiver, unread, &received) {
				finished.Add(1)
			}
		}()
	}
	close(startLoad)
	for minute := range loadMinutes {
		time.Sleep(time.Minute)
		rate, status := received.Swap(0)/60, assembly.SiteOf(site).Status().Own
		t.Logf("minute %d: %d KiB/s, %d tunnels failed", minute+1, rate>>10, siteRouters[0].Status().Builds.Died)
		streams := site.Host().Stats().Streams
		t.Logf("%d of %d packets were duplicates or retransmissions", streams.Duplicates+streams.Retransmits, max(streams.PacketsIn, streams.PacketsOut))
		if rate < bandwidth/2 || status.Unreachable != nil {
			t.Errorf("goodput = %d of %d bytes/s, unreachable: %v; want at least half, and reachable", rate, bandwidth, status.Unreachable)
		}
	}
	stop.Store(true)
	for end := time.Now().Add(5 * time.Minute); finished.Load() < visitorCount; time.Sleep(time.Second) {
		if time.Now().After(end) {
			t.Fatalf("only %d of %d transfers finished within 5 minutes", finished.Load(), visitorCount)
		}
	}
}

// send writes blocks until stop is set. The last block begins with a 1.
func send(ctx context.Context, conn net.Conn, unread chan<- struct{}, stop *atomic.Bool) {
	for block := make([]byte, blockSize); block[0] == 0; {
		select {
		case unread <- struct{}{}:
		case <-ctx.Done():
			return
		}
		if stop.Load() {
			block[0] = 1
		}
		if _, err := conn.Write(block); err != nil {
			return
		}
	}
}

// receive reads blocks, and reports whether the last one arrived.
func receive(conn net.Conn, unread <-chan struct{}, count *atomic.Int64) bool {
	for block := make([]byte, blockSize); block[0] == 0; <-unread {
		if _, err := io.ReadFull(conn, block); err != nil {
			return false
		}
		count.Add(blockSize)
	}
	return true
}

// startSite returns a site, its routers with the given bandwidths, and a Hosting for visitors on an
// unlimited router.
func startSite(t *testing.T, limits onelease.Visitors, bandwidths ...int) (*onelease.Node, []*router.Router, *onelease.Hosting) {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // let connections shut down
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	log := slog.New(slog.DiscardHandler)
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir(), Routers: 12, Sockets: new(clustertest.Sockets)})
	testkit.Check(t, err)
	t.Cleanup(func() { network.Close() })
	var configs []router.Config
	var hashes []i2p.Hash
	for i, limit := range append([]int{0}, bandwidths...) {
		config := network.Config(fmt.Sprint("r", i), router.Config{Share: -1, Bandwidth: limit})
		info, err := router.Describe(config)
		testkit.Check(t, err)
		configs, hashes = append(configs, config), append(hashes, info.Hash())
	}
	var started []*router.Router
	var routers []onelease.Router
	for i, config := range configs {
		config.Siblings = slices.Concat(hashes[:i], hashes[i+1:])
		r, err := network.Join(ctx, fmt.Sprint("r", i), config)
		testkit.Check(t, err)
		ln := memconn.Listen("router")
		go link.Serve(ctx, ln, r, log)
		started = append(started, r)
		routers = append(routers, onelease.Router{Name: fmt.Sprint("r", i), Own: &onelease.OwnRouter{Length: min(1+i, 2), Dial: ln.Dial}})
	}
	site, err := onelease.Start(onelease.Config{Dir: t.TempDir(), Logger: log, Routers: routers[1:], Visitors: limits})
	testkit.Check(t, err)
	t.Cleanup(func() { site.Close() })
	hosting, err := onelease.NewHosting(onelease.HostingConfig{Logger: log, Routers: routers[:1]})
	testkit.Check(t, err)
	t.Cleanup(func() { hosting.Close() })
	return site, started[1:], hosting
}
