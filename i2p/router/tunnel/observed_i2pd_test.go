package tunnel_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/i2pd"
)

// TestSeenByOthers checks that an Onelease router looks the same as the i2pd that it imitates to neighbours
// and floodfills, even across a restart. ../DESIGN.md lists the remaining differences.
func TestSeenByOthers(t *testing.T) {
	binary := i2pd.BinaryOf(t, "2.59")
	ours, stock := startWitnesses(t), startWitnesses(t)
	stock.skipGarlic = true
	var wg sync.WaitGroup
	wg.Go(func() { ours.observe(t, startOurs(t, ours)) })
	wg.Go(func() { stock.observe(t, startStock(t, binary, stock)) })
	wg.Wait()
	if t.Failed() {
		return
	}
	a, b := ours.summary(), stock.summary()
	for _, what := range slices.Sorted(maps.Keys(b)) {
		t.Logf("%-30s %-50s i2pd: %s", what, a[what], b[what])
		if a[what] != b[what] {
			t.Errorf("%s = %s, want i2pd's %s", what, a[what], b[what])
		}
	}
}

// startOurs returns a function that starts the Onelease router, always with the same files, and
// returns a function that stops it.
func startOurs(t *testing.T, v *observer) func() (stop func()) {
	cfg := router.Config{
		Dir: t.TempDir(), Addresses: []netip.AddrPort{netip.AddrPortFrom(i2pd.NewAddr(t), 20000)},
		Network: &router.Network{ID: 99, Infos: v.infos}, Bandwidth: 1 << 20, Log: slog.New(slog.DiscardHandler),
	}
	return func() func() {
		r, err := router.Start(t.Context(), cfg)
		if err != nil {
			t.Error(err)
			return func() {}
		}
		r.NewPool(tunnel.PoolConfig{Inbound: 3, Outbound: 3})
		return func() { _ = r.Close() }
	}
}

// stockConf is i2pd's default configuration, plus what an isolated network needs. The proxy creates
// a Destination.
const stockConf = `
netid = 99
host = %[1]s
address4 = %[1]s
port = 20000
ipv6 = false
nat = false
reservedrange = false
bandwidth = %[2]d
[http]
enabled = false
[httpproxy]
address = %[1]s
[socksproxy]
enabled = false
[sam]
enabled = false
[reseed]
threshold = 0
urls =
yggurls =
[nettime]
enabled = false
[addressbook]
enabled = false
`

func startStock(t *testing.T, binary string, v *observer) func() (stop func()) {
	dir := stockDir(t, v, 1024)
	process := i2pd.NewProcess("i2pd", filepath.Join(dir, "i2pd.out"))
	t.Cleanup(process.Kill)
	t.Cleanup(func() { process.ReportCrashes(t) })
	return func() func() {
		if err := process.Launch(stockCommand(binary, dir)); err != nil {
			t.Error(err)
		}
		return process.Kill
	}
}

func stockCommand(binary, dir string) *exec.Cmd {
	return exec.Command(binary, "--datadir="+dir, "--conf="+filepath.Join(dir, "i2pd.conf"))
}

