package oneleaserouters

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// oldestEdge is the oldest of Debian's i2pd versions that is suitable as an edge.
const oldestEdge = "2.56"

// An edge is an i2pd with "onelease router --edge" behind it. The Onelease router runs in its own
// network namespace, whose default route leads to the whole network, and all of its packets are
// captured.
type edge struct {
	*i2pd.Router
	name   string
	iface  string // name of the veth interface and of the nftables table
	router *oneleaseRouter
	ns     i2pd.Namespace
	sent   atomic.Int64 // bytes from the router to the edge

	mu    sync.Mutex
	stray []string // all other IP packets from the router
}

var edgeCount atomic.Int32

// newEdge starts an edge of the given version, with further arguments, and the router behind it.
func (w *testNetwork) newEdge(name, version string, args ...string) *edge {
	t, number := w.t, edgeCount.Add(1)
	e := &edge{name: name, ns: i2pd.NewNamespace(t), Router: i2pd.NewRouter(t, i2pd.RouterConfig{
		Version: version, Dir: t.TempDir(), Addr: i2pd.NewAddr(t), Args: append(args, "--loglevel=debug", "--reservedrange"),
	})}
	testkit.Must(e.MakeIdentity(t.Context()))
	testkit.Check(t, e.Learn(testkit.Must(w.net.RouterInfos())))
	testkit.Check(t, e.Start())

	iface := fmt.Sprint("edge", number)
	i2pd.Namespace(0).Shell(t, `ip link add %[1]s type veth peer name eth netns %[2]d
		ip addr add 192.175.48.%[3]d/30 dev %[1]s
		ip link set %[1]s up
		nft add table ip %[1]s
		nft add chain ip %[1]s cut '{ type filter hook input priority 0; }'`, iface, e.ns, 4*number+1)
	e.iface = iface
	e.capture(iface)
	e.ns.Shell(t, `ip addr add 192.175.48.%d/30 dev eth
		echo 1 >/proc/sys/net/ipv6/conf/eth/disable_ipv6 || true
		ip link set eth up
		ip route add default via 192.175.48.%d`, 4*number+2, 4*number+1)

	dir := filepath.Join(t.TempDir(), name)
	e.router = &oneleaseRouter{Process: i2pd.NewProcess("onelease router "+name, dir+".log"), world: w, dir: dir}
	testkit.Check(t, e.router.Launch(e.ns.Command(w.program, "router", "--dir", dir, "--edge", e.Dir(), "--edge-address", e.Addr().String(), "--log-level", "debug")))
	t.Cleanup(func() {
		if e.router.Kill(); t.Failed() {
			t.Logf("last output of %v:\n%s", e.router, strings.Join(e.router.LastWords(30), "\n"))
		}
	})
	return e
}

// offersPostQuantum reports whether the edge publishes an NTCP2 address with ML-KEM.
func (e *edge) offersPostQuantum() bool {
	info, err := i2p.ParseRouterInfo(testkit.Must(e.RouterInfo()))
	if err != nil { // i2pd is rewriting the file
		return false
	}
	return slices.ContainsFunc(info.Addresses, func(a i2p.RouterAddress) bool { return a.Style == "NTCP2" && a.Options["pq"] != "" })
}

// cut drops all packets between the edge and the other routers, until reconnect is called.
func (e *edge) cut() {
	i2pd.Namespace(0).Shell(e.router.world.t, `nft add rule ip %[1]s cut iifname lo ip saddr %[2]v drop
		nft add rule ip %[1]s cut iifname lo ip daddr %[2]v drop`, e.iface, e.Addr().Addr())
}

func (e *edge) reconnect() {
	i2pd.Namespace(0).Shell(e.router.world.t, "nft flush chain ip %s cut", e.iface)
}

