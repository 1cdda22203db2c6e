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
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
)

// TestRouters makes a browser behind Java I2P visit two "onelease up" sites: one on the oldest and
// the newest i2pd in Debian, and one on Java I2P. Each serves a page, 20 MB and a thousand small
// requests. Then doctor checks the Java routers. TestSoakRouters is the long form, which adds
// router losses.
func TestRouters(t *testing.T) {
	i2pd.Require(t)
	t.Parallel() // this test mostly waits
	const oldest, newest, publisher = 6, 7, 8
	routers := i2pd.Start(t, i2pd.Config{
		Version: i2pd.Newest, Routers: 9, Floodfills: floodfills, Versions: map[int]string{oldest: i2pd.Oldest},
	})
	java := javai2p.Start(t, routers, javai2p.Config{Routers: 2})
	p, web := buildProgram(t), startWeb(t)
	prioritize(t, routers.Router(oldest).Pid(), routers.Router(newest).Pid(), java[0].Pid(), java[1].Pid())
	publishing := router{"p", routers.Router(publisher), "publisher"}
	sites := []*site{
		p.startSite("i2pd", "http://"+web.addr, router{"a", routers.Router(oldest), "member"}, router{"b", routers.Router(newest), "member"}, publishing),
		p.startSite("Java I2P", "http://"+web.addr, router{"a", java[0], "member"}, publishing),
	}
	visitor := java[1].OpenVisitor(t, javai2p.VisitorOptions{})
	var visiting sync.WaitGroup
	for _, s := range sites {
		s.awaitPublished(routers) // Java I2P does not retry for two minutes after a failed lookup
		visiting.Go(func() { web.visit(t, visitor.HTTPClient(), s) })
	}
	visiting.Wait()
	// Doctor's sessions are short. If a tunnel build completes after its session has closed, Java I2P
	// 2.7.0 throws an exception in its NTCP2 reader, and that connection loses the visits' messages.
	checked := []router{{"a", java[0], "member"}, {"b", java[1], "publisher"}}
	t.Logf("doctor took %.1f and %.1f s", checkJavaDoctor(p, checked, nil).Seconds(), checkJavaDoctor(p, checked, sites[0]).Seconds())
	for _, s := range sites {
		s.up.stop() // while the visitor can still confirm that its streams have closed
	}
}

// prioritize raises the scheduling priority of all threads of the given routers. Other tests run
// concurrently and can starve a router for two seconds, for example during a Java garbage
// collection. The frontend then closes its session, which locks out a Java browser for minutes.
func prioritize(t *testing.T, pids ...int) {
	t.Helper()
	for _, pid := range pids {
		for _, thread := range testkit.Must(os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))) {
			err := syscall.Setpriority(syscall.PRIO_PROCESS, testkit.Must(strconv.Atoi(thread.Name())), -10)
			if err != nil && err != syscall.ESRCH { // a container may lack CAP_SYS_NICE
				t.Logf("cannot raise the priority of router process %d: %v", pid, err)
				break
			}
		}
	}
}

// A stockRouter is a router of any implementation that serves Destinations over I2CP.
type stockRouter interface {
	fmt.Stringer
	I2CPAddr() string
	Version() string
	Kill()
}

// A router is the value of a --router flag.
type router struct {
	name string
	stockRouter
	role string
}

func (r router) flag() string { return fmt.Sprintf("--router=%s=%s,%s", r.name, r.I2CPAddr(), r.role) }

func routerFlagsOf(routers []router) (all []string) {
	for _, r := range routers {
		all = append(all, r.flag())
	}
	return all
}

// A site is a site served by "onelease up".
type site struct {
	program *program
	name    string
	dir     string
	keys    *i2p.Keys
	keyFile string
	args    []string
	up      *service
}

// startSite starts "onelease up" as a proxy for target.
func (p *program) startSite(name, target string, routers ...router) *site {
	p.t.Helper()
	s := &site{program: p, name: name, dir: filepath.Join(p.t.TempDir(), "site"), keys: testkit.Keys(p.t), keyFile: filepath.Join(p.t.TempDir(), "site.dat")}
	if err := i2p.WriteKeyFile(s.keyFile, s.keys, i2p.KeyBinary); err != nil {
		p.t.Fatal(err)
	}
	s.args = append([]string{"up", "--dir=" + s.dir, "--keys=" + s.keyFile, "--proxy=" + target, "--hops=1", "--drain-limit=5s"}, routerFlagsOf(routers)...)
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

// A webServer is the web server behind the sites. It serves a page, a 20 MB file, and a small
// response for any number.
type webServer struct {
	addr  string
	large []byte
}

const (
	webPage          = "<title>a site on many routers</title>"
	largeSize        = 20 << 20
	smallRequests    = 1000
	smallConcurrency = 10
)

func startWeb(t *testing.T) *webServer {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &webServer{ln.Addr().String(), make([]byte, largeSize)}
	rand.NewChaCha8([32]byte{}).Read(w.large)
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(rw http.ResponseWriter, _ *http.Request) { io.WriteString(rw, webPage) })
	mux.HandleFunc("/large", func(rw http.ResponseWriter, _ *http.Request) { rw.Write(w.large) })
	mux.HandleFunc("/small/{n}", func(rw http.ResponseWriter, r *http.Request) { io.WriteString(rw, r.PathValue("n")) })
	server := &http.Server{Handler: mux}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	return w
}