// stockDir creates the directory of an i2pd that knows the routers of v.
func stockDir(t *testing.T, v *observer, bandwidth int) string {
	dir := t.TempDir()
	files := map[string][]byte{"i2pd.conf": fmt.Appendf(nil, stockConf, i2pd.NewAddr(t), bandwidth)}
	for i, ri := range v.infos {
		files[fmt.Sprint("netDb/rA/routerInfo-", i, ".dat")] = ri.Bytes()
	}
	for name, b := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, b, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// An observer records what the routers that surround an observed router see of it. The observed
// router knows no others.
type observer struct {
	infos     []*i2p.RouterInfo // RouterInfos of the surrounding routers
	witnesses []*witness        // the surrounding routers
	isWitness map[i2p.Hash]bool
	changed   chan struct{}
	data      chan int // sizes of Data messages that come out of tunnels, for the benchmark
	// skipGarlic skips waiting for build requests in garlic, because i2pd may take half a minute to
	// send one.
	skipGarlic bool

	mu   sync.Mutex
	runs []*run
}

// A run holds the observations from one start of the router until it stops.
type run struct {
	info      *i2p.RouterInfo // the first RouterInfo that it published
	infoAge   time.Duration   // the age of info when it was published
	overhead  int             // overhead of the message that carried info
	lifetimes map[i2np.Type]time.Duration
	sizes     map[i2np.Type]map[int]bool
	requests  map[int]bool // sizes of the garlic messages with build requests that arrived through tunnels
}

// complete reports whether the run has all the required observations.
func (r *run) complete() bool {
	return r.info != nil && r.lifetimes[i2np.TypeShortBuild] > 0 && r.lifetimes[i2np.TypeTunnelData] > 0
}

// observe observes two runs of a router.
func (v *observer) observe(t *testing.T, start func() (stop func())) {
	for range 2 {
		r := &run{lifetimes: map[i2np.Type]time.Duration{}, sizes: map[i2np.Type]map[int]bool{}, requests: map[int]bool{}}
		v.mu.Lock()
		v.runs = append(v.runs, r)
		v.mu.Unlock()
		stop := start()
		timeout := time.After(time.Minute)
		for seen := false; !seen && !t.Failed(); {
			select {
			case <-v.changed:
				v.mu.Lock()
				seen = r.complete() && (v.skipGarlic || len(r.requests) > 0)
				v.mu.Unlock()
			case <-timeout:
				v.mu.Lock()
				t.Errorf("observations are incomplete after a minute: %+v", r)
				v.mu.Unlock()
			}
		}
		stop()
	}
}

func (v *observer) note(m i2np.Message) {
	v.mu.Lock()
	defer v.mu.Unlock()
	r := v.runs[len(v.runs)-1]
	r.lifetimes[m.Type] = max(r.lifetimes[m.Type], time.Until(m.Expires))
	if r.sizes[m.Type] == nil {
		r.sizes[m.Type] = map[int]bool{}
	}
	r.sizes[m.Type][len(m.Body)] = true
	if s, err := i2np.ParseDatabaseStore(m.Body); err == nil && m.Type == i2np.TypeDatabaseStore && s.Token != 0 && r.info == nil {
		if ri, err := s.RouterInfo(); err == nil {
			r.info, r.infoAge, r.overhead = ri, time.Since(ri.Published), len(m.Body)-len(ri.Bytes())
		}
	}
	v.notify()
}

// noteRequest records a garlic message that a gateway received through the router's tunnels.
func (v *observer) noteRequest(m i2np.Message) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.runs[len(v.runs)-1].requests[len(m.Body)] = true
	v.notify()
}

func (v *observer) notify() {
	select {
	case v.changed <- struct{}{}:
	default:
	}
}

// summary returns the properties that a stock router and an Onelease router should have in common.
func (v *observer) summary() map[string]string {
	v.mu.Lock()
	defer v.mu.Unlock()
	properties := map[string]string{}
	for i, r := range v.runs {
		set := func(what string, value any) { properties[fmt.Sprintf("run %d: %s", i+1, what)] = fmt.Sprint(value) }
		options := maps.Clone(r.info.Options)
		options["caps"] = strings.TrimSuffix(options["caps"], "R") // i2pd adds R once others have tested its port
		set("options", options)
		for _, a := range r.info.Addresses {
			if a.Style == ntcp2.Style {
				set("address", fmt.Sprint("cost ", a.Cost, " ", slices.Sorted(maps.Keys(a.Options))))
			}
		}
		set("age of the RouterInfo at publication", r.infoAge.Round(5*time.Second))
		set("overhead of a RouterInfo store", r.overhead)
		for _, kind := range []i2np.Type{i2np.TypeDatabaseStore, i2np.TypeTunnelData, i2np.TypeShortBuild} {
			// Round coarsely, since a busy machine takes a second or two to forward a message.
			set(fmt.Sprintf("lifetime of type %d", kind), r.lifetimes[kind].Round(4*time.Second))
		}
		set("sizes of build requests", slices.Sorted(maps.Keys(r.sizes[i2np.TypeShortBuild])))
		padded := true
		for size := range r.requests {
			padded = padded && size >= 948 && size <= 952
		}
		set("garlic with build requests is padded", padded)
		first := v.runs[0].info
		set("same identity and addresses", first.Hash() == r.info.Hash() && fmt.Sprint(first.Addresses) == fmt.Sprint(r.info.Addresses))
	}
	return properties
}

// A witness is one of the routers that surround the observed one. It acts as neighbour, hop and
// floodfill.
type witness struct {
	view      *observer
	keys      *i2p.RouterKeys
	db        *netdb.Database
	transport *ntcp2.Transport
	tunnels   *tunnel.Tunnels
	floodfill *netdb.Floodfill
}

