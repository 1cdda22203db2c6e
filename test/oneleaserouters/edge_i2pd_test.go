package oneleaserouters

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestBehindEdges serves a browser from three routers, each behind an unmodified i2pd. One of those
// uses post-quantum NTCP2, as i2pd does by default since 2.60. The test kills,
// suspends and disconnects an edge, each time during a download. It then examines the network's
// logs and the routers' captured packets, to check that the routers contacted only their edges and
// that their identities stayed secret.
func TestBehindEdges(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const port = "4455"
	// The visitor's router carries no transit tunnels, and the floodfills log each lookup.
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 10, Floodfills: 5, Killable: []int{9}, Args: map[int][]string{9: httpProxy(port)}}
	for i := range cfg.Floodfills {
		cfg.Args[i] = []string{"--loglevel=debug"}
	}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	edges := []*edge{w.newEdge("a", i2pd.Newest), w.newEdge("b", oldestEdge), w.newEdge("c", i2pd.Newest, "--ntcp2.version=4")}
	testkit.Within(t, time.Minute, "edge c offers post-quantum NTCP2", edges[2].offersPostQuantum)
	i2pd.Namespace(0).Shell(t, "nft add table ip visitor; nft add chain ip visitor edges '{ type filter hook input priority 0; }'")
	web := httptest.NewServer(handler)
	t.Cleanup(web.Close)
	s := &site{world: w, Process: i2pd.NewProcess("onelease up", filepath.Join(t.TempDir(), "log")), dir: filepath.Join(t.TempDir(), "site")}
	s.args = []string{"up", "--dir", s.dir, "--proxy", web.URL, "--drain-limit", "1s"}
	for _, e := range edges {
		// Keep the visitor's router from connecting to the edge. In such a small network, the
		// visitor would otherwise often lose its own tunnels when an edge fails.
		i2pd.Namespace(0).Shell(t, "nft add rule ip visitor edges ip saddr %v ip daddr %v reject", w.net.Router(9).Addr().Addr(), e.Addr().Addr())
		e.router.awaitReady()
		s.args = append(s.args, "--router", e.name+"="+filepath.Join(e.router.dir, "router.access"))
	}
	t.Cleanup(func() {
		if s.Kill(); t.Failed() {
			t.Logf("last output of %v:\n%s", s, strings.Join(s.LastWords(40), "\n"))
		}
	})
	s.launch()
	v := behindProxy(port, testkit.Must(i2p.ReadKeyFile(filepath.Join(s.dir, onelease.KeysFile))).Destination.Base32())
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Minute)
	defer cancel()
	testkit.Must(v.awaitPage(ctx))

	for _, e := range edges {
		testkit.Within(t, 2*time.Minute, "i2pd saves the router's RouterInfo", func() bool { return len(e.identities()) > 0 })
	}
	for _, fault := range []struct {
		name          string
		fail, recover func(*edge)
	}{
		{"killed", func(e *edge) { e.Kill() }, func(e *edge) { testkit.Check(t, e.Start()) }},
		{"hung", func(e *edge) { testkit.Check(t, e.Stop()) }, func(e *edge) { testkit.Check(t, e.Continue()) }},
		{"cut off", (*edge).cut, (*edge).reconnect},
	} {
		for _, e := range edges {
			e.router.awaitReady()
			e.checkNoPorts()
		}
		// The last fault may have left a dead route, and i2pd drops a stream whose first packets are lost.
		testkit.Must(v.awaitPage(ctx))

		var busiest *edge
		pause, err := v.slowDownload(ctx, func() {
			busiest = busiestOf(edges)
			fault.fail(busiest)
		})
		if t.Logf("edge %s: the download paused for %v", fault.name, pause); err != nil {
			t.Fatalf("edge %s: download failed: %v", fault.name, err)
		}
		testkit.Within(t, time.Minute, "the router reports its edge's failure", func() bool { return !busiest.router.ready() })
		fault.recover(busiest)
		t.Logf("edge %s: back in service after %v", fault.name, testkit.Within(t, 2*time.Minute, "the router is ready", busiest.router.ready))
	}

	// After the router crashes, packets for it keep arriving at its edge. The edge must not look up
	// the router in the netDB.
	// Only the kill causes a new identity. i2pd saves RouterInfos once a minute.
	time.Sleep(65 * time.Second)
	testkit.Within(t, 2*time.Minute, "i2pd saves the identity of the session after the kill", func() bool {
		return len(edges[0].identities())+len(edges[1].identities())+len(edges[2].identities()) >= 4
	})
	testkit.Must(v.awaitPage(ctx))
	for _, e := range edges {
		testkit.Check(t, syscall.Kill(e.router.Pid(), syscall.SIGKILL))
	}
	visitCtx, stop := context.WithTimeout(ctx, 75*time.Second) // i2pd expires RouterInfos once a minute
	defer stop()
	for visitCtx.Err() == nil {
		attemptCtx, cancel := context.WithTimeout(visitCtx, 3*time.Second)
		_, _ = v.awaitPage(attemptCtx) // the site is down
		cancel()
	}

	for _, e := range edges {
		e.checkPackets()
		e.checkBuilds()
		identities := e.identities()
		searchPaths := []string{s.dir, e.router.dir, e.router.dir + ".log"}
		for _, r := range w.net.Routers() {
			searchPaths = append(searchPaths, r.Dir())
		}
		for _, other := range edges {
			if other != e {
				searchPaths = append(searchPaths, other.Dir())
			}
		}
		if len(filesContaining(identities, e.Dir())) == 0 {
			t.Errorf("the search does not find the identities at edge %s, which has them", e.name)
		}
		if found := filesContaining(identities, searchPaths...); len(found) > 0 {
			t.Errorf("an identity behind edge %s appears in %q, want it only at that edge", e.name, found)
		}
	}
}