// capture classifies the IP packets that arrive on an interface until the test ends.
func (e *edge) capture(name string) {
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	fd := testkit.Must(unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0))
	if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: testkit.Must(net.InterfaceByName(name)).Index}); err != nil {
		panic(err)
	}
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20)
	_ = unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1)
	socket := os.NewFile(uintptr(fd), name)
	go func() {
		defer socket.Close()
		for packet := make([]byte, 128); ; {
			n, err := socket.Read(packet)
			if err != nil {
				return // the interface was removed
			}
			if n < 24 || (packet[0]>>4 != 4 && packet[0]>>4 != 6) { // ARP
				continue
			}
			to := netip.AddrPortFrom(netip.AddrFrom4([4]byte(packet[16:])), binary.BigEndian.Uint16(packet[22:]))
			if packet[0] == 0x45 && packet[9] == unix.IPPROTO_TCP && to == e.Addr() {
				e.sent.Add(int64(binary.BigEndian.Uint16(packet[2:])))
				continue
			}
			e.mu.Lock()
			e.stray = append(e.stray, fmt.Sprintf("%x", packet[:min(n, 48)]))
			e.mu.Unlock()
		}
	}()
}

func (e *edge) strayPackets() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.stray
}

// checkPackets checks that the router has sent only TCP packets to the edge. It then sends a
// control packet, to check that the capture would have recorded any other packet.
func (e *edge) checkPackets() {
	t := e.router.world.t
	if stray := e.strayPackets(); len(stray) > 0 || e.sent.Load() == 0 {
		t.Errorf("router %s sent %d bytes to its edge, and the other packets %q; want only the former", e.name, e.sent.Load(), stray)
	}
	testkit.Check(t, e.ns.Command("bash", "-c", "echo control >/dev/udp/"+e.Addr().Addr().String()+"/9").Run())
	testkit.Within(t, 10*time.Second, "the capture shows a control packet", func() bool { return len(e.strayPackets()) > 0 })
}

// checkNoPorts checks that the router listens on no TCP or UDP port.
func (e *edge) checkNoPorts() {
	if out, err := e.ns.Command("ss", "-Hlntu").CombinedOutput(); err != nil || len(out) > 0 {
		e.router.world.t.Errorf("ports of router %s = %q, %v; want none", e.name, out, err)
	}
}

var buildRecords = regexp.MustCompile(`ShortTunnelBuild (\d+) records`)

// checkBuilds checks that every tunnel build request that passed through the edge had four records,
// like i2pd's own requests.
func (e *edge) checkBuilds() {
	counts := map[string]int{}
	for _, line := range testkit.Must(e.Mentions("ShortTunnelBuild ")) {
		if m := buildRecords.FindStringSubmatch(line); m != nil {
			counts[m[1]]++
		}
	}
	if len(counts) != 1 || counts["4"] < 10 {
		e.router.world.t.Errorf("builds at edge %s by number of records = %v, want at least 10, all with 4", e.name, counts)
	}
}

// identities returns the router's identities that the edge has saved.
func (e *edge) identities() (all []i2p.Hash) {
	for _, ri := range savedIdentities(e.Dir()) {
		all = append(all, ri.Hash())
	}
	return all
}

// savedIdentities returns the RouterInfos of Onelease routers in an edge's netDb.
func savedIdentities(dir string) (all []*i2p.RouterInfo) {
	files, _ := filepath.Glob(filepath.Join(dir, "netDb", "*", "routerInfo-*.dat"))
	for _, file := range files {
		b, _ := os.ReadFile(file)
		if ri, err := i2p.ParseRouterInfo(b); err == nil && ri.Options["caps"] == "LHUG" {
			all = append(all, ri)
		}
	}
	return all
}

// ready reports whether the router's status report shows it as ready.
func (r *oneleaseRouter) ready() bool {
	client := admin.Client{Addr: admin.Unix + backendprocess.ControlPath(r.dir)}
	report, err := client.Report(r.world.t.Context())
	return err == nil && report.Ready
}