// visit fetches everything that the site serves, and verifies the content.
func (w *webServer) visit(t *testing.T, client *http.Client, s *site) {
	began := time.Now()
	get := func(limit time.Duration, path string, want []byte) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return fetch(ctx, client, "http://"+s.keys.Destination.Base32()+path, want)
	}
	if err := samclient.Until(t.Context(), 2*time.Minute, func() error { return get(20*time.Second, "/", []byte(webPage)) }); err != nil {
		t.Errorf("%s: first page: %v", s.name, err)
		return
	}
	page := time.Since(began)
	began = time.Now()
	if err := fetchUnlessStalled(t.Context(), client, "http://"+s.keys.Destination.Base32()+"/large", w.large); err != nil {
		t.Errorf("%s: 20 MB: %v", s.name, err)
	}
	large := time.Since(began)
	began = time.Now()
	var requests sync.WaitGroup
	for first := range smallConcurrency {
		requests.Go(func() {
			for n := first; n < smallRequests; n += smallConcurrency {
				if err := get(time.Minute, fmt.Sprint("/small/", n), []byte(strconv.Itoa(n))); err != nil {
					t.Errorf("%s: small request %d: %v", s.name, n, err)
					return
				}
			}
		})
	}
	requests.Wait()
	t.Logf("%s: the first page after %.1f s, 20 MB in %.1f s, %d small requests in %.1f s",
		s.name, page.Seconds(), large.Seconds(), smallRequests, time.Since(began).Seconds())
}

// stallTimeout is how long a download may receive nothing. Its speed depends on the machine's load.
const stallTimeout = time.Minute

// fetchUnlessStalled is like fetch, but gives up only after stallTimeout without data.
func fetchUnlessStalled(ctx context.Context, client *http.Client, url string, want []byte) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(stallTimeout, func() { cancel(fmt.Errorf("no data for %v", stallTimeout)) })
	defer stalled.Stop()
	return fetchAndWatch(ctx, client, url, want, timerResetter{stalled})
}

// A timerResetter postpones its timer by stallTimeout with each write.
type timerResetter struct{ *time.Timer }

func (r timerResetter) Write(b []byte) (int, error) {
	r.Reset(stallTimeout)
	return len(b), nil
}

func fetch(ctx context.Context, client *http.Client, url string, want []byte) error {
	return fetchAndWatch(ctx, client, url, want, io.Discard)
}

// fetchAndWatch fetches url, copies the body to watcher as it arrives, and compares it with want.
func fetchAndWatch(ctx context.Context, client *http.Client, url string, want []byte, watcher io.Writer) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	got, err := io.ReadAll(io.TeeReader(response.Body, watcher))
	if err == nil && !bytes.Equal(got, want) {
		err = errors.New("unexpected content")
	}
	if err != nil {
		return fmt.Errorf("%s, %d bytes of %d: %w", response.Status, len(got), len(want), err)
	}
	return nil
}

// checkJavaDoctor runs doctor on Java I2P routers, and checks its findings: the routers build
// tunnels, interpret i2cp.dontPublishLeaseSet as specified, and, as publishers, deliver messages
// between their own clients locally. If elsewhere is not nil, doctor uses that site's key and must
// report it as a duplicate.
func checkJavaDoctor(p *program, routers []router, elsewhere *site) (took time.Duration) {
	p.t.Helper()
	keys := filepath.Join(p.t.TempDir(), "new.dat")
	if elsewhere != nil {
		keys = elsewhere.keyFile
	} else if err := i2p.WriteKeyFile(keys, testkit.Keys(p.t), i2p.KeyBinary); err != nil {
		p.t.Error(err)
	}
	r := p.run(append([]string{"doctor", "--json", "--stopped", "--keys=" + keys}, routerFlagsOf(routers)...)...)
	var report doctor.Report
	if err := json.Unmarshal([]byte(r.out), &report); err != nil {
		p.t.Errorf("doctor: %v, exit code %d: %s", err, r.code, r.stderr)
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
				p.t.Errorf("doctor has no result %s for check %s on %s (key in use elsewhere: %v); output: %s", state, check, router.name, elsewhere != nil, r.out)
			}
		}
	}
	return r.took
}