// busiestOf returns the edge that carries the most traffic at the moment.
func busiestOf(edges []*edge) *edge {
	before := map[*edge]int64{}
	for _, e := range edges {
		before[e] = e.sent.Load()
	}
	time.Sleep(300 * time.Millisecond)
	return slices.MaxFunc(edges, func(a, b *edge) int { return int(a.sent.Load() - before[a] - b.sent.Load() + before[b]) })
}

// slowDownload downloads for about ten seconds, calls atMidpoint halfway through, and returns the
// longest pause.
func (v *visitor) slowDownload(ctx context.Context, atMidpoint func()) (time.Duration, error) {
	const size = 200 * slowPiece
	p := newPauseMeter(size)
	defer callAtMidpoint(p, atMidpoint)()
	got, err := v.request(ctx, "GET", "?slow&size="+strconv.Itoa(size), nil, p)
	if err == nil && !bytes.Equal(got, randomContent(size)) {
		err = fmt.Errorf("the %d bytes received differ from those sent", len(got))
	}
	return p.longest, err
}

// filesContaining returns the files below paths whose name or content contains one of the hashes,
// either raw or in base64.
func filesContaining(hashes []i2p.Hash, paths ...string) (found []string) {
	for _, path := range paths {
		_ = filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return nil // routers delete files concurrently
			}
			content, _ := os.ReadFile(name)
			content = append(content, name...)
			for _, hash := range hashes {
				if bytes.Contains(content, hash[:]) || bytes.Contains(content, []byte(i2p.Base64.EncodeToString(hash[:]))) {
					found = append(found, name)
				}
			}
			return nil
		})
	}
	return found
}

// TestOldEdgeIsRefused checks that the router refuses an i2pd that is too old to keep the router's
// identity secret, using that i2pd's real RouterInfo.
func TestOldEdgeIsRefused(t *testing.T) {
	old := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Oldest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t)})
	testkit.Must(old.MakeIdentity(t.Context()))
	out, err := i2pd.Namespace(0).Command(programs.Build(t, "cmd/onelease"), "router", "--dir", t.TempDir(), "--edge", old.Dir()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "older than i2pd 2.54") {
		t.Errorf("onelease router = %v, %q; want a refusal that names the version", err, out)
	}
}
