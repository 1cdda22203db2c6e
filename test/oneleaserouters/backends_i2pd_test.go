package oneleaserouters

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
)

// TestBackends kills the serving one of two backends that share the routers. Visitors behind i2pd
// and Java I2P keep their sessions, which are two seconds old, and get the next page from the other
// backend. Backends with SAM addresses then replace both, and transfers survive the loss of the
// owner.
func TestBackends(t *testing.T) {
	const port = "4444"
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5, Args: map[int][]string{6: httpProxy(port)}})
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	dir := t.TempDir()
	balancers, err := controlplane.StartLocal(ctx, controlplane.LocalConfig{Dir: dir, Balancers: 1, Keys: keys, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { balancers.Close() })
	var firstConns connSet
	w.startBackend(ctx, balancers, dir, "web-1", &firstConns, "", handler)
	second := w.startBackend(ctx, balancers, dir, "web-2", &connSet{}, "", handler)

	java := javai2p.Start(t, w.net, javai2p.Config{})
	visitors := []visitor{
		behindProxy(port, keys.Destination.Base32()),
		behindSAM(t, w.net.Router(7), keys.Destination),
		{"Java I2P", java[0].OpenVisitor(t, javai2p.VisitorOptions{}).HTTPClient(), keys.Destination.Base32()},
	}
	for _, v := range visitors {
		for range 3 {
			if _, err := v.awaitPage(ctx); err != nil {
				t.Fatalf("%s: %v", v.name, err)
			}
		}
	}
	for assembly.SiteOf(second).Status().Own.Copies < len(visitors) && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	var transfersDone []<-chan struct{}
	for _, v := range visitors {
		transfersDone = append(transfersDone, v.startSlowTransfers(ctx))
	}
	firstConns.cut()
	began := time.Now()
	var all sync.WaitGroup
	for i, v := range visitors {
		all.Go(func() {
			select {
			case <-transfersDone[i]:
				t.Logf("%s: the download and the upload terminated after %v", v.name, time.Since(began))
			case <-time.After(pageTimeout):
				t.Errorf("%s: the download or the upload hangs, want both to continue or fail", v.name)
			}
		})
		all.Go(func() {
			took, err := v.awaitPage(ctx)
			t.Logf("%s: the next page arrived after %v", v.name, took)
			if err != nil || took > maxPause {
				t.Errorf("%s: the next page took %v with error %v, want at most %v and nil", v.name, took, err, maxPause)
			}
			tookNext, err := v.awaitPage(ctx)
			t.Logf("%s: the following page took %v, error %v", v.name, tookNext, err)
		})
	}
	all.Wait()
	if own := assembly.SiteOf(second).Status().Own; own.StandsBy {
		t.Errorf("the second backend is still a standby, want it to be the owner: %+v", own)
	}

	var ownerConns connSet
	killed := make(chan struct{})
	mux := http.NewServeMux()
	mux.Handle("/", handler)
	mux.HandleFunc("/gated", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.Copy(w, gatedReader(killed)) })
	owner := w.startBackend(ctx, balancers, dir, "web-3", &ownerConns, "127.0.0.1:0", mux)
	successor := w.startBackend(ctx, balancers, dir, "web-4", &connSet{}, "127.0.0.1:0", mux)
	w.startBackend(ctx, balancers, dir, "web-5", &connSet{}, "127.0.0.1:0", mux)
	if err := errors.Join(owner.Host().SetWeight(0), successor.Host().SetWeight(0), assembly.IgnoreCuts(second.Close())); err != nil {
		t.Fatal(err)
	}
	transferAcross(ctx, t, visitors, killed, func() {
		if assembly.SiteOf(owner).Status().Own.StandsBy {
			t.Errorf("owner = %s, want web-3", assembly.SiteOf(owner).Status().Own.Owner)
		}
		ownerConns.cut()
	})
}

const gatedSize = 2_000_000