// startWitnesses starts the routers that will surround an observed router.
func startWitnesses(t *testing.T) *observer {
	const size = 8
	v := &observer{isWitness: map[i2p.Hash]bool{}, changed: make(chan struct{}, 1), data: make(chan int, 1000)}
	witnesses, configs := make([]*witness, size), make([]ntcp2.Config, size)
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range witnesses {
		keys, err := i2p.GenerateRouterKeys()
		check(err)
		transportKeys, err := ntcp2.GenerateKeys()
		check(err)
		at := netip.AddrPortFrom(i2pd.NewAddr(t), 20000)
		info, err := i2p.SignRouterInfo(i2p.RouterInfo{
			Published: time.Now(), Addresses: []i2p.RouterAddress{transportKeys.Address(at)},
			Options: i2p.Mapping{"caps": "XfR", "netId": "99", "router.version": "0.9.68"},
		}, keys)
		check(err)
		v.infos, v.isWitness[info.Hash()] = append(v.infos, info), true
		witnesses[i] = &witness{view: v, keys: keys}
		configs[i] = ntcp2.Config{Network: 99, Private: true, Router: info.Hash(), Keys: transportKeys, Info: func() *i2p.RouterInfo { return info }, Listen: []netip.AddrPort{at}}
	}
	for i, w := range witnesses {
		quiet := slog.New(slog.DiscardHandler)
		w.db = netdb.New(netdb.Config{Network: 99, Self: w.Hash()})
		for _, ri := range v.infos {
			_ = w.db.Add(ri) // fails for the witness's own RouterInfo
		}
		w.floodfill = netdb.NewFloodfill(w.db, func(to i2p.Hash, number uint32, m i2np.Message) {
			if number != 0 {
				m = tunnel.GatewayMessage(number, m)
			}
			_ = w.Send(to, m)
		})
		configs[i].Logger, configs[i].Receive = quiet, w.receive
		configs[i].Learned = func(ri *i2p.RouterInfo) { _ = w.db.Add(ri) }
		var err error
		w.transport, err = ntcp2.New(configs[i])
		check(err)
		w.tunnels = tunnel.New(tunnel.Config{
			Router: w, Keys: w.keys, PerNeighbour: 1000, Logger: quiet, Transit: tunnel.Transit{Bandwidth: 1 << 30},
		})
		w.transport.Serve()
		t.Cleanup(func() { w.tunnels.Close(); w.transport.Close() })
	}
	v.witnesses = witnesses
	return v
}

func (w *witness) receive(from i2p.Hash, m i2np.Message) {
	if !w.view.isWitness[from] {
		w.view.note(m)
	}
	w.handle(from, m)
}

func (w *witness) handle(from i2p.Hash, m i2np.Message) {
	if m.Type == i2np.TypeData {
		w.view.data <- len(m.Body)
		return
	}
	if w.tunnels.Handle(from, m) || w.floodfill.Handle(m) || m.Type != i2np.TypeGarlic || from == (i2p.Hash{}) {
		return
	}
	cloves, _ := i2np.OpenForRouter(w.keys.Encryption, m.Body)
	for _, c := range cloves {
		if c.Message.Type == i2np.TypeShortBuild && w.view.isWitness[from] {
			w.view.noteRequest(m)
		}
		w.handle(i2p.Hash{}, c.Message)
	}
}

func (w *witness) Hash() i2p.Hash { return w.keys.Identity.Hash() }

func (w *witness) Send(to i2p.Hash, m i2np.Message) error {
	if to == w.Hash() {
		w.handle(to, m)
		return nil
	}
	if ri := w.db.Get(to); ri != nil {
		return w.transport.Send(ri, m)
	}
	return router.ErrUnknownRouter
}

func (w *witness) Connect(ctx context.Context, to i2p.Hash) error {
	if ri := w.db.Get(to); ri != nil {
		return w.transport.Connect(ctx, ri)
	}
	return router.ErrUnknownRouter
}

func (w *witness) Choose(tunnel.Request) ([]tunnel.Hop, error)   { return nil, tunnel.ErrNoTunnel }
func (w *witness) Built([]tunnel.Hop, time.Duration, int, error) {}

var _ tunnel.Router = (*witness)(nil)
