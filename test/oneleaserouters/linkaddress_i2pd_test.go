package oneleaserouters

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// servicePort is the port of a local service, which the NAT hides.
const servicePort = 9999

func (e *lonelyEdge) output(args ...string) string {
	return string(testkit.Must(e.machine.Command(args...).Output()))
}

var linkLine = regexp.MustCompile(`local ([\d.]+) dev lo table local proto 79`)

// link returns the machine's only link address, or the zero Addr.
func (e *lonelyEdge) link() (link netip.Addr) {
	e.t.Helper()
	for i, match := range linkLine.FindAllStringSubmatch(e.output("ip", "-4", "route", "show", "table", "all"), -1) {
		if i > 0 {
			e.t.Fatalf("the machine has %v and %s, want one link address", link, match[1])
		}
		link = netip.MustParseAddr(match[1])
	}
	return link
}

// serve starts the service on all addresses, and returns its counts of connections and datagrams.
func (e *lonelyEdge) serve() (connections, datagrams *atomic.Int32) {
	var tcp net.Listener
	var udp net.PacketConn
	e.machine.Do(e.t, func() {
		tcp = testkit.Must(net.Listen("tcp4", fmt.Sprint(":", servicePort)))
		udp = testkit.Must(net.ListenPacket("udp4", fmt.Sprint(":", servicePort)))
	})
	e.t.Cleanup(func() {
		tcp.Close()
		udp.Close()
	})

	connections, datagrams = new(atomic.Int32), new(atomic.Int32)
	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			connections.Add(1)
			conn.Close()
		}
	}()
	go func() {
		for buffer := make([]byte, 1); ; datagrams.Add(1) {
			if _, _, err := udp.ReadFrom(buffer); err != nil {
				return
			}
		}
	}()
	return connections, datagrams
}

// connect joins a new namespace to the machine's interface of that name.
func (e *lonelyEdge) connect(name, network string) i2pd.Namespace {
	other := i2pd.NewNamespace(e.t)
	e.machine.Shell(e.t, "ip link add %s up type veth peer name eth0 netns %d; ip address add %s.1/24 dev %[1]s", name, other, network)
	other.Shell(e.t, "ip link set eth0 up; ip address add %s.2/24 dev eth0; ip route add default via %[1]s.1", network)
	return other
}

// TestLinkAddressAnswersNobody knows the address, and tries it from the machine, the LAN and a container.
func TestLinkAddressAnswersNobody(t *testing.T) {
	e := newLonelyEdge(t)
	connections, datagrams := e.serve()
	neighbour, container := e.connect("lan", "192.168.1"), e.connect("docker0", "172.17.0")
	arpNeighbour := e.connect("wlan", "192.168.2")
	link := e.link()
	arpNeighbour.Shell(t, "ip route add %v dev eth0", link)
	places := map[string]i2pd.Namespace{"the machine": e.machine, "the LAN": neighbour, "the same link": arpNeighbour, "a container": container}
	try := func(from i2pd.Namespace, timeout time.Duration) (err error) {
		from.Do(t, func() {
			address := netip.AddrPortFrom(link, servicePort).String()
			udp := testkit.Must(net.Dial("udp4", address))
			defer udp.Close()
			udp.Write([]byte{0}) // the filter may refuse it
			var tcp net.Conn
			if tcp, err = net.DialTimeout("tcp4", address, timeout); err == nil {
				tcp.Close()
			}
		})
		return err
	}

	for name, from := range places {
		if err := try(from, time.Second); !os.IsTimeout(err) {
			t.Errorf("a connection from %s: error = %v, want a timeout", name, err)
		}
	}
	if connections.Load() > 0 || datagrams.Load() > 0 {
		t.Errorf("the service got %d connections and %d datagrams, want none", connections.Load(), datagrams.Load())
	}
	if known := testkit.Must(arpNeighbour.Command("ip", "neighbour", "show", link.String()).Output()); strings.Contains(string(known), "lladdr") {
		t.Errorf("a neighbour resolved the address: %s", known)
	}

	e.machine.Shell(t, "nft flush ruleset")
	arpNeighbour.Shell(t, "ip neighbour flush all")
	for name, from := range places {
		if err := try(from, time.Minute); err != nil {
			t.Errorf("without the filter, a connection from %s: %v; want the control to succeed", name, err)
		}
	}
}

