package oneleaserouters

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// A samSite is a site that a SAM program serves on each machine. Its page is the machine's index.
type samSite struct {
	library  string
	command  func(keys, page string) []string
	keys     string
	visitor  visitor
	programs [3]*i2pd.Process
}

func (s *samSite) start(index int, m *machine) {
	p := i2pd.NewProcess(fmt.Sprintf("%s on %v", s.library, m.up), filepath.Join(m.t.TempDir(), "log"))
	testkit.Check(m.t, p.Launch(m.ns.Command(s.command(s.keys, strconv.Itoa(index))...)))
	m.t.Cleanup(func() {
		p.Kill()
		if m.t.Failed() {
			m.t.Logf("last output of %v: %q", p, p.LastWords(20))
		}
	})
	s.programs[index] = p
}

// servedBy requests a page, and returns the index of the machine that has served it.
func (s *samSite) servedBy(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	page, err := s.visitor.request(ctx, http.MethodGet, "", nil, nil)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(page))
}

func (s *samSite) awaitPage(t *testing.T) (index int) {
	testkit.Within(t, 3*time.Minute, "the visitor gets a page from "+s.library, func() bool {
		time.Sleep(200 * time.Millisecond) // proxies report errors immediately
		var err error
		index, err = s.servedBy(t.Context())
		return err == nil
	})
	return index
}

// checkRecovery requests a page every second after a fault. One must arrive within the limit, and none
// that is requested later may fail.
func (s *samSite) checkRecovery(t *testing.T, fault string, at time.Time, limit time.Duration) {
	var (
		requests sync.WaitGroup
		mu       sync.Mutex
		served   []time.Duration
		failed   int
	)
	for ; time.Since(at) < limit+5*time.Second; time.Sleep(time.Second) {
		sent := time.Since(at)
		requests.Go(func() {
			_, err := s.servedBy(t.Context())
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				served = append(served, time.Since(at))
				return
			}
			failed++
			if sent >= limit {
				t.Errorf("%s, %s: the page requested %v later failed: %v", s.library, fault, sent, err)
			}
		})
	}
	requests.Wait()

	if len(served) == 0 || served[0] > limit {
		t.Errorf("%s, %s: pages arrived after %v, want the first within %v", s.library, fault, served, limit)
		return
	}
	t.Logf("%s, %s: first page after %.1f s, %d of %d requests failed", s.library, fault, served[0].Seconds(), failed, failed+len(served))
}

// TestSAMProgramsFailOver runs unmodified servers of two SAM libraries on three machines with the service
// sam. A browser behind i2pd loses its program, then the machine that created the cluster,
// and then the machine that serves it.
func TestSAMProgramsFailOver(t *testing.T) {
	python := i2pd.RequireTool(t, "/usr/bin/python3")
	t.Parallel()
	const port = "4483"
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 10, Floodfills: 5, Killable: []int{9}, Args: map[int][]string{9: httpProxy(port)}}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	example, script := programs.Build(t, "examples/sam-server"), testkit.Must(filepath.Abs("../samclients/python/txi2p_server.py"))
	sites := []*samSite{
		{library: "sam3", command: func(keys, page string) []string {
			return []string{example, "-keys", keys, "-page", page}
		}},
		{library: "txi2p", command: func(keys, page string) []string { return []string{python, script, "7658", keys, page} }},
	}
	var file strings.Builder
	for i, s := range sites {
		keys := testkit.Keys(t)
		s.keys = testkit.TempFile(t, "site.b64", keys.Base64(), 0o600)
		s.visitor = behindProxy(port, keys.Destination.Base32())
		fmt.Fprintf(&file, "[[site]]\nname = %q\nkeys = %q\n", s.library, s.keys)
		fmt.Fprintf(&file, "service = [{ builtin = \"sam\", settings = { listen = \"127.0.0.1:%d\" } }]\n", 7656+2*i)
	}
	machines := w.startSAMCluster(testkit.TempFile(t, "up.toml", file.String(), 0o644))
	startPrograms := func(index int) {
		machines[index].awaitStatus("sam3/service sam: no SAM session", "txi2p/service sam: no SAM session")
		for _, s := range sites {
			s.start(index, machines[index])
		}
	}
	awaitReady := func() {
		for _, m := range machines {
			m.awaitStatus("up is ready", "1 more failure")
		}
	}
	for index := range machines {
		startPrograms(index)
	}
	awaitReady()

	victims := []int{0}
	for _, s := range sites {
		index := s.awaitPage(t)
		if !slices.Contains(victims, index) {
			victims = append(victims, index)
		}
		s.programs[index].Kill()
		s.checkRecovery(t, "the program was killed", time.Now(), 5*time.Second)
		s.start(index, machines[index])
	}

	for n, index := range victims {
		if n > 0 {
			machines[victims[n-1]].powerOn()
			startPrograms(victims[n-1])
		}
		awaitReady()
		var servers []int
		for _, s := range sites {
			servers = append(servers, s.awaitPage(t))
		}

		cutAt := time.Now()
		machines[index].powerOff()
		var checks sync.WaitGroup
		for i, s := range sites {
			s.programs[index].Kill()
			fault := fmt.Sprintf("machine %d lost power while %d served", index, servers[i])
			checks.Go(func() { s.checkRecovery(t, fault, cutAt, 15*time.Second) })
		}
		checks.Wait()
	}
}

// startSAMCluster starts three machines with one configuration file. As in TestMachinesLosePower, the
// visitor builds no tunnels through their edges.
func (w *testNetwork) startSAMCluster(config string) (machines []*machine) {
	t, visitor := w.t, w.net.Router(9).Addr().Addr()
	i2pd.Namespace(0).Shell(t, "nft add table ip sam; nft add chain ip sam edges '{ type filter hook output priority 0; }'")
	for number := 41; number <= 43; number++ {
		m := w.newMachine(number, "--config", config)
		i2pd.Namespace(0).Shell(t, "nft add rule ip sam edges ip saddr %v ip daddr %v reject", visitor, m.edge.Addr().Addr())
		machines = append(machines, m)
	}

	first := machines[0]
	first.powerOn("--cluster", first.address)
	first.awaitStatus("no SAM session has the site's keys", "1 of 1 up")
	token := testkit.Must(first.ns.Command(w.program, "cluster", "invite", "--dir", first.dir, "--role", "node", "--uses", "2").Output())
	tokenFile := testkit.TempFile(t, "token", string(token), 0o600)
	for _, m := range machines[1:] {
		m.powerOn("--cluster", m.address, "--join", tokenFile)
	}
	return machines
}
