package oneleaserouters

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// A machine is a network namespace with an i2pd and "onelease up" behind it.
type machine struct {
	*testNetwork
	ns      i2pd.Namespace
	edge    *i2pd.Router
	up      *i2pd.Process
	dir     string
	address string // the value of --cluster
	args    []string
}

// newMachine creates a machine with a public address for its i2pd, and a private one for the
// cluster. The test's namespace routes between the machines. service holds the flags of its service.
func (w *testNetwork) newMachine(number int, service ...string) *machine {
	t, public := w.t, i2pd.NewAddr(w.t)
	dir := filepath.Join(t.TempDir(), "site")
	m := &machine{
		testNetwork: w, ns: i2pd.NewNamespace(t), dir: dir, address: fmt.Sprintf("10.0.0.%d:7660", number),
		up:   i2pd.NewProcess(fmt.Sprint("machine ", number), dir+".log"),
		edge: i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: public}),
	}
	m.args = []string{w.program, "up", "--dir", dir, "--router", "a=" + m.edge.Dir(), "--drain-limit", "1s"}
	m.args = append(m.args, service...)
	testkit.Must(m.edge.MakeIdentity(t.Context()))
	testkit.Check(t, m.edge.Learn(testkit.Must(w.net.RouterInfos())))
	connect(t, m.ns, number, public)
	m.ns.Shell(t, `nft add table ip power
		nft add chain ip power in '{ type filter hook input priority 0; }'
		nft add chain ip power out '{ type filter hook output priority 0; }'`)
	t.Cleanup(func() {
		if m.up.Kill(); t.Failed() {
			t.Logf("last output of %v:\n%s", m.up, strings.Join(m.up.LastWords(40), "\n"))
		}
	})
	return m
}

// connect joins ns to the test's namespace, in which its interface is "machineNUMBER". It moves the public
// address there, and adds the private one 10.0.0.NUMBER.
func connect(t testing.TB, ns i2pd.Namespace, number int, public netip.Addr) {
	i2pd.Namespace(0).Shell(t, `ip addr del %[3]v/32 dev lo
		ip link add machine%[1]d type veth peer name eth netns %[2]d
		ip addr add 10.0.0.254/32 dev machine%[1]d
		ip link set machine%[1]d up
		ip route add %[3]v dev machine%[1]d
		ip route add 10.0.0.%[1]d dev machine%[1]d
		echo 1 >/proc/sys/net/ipv4/conf/machine%[1]d/forwarding`, number, ns, public)
	ns.Shell(t, `ip link set lo up
		ip addr add %v/32 dev eth
		ip addr add 10.0.0.%d/32 dev eth
		ip link set eth up
		ip route add default via 10.0.0.254 dev eth onlink`, public, number)
}

// powerOn starts i2pd and "onelease up" with further flags, which apply to later starts too.
func (m *machine) powerOn(flags ...string) {
	m.ns.Shell(m.t, "nft flush table ip power")
	testkit.Check(m.t, m.edge.StartIn(m.ns))
	m.startUp(flags...)
}

func (m *machine) startUp(flags ...string) {
	m.args = append(m.args, flags...)
	testkit.Check(m.t, m.up.Launch(m.ns.Command(m.args...)))
}

// powerOff silences the machine before it kills the processes, so that no connection is reset.
func (m *machine) powerOff() {
	m.ns.Shell(m.t, "nft add rule ip power in drop; nft add rule ip power out drop")
	m.up.Kill()
	m.edge.Kill()
}

func (m *machine) onelease(args ...string) string {
	m.t.Helper()
	return run(m.t, m.ns, append(append([]string{m.program}, args...), "--dir", m.dir)...)
}

// ask requests a path from the control socket, and returns "" unless that succeeds.
func (m *machine) ask(path string) string {
	out, _ := m.ns.Command("curl", "--fail", "--silent", "--noproxy", "*", "--unix-socket", filepath.Join(m.dir, "control.sock"), "http://localhost"+path).Output()
	return string(out)
}