func TestLinkAddressLifetime(t *testing.T) {
	e := newLonelyEdge(t)
	first := e.link()
	if addresses := e.output("ip", "address"); strings.Contains(addresses, first.String()) {
		t.Errorf("an interface has the link address:\n%s", addresses)
	}
	e.machine.Shell(t, "nft flush ruleset; %s setup link-address", e.program)
	if rules := e.output("nft", "list", "ruleset"); e.link() != first || !strings.Contains(rules, first.String()) {
		t.Errorf("a second run left %v and the rules %q, want %v with its filter", e.link(), rules, first)
	}
	e.machine.Shell(t, "%s setup link-address --undo; %[1]s setup link-address --undo", e.program)
	if rules := e.output("nft", "list", "ruleset"); e.link().IsValid() || rules != "" {
		t.Errorf("the undo left %v and the rules %q, want neither", e.link(), rules)
	}
	e.machine.Shell(t, "%s setup link-address", e.program)
	if next := e.link(); next == first || !next.IsValid() {
		t.Errorf("the next address is %v, want another than %v", next, first)
	}
}

// TestEdgeDialsLinkAddress gives i2pd RouterInfos with the link address, as a stranger would who knew it.
func TestEdgeDialsLinkAddress(t *testing.T) {
	e := newLonelyEdge(t)
	connections, datagrams := e.serve()
	host := netip.AddrPortFrom(e.link(), servicePort)
	e.machine.Shell(t, `nft 'table ip watch { chain output { type filter hook output priority -400;
		tcp dport %d counter; udp dport %[1]d counter; }; }'`, servicePort)
	for i := range 20 {
		keys := testkit.Must(ntcp2.GenerateKeys())
		address := keys.Address(host)
		if i%2 == 0 {
			address = ssu2.Keys{Static: keys.Static, Intro: [32]byte{1}}.Address(host, 1500)
		}
		info := testkit.Must(i2p.SignRouterInfo(i2p.RouterInfo{
			Published: time.Now(), Addresses: []i2p.RouterAddress{address},
			Options: i2p.Mapping{"caps": "XfR", "netId": "99", "router.version": "0.9.68"},
		}, testkit.Must(i2p.GenerateRouterKeys())))
		testkit.WriteFile(t, filepath.Join(e.dir, "netDb", "rA", fmt.Sprintf("routerInfo-%d.dat", i)), info.Bytes(), 0o640)
	}

	e.start(e.machine)
	testkit.Within(t, 2*time.Minute, "i2pd dials by TCP and UDP", func() bool {
		time.Sleep(200 * time.Millisecond)
		return !strings.Contains(e.output("nft", "list", "table", "ip", "watch"), "packets 0 ")
	})
	e.wantDoctor("completed a handshake")
	if connections.Load() > 0 || datagrams.Load() > 0 {
		t.Errorf("the service got %d connections and %d datagrams, want none", connections.Load(), datagrams.Load())
	}
}

// TestObsoleteLinkAddress starts on a machine that was set up by hand for an earlier release, and changes over.
func TestObsoleteLinkAddress(t *testing.T) {
	for _, c := range []struct{ release, address, add, warning string }{
		{"0.6", linkaddr.Fixed.String(), "ip address add 192.175.48.201/32 dev lo scope host", "has the fixed address 192.175.48.201"},
		{"0.7", visibleAddress, addVisibleAddress, "link address of release 0.7 is on the interface lo"},
		{"0.7 after 0.6", visibleAddress, addVisibleAddress + "-0.6", "link address of release 0.7 is on the interface lo"},
	} {
		t.Run(c.release, func(t *testing.T) {
			t.Parallel()
			e := newLonelyEdge(t)
			e.machine.Shell(t, "%s setup link-address --undo; %s", e.program, c.add)
			e.start(e.machine)
			e.wantDoctor(c.warning)
			site := e.startSite()
			site.await("edge connected", 1)
			site.await(c.warning, 1)

			e.machine.Shell(t, "%s setup link-address", e.program)
			first := e.link()
			if left := e.output("ip", "route", "show", "table", "all"); strings.Contains(left, c.address+" ") {
				t.Errorf("the machine keeps %s:\n%s", c.address, left)
			}
			site.await("edge connected", 2)
			e.wantDoctor("is suitable")

			// A restart of the unit changes the address, and resets no connection.
			e.machine.Shell(t, "%s setup link-address --undo; %[1]s setup link-address", e.program)
			site.await("edge connected", 3)
			log := string(testkit.Must(os.ReadFile(site.log)))
			for _, link := range []netip.Addr{first, e.link()} {
				if !link.IsValid() || strings.Contains(log, link.String()) {
					t.Errorf("the link address %v is missing, or is in the log:\n%s", link, log)
				}
			}
		})
	}
}