// gatedReader returns a reader that yields randomContent(gatedSize) slowly, and its last quarter only
// after open is closed.
func gatedReader(open <-chan struct{}) io.Reader {
	b := randomContent(gatedSize)
	return slowReader{io.MultiReader(bytes.NewReader(b[:gatedSize*3/4]), gate(open), bytes.NewReader(b[gatedSize*3/4:]))}
}

type gate <-chan struct{}

func (g gate) Read([]byte) (int, error) {
	<-g
	return 0, io.EOF
}

// transferAcross starts a download and an upload for each visitor, calls kill while they run, and
// checks that they complete.
func transferAcross(ctx context.Context, t *testing.T, visitors []visitor, killed chan struct{}, kill func()) {
	for _, v := range visitors {
		if _, err := v.awaitPage(ctx); err != nil {
			t.Fatalf("%s: %v", v.name, err)
		}
	}
	var all sync.WaitGroup
	var flowing []*pauseMeter
	for _, v := range visitors {
		down, up := newPauseMeter(gatedSize/2), newPauseMeter(gatedSize/2)
		flowing = append(flowing, down, up)
		all.Go(func() {
			if got, err := v.request(ctx, http.MethodGet, "gated", nil, down); err != nil || !bytes.Equal(got, randomContent(gatedSize)) {
				t.Errorf("%s: download failed or is corrupt after %d bytes: %v", v.name, len(got), err)
			}
			t.Logf("%s: the download paused for %v", v.name, down.longest)
		})
		all.Go(func() {
			got, err := v.request(ctx, http.MethodPost, "", io.TeeReader(gatedReader(killed), up), nil)
			want := sha256.Sum256(randomContent(gatedSize))
			pause, same := bytes.CutPrefix(got, want[:])
			if err != nil || !same {
				t.Errorf("%s: upload failed or is corrupt: %v", v.name, err)
			}
			t.Logf("%s: the upload paused for %s", v.name, pause)
		})
	}
	for _, p := range flowing {
		select {
		case <-p.begun:
		case <-ctx.Done():
		}
	}
	kill()
	close(killed)
	all.Wait()
}

// startBackend starts a backend on the routers. Its connections are tracked in conns, so that the
// test can cut them.
func (w *testNetwork) startBackend(ctx context.Context, balancers *controlplane.Local, dir, name string, conns *connSet, sam string, h http.Handler) *onelease.Node {
	w.t.Helper()
	if _, err := balancers.Join(ctx, pki.Backend, name); err != nil {
		w.t.Fatal(err)
	}
	cfg := onelease.Config{Service: service(h), Logger: slog.New(slog.DiscardHandler), Cluster: &onelease.Cluster{
		Dir: filepath.Join(dir, "backend-"+name), Balancers: balancers.Addresses(),
		SAM: sam,
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if slices.Contains(balancers.Addresses(), addr) {
				return conns.track(balancers.Dial(ctx, addr))
			}
			return conns.track(new(net.Dialer).DialContext(ctx, "tcp", addr))
		},
	}}
	for i, r := range w.routers {
		access, err := link.ReadAccess(filepath.Join(r.dir, "router.access"))
		if err != nil {
			w.t.Fatal(err)
		}
		cfg.Routers = append(cfg.Routers, onelease.Router{Name: names[i], Own: &onelease.OwnRouter{
			Length: 2, Dial: func(ctx context.Context) (net.Conn, error) { return conns.track(access.Dial(ctx)) },
		}})
	}
	node, err := onelease.Start(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = node.Close() })
	if err := node.Ready(ctx); err != nil {
		w.t.Fatal(err)
	}
	return node
}

// A connSet tracks a backend's connections.
type connSet struct {
	mu    sync.Mutex
	isCut bool
	conns []net.Conn
}

func (c *connSet) track(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isCut {
		conn.Close()
		return nil, net.ErrClosed
	}
	c.conns = append(c.conns, conn)
	return conn, nil
}

func (c *connSet) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCut = true
	for _, conn := range c.conns {
		conn.Close()
	}
}
