package stock

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/doctor"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/javai2p"
)

// TestRouters has a browser behind Java I2P visit two sites of "onelease up": one on the oldest
// and the newest i2pd that Debian has, and one on Java I2P. Each serves a page, 20 MB and a thousand
// small requests. Meanwhile doctor judges the Java routers. TestSoakRouters is the long form, with
// losses.
func TestRouters(t *testing.T) {
	i2pd.Require(t)
	t.Parallel() // with others that mostly wait
	const oldest, newest, publisher = 6, 7, 8
	routers := i2pd.Start(t, i2pd.Config{
		Version: i2pd.Newest, Routers: 9, Floodfills: floodfills, Versions: map[int]string{oldest: i2pd.Oldest},
	})
	java := javai2p.Start(t, routers, javai2p.Config{Routers: 2})
	p, web := buildProgram(t), startWeb(t)
	publishes := router{"p", routers.Router(publisher), "publisher"}
	sites := []*site{
		p.putUp("i2pd", "http://"+web.addr, router{"a", routers.Router(oldest), "member"}, router{"b", routers.Router(newest), "member"}, publishes),
		p.putUp("Java I2P", "http://"+web.addr, router{"a", java[0], "member"}, publishes),
	}
	visitor := java[1].OpenVisitor(t, javai2p.VisitorOptions{})
	var visiting sync.WaitGroup
	for _, s := range sites {
		s.awaitPublished(routers) // Java I2P does not look again for two minutes after a failed lookup
		visiting.Go(func() { web.visit(t, visitor.HTTPClient(), s) })
	}
	judged := []router{{"a", java[0], "member"}, {"b", java[1], "publisher"}}
	for range 2 {
		visiting.Go(func() {
			for range 2 { // as long as visits take
				t.Logf("doctor took %.1f and %.1f s", judgeJava(p, judged, nil).Seconds(), judgeJava(p, judged, sites[0]).Seconds())
			}
		})
	}
	visiting.Wait()
	for _, s := range sites {
		s.up.end() // while the visitor is there to say that its streams have ended
	}
}

// A stock router is one that serves Destinations by I2CP, whatever its make.
type stock interface {
	fmt.Stringer
	I2CPAddr() string
	Version() string
	Kill()
}

// A router is what --router names.
type router struct {
	name string
	stock
	role string
}

func (r router) flag() string { return fmt.Sprintf("--router=%s=%s,%s", r.name, r.I2CPAddr(), r.role) }

func flags(routers []router) (all []string) {
	for _, r := range routers {
		all = append(all, r.flag())
	}
	return all
}

// A site is what "onelease up" serves.
type site struct {
	program *program
	name    string
	dir     string
	keys    *i2p.Keys
	keyFile string
	args    []string
	up      *service
}

// putUp starts "onelease up" before what it serves.
func (p *program) putUp(name, target string, routers ...router) *site {
	p.t.Helper()
	s := &site{program: p, name: name, dir: filepath.Join(p.t.TempDir(), "site"), keys: testkit.Keys(p.t), keyFile: filepath.Join(p.t.TempDir(), "site.dat")}
	if err := i2p.WriteKeyFile(s.keyFile, s.keys, i2p.KeyBinary); err != nil {
		p.t.Fatal(err)
	}
	s.args = append([]string{"up", "--dir=" + s.dir, "--keys=" + s.keyFile, "--proxy=" + target, "--hops=1", "--drain-limit=5s"}, flags(routers)...)
	s.up = p.start(s.args...)
	return s
}

// awaitPublished returns when a floodfill of the network has the site's LeaseSet.
func (s *site) awaitPublished(net *i2pd.Network) {
	t := s.program.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := net.AwaitLeaseSet(ctx, s.keys.Destination.Hash()); err != nil {
		t.Fatalf("%s: %v", s.name, err)
	}
}

// A web is a server behind sites, with a page, 20 MB, and as many small answers as there are numbers.
type web struct {
	addr  string
	large []byte
}

const (
	webPage       = "<title>a site on many routers</title>"
	largeSize     = 20 << 20
	smallRequests = 1000
	smallAtOnce   = 10
)

