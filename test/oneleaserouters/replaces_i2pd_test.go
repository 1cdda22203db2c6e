package oneleaserouters

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/i2pd"
)

// TestSoakReplaces moves a site from stock routers to Onelease routers, and back. One visitor
// downloads and fetches pages throughout, while another is idle, and neither has to wait. New
// visitors reach the site at its new location.
func TestSoakReplaces(t *testing.T) {
	soakOnly(t)
	w := newWorld(t, i2pd.Config{Routers: 8, Floodfills: 5})
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	var own []string
	for i, r := range w.routers[:2] {
		own = append(own, "--router", names[i]+"="+filepath.Join(r.dir, "router.access"))
	}
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "site.dat")
	if err := i2p.WriteKeyFile(file, keys, i2p.KeyBinary); err != nil {
		t.Fatal(err)
	}
	visitors := openVisitors(t, w.net.Router(7), keys.Destination, 6)
	s := w.startUp("stock", file, w.stockRouterFlags(1, 2, 0)...)
	for _, move := range []struct {
		to      string
		routers []string
	}{{"own", own}, {"stock again", w.stockRouterFlags(3, 4, 5)}} {
		busy, idle := visitors.nextVisitorOf(ctx, s), visitors.nextVisitorOf(ctx, s)
		stop, worst := busy.browse(ctx)
		download := s.download(ctx, busy)
		began := time.Now()
		next := w.startUp(move.to, file, append(move.routers, "--replaces", s.dir)...)
		took := time.Since(began)
		visitors.nextVisitorOf(ctx, next)
		pause, err := download()
		if err != nil {
			t.Errorf("move to %s: download failed: %v", move.to, err)
		}
		stop()
		page, err := worst()
		if err != nil {
			t.Errorf("move to %s: page request failed: %v", move.to, err)
		}
		idlePage, err := idle.awaitPage(ctx)
		if err != nil {
			t.Errorf("move to %s: the idle visitor's page request failed: %v", move.to, err)
		}
		t.Logf("move to %s: took over after %v; longest download pause %v, slowest page %v, idle visitor's page %v", move.to, took, pause, page, idlePage)
		if longest := max(pause, page, idlePage); longest > pageTimeout {
			t.Errorf("move to %s: a visitor waited %v, want at most %v", move.to, longest, pageTimeout)
		}
		status, err := upprocess.Ask(ctx, backendprocess.ControlPath(s.dir))
		if err != nil || status.Retired == nil {
			t.Errorf("move to %s: the previous site does not report that it is retired (error: %v)", move.to, err)
		}
		s = next
	}
}

// stockRouterFlags returns the flags for three stock routers: two serving routers and a publisher.
func (w *testNetwork) stockRouterFlags(a, b, publisher int) (args []string) {
	for i, roles := range map[int]string{a: "member", b: "member", publisher: "publisher"} {
		args = append(args, fmt.Sprintf("--router=r%d=%s,%s", i, w.net.Router(i).I2CPAddr(), roles))
	}
	return args
}

// A movingSite has its own web server, so that visitors can see which process they reach.
type movingSite struct {
	*site
	name   string
	finish chan struct{} // closed to finish its downloads
}

// startUp starts "onelease up" with the given key file.
func (w *testNetwork) startUp(name, keys string, args ...string) *movingSite {
	w.t.Helper()
	dir := filepath.Join(w.t.TempDir(), "site")
	s := &movingSite{&site{world: w, Process: i2pd.NewProcess("onelease up "+name, dir+".log"), dir: dir}, name, make(chan struct{})}
	web := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Query().Has("who"):
			fmt.Fprint(rw, name)
		case r.URL.Query().Has("download"):
			s.serveFeed(rw, r)
		default:
			handler(rw, r)
		}
	}))
	w.t.Cleanup(web.Close)
	s.args = append([]string{"up", "--dir", dir, "--proxy", web.URL, "--hops", "1", "--tunnels", "2", "--keys", keys}, args...)
	w.t.Cleanup(func() {
		s.Kill()
		if w.t.Failed() {
			w.t.Logf("last output of %v: %q", s, s.LastWords(40))
		}
	})
	s.launch()
	return s
}

// block is the size of each write in feed.
const block = 10_000

// serveFeed writes a block every 50 ms until s.finish is closed.
func (s *movingSite) serveFeed(rw http.ResponseWriter, r *http.Request) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		if _, err := rw.Write(randomContent(block)); err != nil {
			return
		}
		rw.(http.Flusher).Flush()
		select {
		case <-s.finish:
			return
		case <-r.Context().Done():
			return
		case <-tick.C:
		}
	}
}

// download starts a download by v. The returned function finishes it, and returns the longest
// pause.
func (s *movingSite) download(ctx context.Context, v visitor) func() (time.Duration, error) {
	p, failed := newPauseMeter(2), make(chan error, 1)
	go func() {
		got, err := v.request(ctx, http.MethodGet, "?download", nil, p)
		for ; err == nil && len(got) > 0; got = got[min(block, len(got)):] {
			if !bytes.HasPrefix(got, randomContent(block)) {
				err = errors.New("received data differs from sent data")
			}
		}
		failed <- err
	}()
	select {
	case <-p.begun:
	case <-ctx.Done():
	}
	return func() (time.Duration, error) {
		close(s.finish)
		err := <-failed
		return p.longest, err
	}
}

// stockVisitors supplies unpublished sessions on a stock router, one per visitor. They are opened
// in advance, since i2pd may take 20 s for each.
type stockVisitors struct {
	t      *testing.T
	router *i2pd.Router
	site   i2p.Destination
	opened chan openedVisitor
}

type openedVisitor struct {
	visitor
	err error
}

func openVisitors(t *testing.T, r *i2pd.Router, site i2p.Destination, ahead int) *stockVisitors {
	v := &stockVisitors{t, r, site, make(chan openedVisitor)}
	ctx, cancel := context.WithCancel(context.Background())
	var opening sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		opening.Wait()
	})
	for range ahead {
		opening.Go(func() {
			for ctx.Err() == nil {
				streams, err := r.OpenStreams(ctx, i2pd.StreamOptions{Unpublished: true})
				if err == nil {
					defer streams.Close()
				}
				dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return streams.Dial(ctx, site.Base64()) }
				client := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
				select {
				case v.opened <- openedVisitor{visitor{"SAM of i2pd", client, site.Base32()}, err}:
				case <-ctx.Done():
				}
			}
		})
	}
	return v
}

// nextVisitorOf returns a new visitor that has loaded a page from s. A floodfill that has missed
// the newest LeaseSet keeps the previous one for up to 150 s, and directs new visitors to the
// previous process, which must serve them too.
func (v *stockVisitors) nextVisitorOf(ctx context.Context, s *movingSite) visitor {
	v.t.Helper()
	for {
		next := <-v.opened
		if next.err != nil {
			v.t.Fatal(next.err)
		}
		// i2pd may not find a LeaseSet that has just been published.
		if _, err := next.awaitPage(ctx); err != nil {
			v.t.Fatalf("first page for a new visitor to %v: %v", s, err)
		}
		got, err := next.request(ctx, http.MethodGet, "?who", nil, nil)
		if err != nil {
			v.t.Fatalf("second page for a new visitor to %v: %v", s, err)
		}
		if string(got) == s.name {
			return next.visitor
		}
	}
}
