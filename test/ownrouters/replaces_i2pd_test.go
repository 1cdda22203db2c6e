package ownrouters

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
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/app/upd"
	"github.com/onelease/onelease/test/i2pd"
)

// A site moves from stock routers to those of Onelease, and back to stock ones. One visitor has a
// download and pages all the time, another is idle meanwhile: neither waits. Newcomers go to where
// the site is.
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
	s := w.up("stock", file, w.stock(1, 2, 0)...)
	for _, move := range []struct {
		to      string
		routers []string
	}{{"own", own}, {"stock again", w.stock(3, 4, 5)}} {
		busy, idle := visitors.of(ctx, s), visitors.of(ctx, s)
		stop, worst := busy.browse(ctx)
		download := s.download(ctx, busy)
		began := time.Now()
		next := w.up(move.to, file, append(move.routers, "--replaces", s.dir)...)
		took := time.Since(began)
		visitors.of(ctx, next)
		pause, err := download()
		if err != nil {
			t.Errorf("to %s: the download ended with %v", move.to, err)
		}
		stop()
		page, err := worst()
		if err != nil {
			t.Errorf("to %s: a page did not come: %v", move.to, err)
		}
		again, err := idle.page(ctx)
		if err != nil {
			t.Errorf("to %s: the idle visitor gets no page: %v", move.to, err)
		}
		t.Logf("to %s: taken over after %v; longest pause of the download %v, slowest page %v, that of the idle visitor %v", move.to, took, pause, page, again)
		if longest := max(pause, page, again); longest > patience {
			t.Errorf("to %s: a visitor waited for %v", move.to, longest)
		}
		status, err := upd.Ask(ctx, daemon.ControlPath(s.dir))
		if err != nil || status.Retired == nil {
			t.Errorf("to %s: the site before says that it publishes; %v", move.to, err)
		}
		s = next
	}
}

// stock are flags for stock routers: two members and a publisher.
func (w *world) stock(a, b, publisher int) (args []string) {
	for i, roles := range map[int]string{a: "member", b: "member", publisher: "publisher"} {
		args = append(args, fmt.Sprintf("--router=r%d=%s,%s", i, w.net.Router(i).I2CPAddr(), roles))
	}
	return args
}

// A movingSite has a web server of its own, so that visitors see which process they reach.
type movingSite struct {
	*site
	name   string
	finish chan struct{} // closed when its downloads are to end
}

// up has "onelease up" serve a site with the keys in that file.
func (w *world) up(name, keys string, args ...string) *movingSite {
	w.t.Helper()
	dir := filepath.Join(w.t.TempDir(), "site")
	s := &movingSite{&site{world: w, Process: i2pd.NewProcess("onelease up "+name, dir+".log"), dir: dir}, name, make(chan struct{})}
	web := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Query().Has("who"):
			fmt.Fprint(rw, name)
		case r.URL.Query().Has("download"):
			s.feed(rw, r)
		default:
			handler(rw, r)
		}
	}))
	w.t.Cleanup(web.Close)
	s.args = append([]string{"up", "--dir", dir, "--proxy", web.URL, "--hops", "1", "--tunnels", "2", "--keys", keys}, args...)
	w.t.Cleanup(func() {
		s.Kill()
		if w.t.Failed() {
			w.t.Logf("%v said last: %q", s, s.LastWords(40))
		}
	})
	s.launch()
	return s
}

// block is what feed writes each time.
const block = 10_000

// feed writes a block every 50 ms until the download is to end.
func (s *movingSite) feed(rw http.ResponseWriter, r *http.Request) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		if _, err := rw.Write(content(block)); err != nil {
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

// download has a visitor begin one. The returned function has it end, and returns the longest pause.
func (s *movingSite) download(ctx context.Context, v visitor) func() (time.Duration, error) {
	p, failed := newPauses(2), make(chan error, 1)
	go func() {
		got, err := v.do(ctx, http.MethodGet, "?download", nil, p)
		for ; err == nil && len(got) > 0; got = got[min(block, len(got)):] {
			if !bytes.HasPrefix(got, content(block)) {
				err = errors.New("other bytes came than were sent")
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

// stockVisitors are sessions on a stock router that publish nothing, each of a visitor of its own. They
// are opened ahead, since i2pd may take 20 s for each.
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

// of returns a newcomer that has loaded a page of that process. A floodfill that has missed the newest
// LeaseSet keeps the one before for up to 150 s, and sends newcomers there: they are served too.
func (v *stockVisitors) of(ctx context.Context, s *movingSite) visitor {
	v.t.Helper()
	for {
		next := <-v.opened
		if next.err != nil {
			v.t.Fatal(next.err)
		}
		// i2pd may not find a LeaseSet that has just been published.
		if _, err := next.page(ctx); err != nil {
			v.t.Fatalf("a newcomer to %v gets no page: %v", s, err)
		}
		got, err := next.do(ctx, http.MethodGet, "?who", nil, nil)
		if err != nil {
			v.t.Fatalf("a newcomer to %v gets no second page: %v", s, err)
		}
		if string(got) == s.name {
			return next.visitor
		}
	}
}