func startWeb(t *testing.T) *web {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &web{ln.Addr().String(), make([]byte, largeSize)}
	rand.NewChaCha8([32]byte{}).Read(w.large)
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(to http.ResponseWriter, _ *http.Request) { io.WriteString(to, webPage) })
	mux.HandleFunc("/large", func(to http.ResponseWriter, _ *http.Request) { to.Write(w.large) })
	mux.HandleFunc("/small/{n}", func(to http.ResponseWriter, r *http.Request) { io.WriteString(to, r.PathValue("n")) })
	server := &http.Server{Handler: mux}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	return w
}

// visit gets all that the site has, byte by byte.
func (w *web) visit(t *testing.T, client *http.Client, s *site) {
	began := time.Now()
	get := func(limit time.Duration, path string, want []byte) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return fetch(ctx, client, "http://"+s.keys.Destination.Base32()+path, want)
	}
	if err := samclient.Until(t.Context(), 2*time.Minute, func() error { return get(20*time.Second, "/", []byte(webPage)) }); err != nil {
		t.Errorf("%s: a page: %v", s.name, err)
		return
	}
	page := time.Since(began)
	began = time.Now()
	if err := get(4*time.Minute, "/large", w.large); err != nil {
		t.Errorf("%s: 20 MB: %v", s.name, err)
	}
	large := time.Since(began)
	began = time.Now()
	var asking sync.WaitGroup
	for first := range smallAtOnce {
		asking.Go(func() {
			for n := first; n < smallRequests; n += smallAtOnce {
				if err := get(time.Minute, fmt.Sprint("/small/", n), []byte(strconv.Itoa(n))); err != nil {
					t.Errorf("%s: small request %d: %v", s.name, n, err)
					return
				}
			}
		})
	}
	asking.Wait()
	t.Logf("%s: the first page after %.1f s, 20 MB in %.1f s, %d small requests in %.1f s",
		s.name, page.Seconds(), large.Seconds(), smallRequests, time.Since(began).Seconds())
}

func fetch(ctx context.Context, client *http.Client, url string, want []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	answer, err := client.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	got, err := io.ReadAll(answer.Body)
	if err == nil && !bytes.Equal(got, want) {
		err = errors.New("other bytes")
	}
	if err != nil {
		return fmt.Errorf("%s, %d bytes of %d: %w", answer.Status, len(got), len(want), err)
	}
	return nil
}

// judgeJava has doctor look at routers of Java I2P, and wants it to be right in all that it says:
// they build tunnels, read the option not to publish as it is meant, hand what their clients send
// each other over themselves where they publish, and find the key elsewhere if another site has
// it, which nil is not.
func judgeJava(p *program, routers []router, elsewhere *site) (took time.Duration) {
	p.t.Helper()
	keys := filepath.Join(p.t.TempDir(), "new.dat")
	if elsewhere != nil {
		keys = elsewhere.keyFile
	} else if err := i2p.WriteKeyFile(keys, testkit.Keys(p.t), i2p.KeyBinary); err != nil {
		p.t.Error(err)
	}
	r := p.run(append([]string{"doctor", "--json", "--stopped", "--keys=" + keys}, flags(routers)...)...)
	var report doctor.Report
	if err := json.Unmarshal([]byte(r.out), &report); err != nil {
		p.t.Errorf("doctor: %v, exit code %d: %s", err, r.code, r.said)
		return r.took
	}
	for _, router := range routers {
		want := map[string]doctor.State{"tunnels": doctor.OK, "publish-option": doctor.OK, "duplicate": doctor.OK}
		if elsewhere != nil {
			want["duplicate"] = doctor.Fail
		}
		if router.role == "publisher" {
			want["loopback"] = doctor.Warn
		}
		for check, state := range want {
			if !slices.ContainsFunc(report.Results, func(r doctor.Result) bool { return r.Check == check && r.On == router.name && r.State == state }) {
				p.t.Errorf("doctor does not say %s of %s on %s, another has the key: %v: %s", state, check, router.name, elsewhere != nil, r.out)
			}
		}
	}
	return r.took
}