// awaitStatus waits until the machine's status has all of the texts.
func (m *machine) awaitStatus(texts ...string) {
	m.t.Helper()
	var status []byte
	defer func() {
		if m.t.Failed() {
			m.t.Logf("last status of %v:\n%s", m.up, status)
		}
	}()
	testkit.Within(m.t, 3*time.Minute, fmt.Sprintf("the status of %v has %q", m.up, texts), func() bool {
		time.Sleep(time.Second) // each attempt starts a process
		status, _ = m.ns.Command(m.program, "status", "--dir", m.dir).CombinedOutput()
		for _, text := range texts {
			if !strings.Contains(string(status), text) {
				return false
			}
		}
		return true
	})
}

// TestMachinesLosePower grows a site into a cluster with the four commands of docs/cluster.md. Each
// machine then loses power and returns, while a browser behind i2pd requests a page every second.
func TestMachinesLosePower(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const port = "4456"
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 10, Floodfills: 5, Killable: []int{9}, Args: map[int][]string{9: httpProxy(port)}}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	content := filepath.Dir(testkit.TempFile(t, "index.html", "hello", 0o644))
	i2pd.Namespace(0).Shell(t, "nft add table ip browser; nft add chain ip browser edges '{ type filter hook output priority 0; }'")
	var machines []*machine
	for number := 1; number <= 3; number++ {
		m := w.newMachine(number, "--site", content)
		// In such a small network the visitor would otherwise often build its own tunnels through
		// the edges, and lose them with the machine.
		i2pd.Namespace(0).Shell(t, "nft add rule ip browser edges ip saddr %v ip daddr %v reject", w.net.Router(9).Addr().Addr(), m.edge.Addr().Addr())
		machines = append(machines, m)
	}
	first := machines[0]
	first.powerOn()
	first.awaitStatus("up is ready")
	v := behindProxy(port, testkit.Must(i2p.ReadKeyFile(filepath.Join(first.dir, onelease.KeysFile))).Destination.Base32())
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Minute)
	defer cancel()
	testkit.Must(v.awaitPage(ctx))

	first.up.Kill()
	first.startUp("--cluster", first.address)
	t.Logf("the returning visitor was served %v after the conversion", testkit.Must(v.awaitPage(ctx)))
	token := testkit.Must(first.ns.Command(w.program, "cluster", "invite", "--dir", first.dir, "--role", "node", "--uses", "2").Output())
	tokenFile := filepath.Join(t.TempDir(), "token")
	testkit.Check(t, os.WriteFile(tokenFile, token, 0o600))
	for _, m := range machines[1:] {
		m.powerOn("--cluster", m.address, "--join", tokenFile)
	}

	for _, m := range machines {
		for _, other := range machines {
			other.awaitStatus("up is ready", "1 more failure", "3 of 3 are connected with a working router")
		}
		testkit.Must(v.awaitPage(ctx))
		m.powerOff()
		var returned sync.WaitGroup
		failed := v.visitEachSecond(ctx, 40, func(second int) {
			if second == 25 {
				returned.Go(func() { m.powerOn() })
			}
		})
		returned.Wait()
		t.Logf("%v lost power: failed pages by second after the cut: %v", m.up, failed)
		for second, err := range failed {
			if second >= 15 {
				t.Errorf("%v lost power: the page requested %d s later failed: %v", m.up, second, err)
			}
		}
	}
}

// visitEachSecond requests a page every second without waiting for earlier ones, and calls before
// ahead of each request. It returns the errors by the second of the request.
func (v *visitor) visitEachSecond(ctx context.Context, seconds int, before func(second int)) map[int]error {
	var (
		requests sync.WaitGroup
		mu       sync.Mutex
	)
	failed := map[int]error{}
	for second := range seconds {
		before(second)
		requests.Go(func() {
			if err := v.fetchPageOnce(ctx); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failed[second] = err
			}
		})
		time.Sleep(time.Second)
	}
	requests.Wait()
	return failed
}
