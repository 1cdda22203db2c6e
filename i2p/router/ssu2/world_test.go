package ssu2

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/udpsim"
)

const (
	ms          = time.Millisecond
	testNetwork = 99
)

// A world is a test network of nodes that can look each other up.
type world struct {
	tb              testing.TB
	*udpsim.Network // nil with real sockets
	family          Family
	hosts           byte
	netDB           sync.Map // i2p.Hash to *i2p.RouterInfo
}

// simulate runs a test in virtual time, with a round-trip time of 40 ms and the rules of the public
// network.
func simulate(t *testing.T, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, &world{tb: t, Network: udpsim.New(1, udpsim.Link{Delay: 20 * ms})})
	})
}

func bothFamilies(t *testing.T, test func(*testing.T, *world)) {
	for _, f := range []Family{IPv4, IPv6} {
		t.Run(f.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.family = f
				test(t, w)
			})
		})
	}
}

func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// newAddr returns an address in a new network.
func (w *world) newAddr() netip.AddrPort {
	w.hosts++
	if w.family == IPv6 {
		return netip.AddrPortFrom(netip.AddrFrom16([16]byte{0x2a, 0, 0, w.hosts, 15: 1}), 9000)
	}
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{30, w.hosts, 0, 1}), 9000)
}

// A spec describes a node. The zero value publishes an open port.
type spec struct {
	at        netip.AddrPort
	firewall  udpsim.Firewall
	hidden    bool
	helpers   []*i2p.RouterInfo
	edit      func(*i2p.RouterInfo)
	configure func(*Config)
}

type node struct {
	*Transport
	spec
	w       *world
	conn    *udpsim.Conn
	current atomic.Pointer[i2p.RouterInfo]

	receivedMu  sync.Mutex
	messages    []i2np.Message
	closeErrors []error
}

func (w *world) start(s spec) *node {
	w.tb.Helper()
	n := &node{spec: s, w: w}
	if !n.at.IsValid() {
		n.at = w.newAddr()
	}
	var conn PacketConn
	if w.Network != nil {
		n.conn = w.Listen(n.at, s.firewall)
		conn = n.conn
	} else {
		conn = testkit.Must(Listen(n.at, false))
		n.at = conn.LocalAddr().(*net.UDPAddr).AddrPort()
	}
	cfg := Config{
		Network: testNetwork, Private: w.Network == nil, Router: testkit.Must(i2p.GenerateRouterKeys()), Conns: []PacketConn{conn},
		Keys: Keys{testkit.Must(ecdh.X25519().GenerateKey(rand.Reader)), key(randomBytes(keySize))},
		Info: n.info, Changed: n.publish, Logger: slog.New(slog.DiscardHandler),
		Find: func(_ context.Context, router i2p.Hash) (*i2p.RouterInfo, error) {
			if ri, ok := w.netDB.Load(router); ok {
				return ri.(*i2p.RouterInfo), nil
			}
			return nil, transport.ErrNoAddress
		},
		Receive: func(_ i2p.Hash, m i2np.Message) {
			n.receivedMu.Lock()
			defer n.receivedMu.Unlock()
			m.Body = slices.Clone(m.Body)
			n.messages = append(n.messages, m)
		},
		Closed: func(_ i2p.Hash, err error) {
			n.receivedMu.Lock()
			defer n.receivedMu.Unlock()
			n.closeErrors = append(n.closeErrors, err)
		},
	}
	if s.helpers != nil {
		cfg.Candidates = func() []*i2p.RouterInfo { return s.helpers }
	}
	if s.configure != nil {
		s.configure(&cfg)
	}
	n.Transport = testkit.Must(New(cfg))
	n.publish()
	n.Serve()
	w.tb.Cleanup(func() { n.Close() })
	return n
}

// pair returns two nodes, where a has dialed b.
func (w *world) pair() (a, b *node) {
	a, b = w.start(spec{hidden: true}), w.start(spec{})
	a.dial(b.info())
	sleep(time.Second)
	return a, b
}

func (n *node) info() *i2p.RouterInfo { return n.current.Load() }

func (n *node) publish() {
	f := FamilyOf(n.at)
	a := n.cfg.Keys.Address(n.at, 0)
	if n.hidden {
		a = n.cfg.Keys.HiddenAddress(f, 0, n.Reachability(f).Introducers)
	}
	ri := i2p.RouterInfo{Published: time.Now(), Addresses: []i2p.RouterAddress{a}, Options: i2p.Mapping{
		"caps": map[bool]string{false: "OR", true: "OU"}[n.hidden], "netId": strconv.Itoa(testNetwork), "router.version": "0.9.68",
	}}
	if n.edit != nil {
		n.edit(&ri)
	}
	n.current.Store(testkit.Must(i2p.SignRouterInfo(ri, n.cfg.Router)))
	n.w.netDB.Store(n.hash, n.info())
}

// padInfo returns a function that adds about size bytes of options to a RouterInfo. The options
// compress to three quarters of their size.
func padInfo(size int) func(*i2p.RouterInfo) {
	return func(ri *i2p.RouterInfo) {
		for i := range size / 200 {
			ri.Options["x"+strconv.Itoa(i)] = i2p.Base64.EncodeToString(randomBytes(147))
		}
	}
}

func (n *node) dial(to *i2p.RouterInfo) party {
	n.w.tb.Helper()
	p, err := n.connect(context.Background(), to, n.routes(to))
	if err != nil {
		n.w.tb.Fatal(err)
	}
	return p
}

func (n *node) send(to i2p.Hash, m i2np.Message) {
	n.w.tb.Helper()
	if err := n.SendConnected(to, m); err != nil {
		n.w.tb.Fatal(err)
	}
}

// take returns the messages received since the last call.
func (n *node) take() (all []i2np.Message) {
	n.receivedMu.Lock()
	defer n.receivedMu.Unlock()
	all, n.messages = n.messages, nil
	return all
}

func (n *node) closed() []error {
	n.receivedMu.Lock()
	defer n.receivedMu.Unlock()
	return slices.Clone(n.closeErrors)
}

// withSession calls f with the current session to a peer, while holding the lock.
func (n *node) withSession(peer i2p.Hash, f func(*session)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f(n.peers[peer].current)
}

// checkDelivery checks that one message arrives in each direction.
func checkDelivery(a, b *node) {
	a.w.tb.Helper()
	a.take()
	b.take()
	a.send(b.hash, message(100))
	b.send(a.hash, message(100))
	sleep(3 * time.Second)
	if x, y := len(a.take()), len(b.take()); x != 1 || y != 1 {
		a.w.tb.Errorf("%d and %d messages arrived, want one each", x, y)
	}
}

// capture records all packets until stop is called.
func (w *world) capture() (stop func() []udpsim.Packet) {
	var all []udpsim.Packet
	w.SetFilter(func(p udpsim.Packet) bool {
		all = append(all, p)
		return true
	})
	return func() []udpsim.Packet {
		w.SetFilter(nil)
		return all
	}
}

func bytesTo(to netip.AddrPort, packets []udpsim.Packet) (n int) {
	for _, p := range packets {
		if p.To == to {
			n += len(p.Data)
		}
	}
	return n
}

func message(size int) i2np.Message { return i2np.New(i2np.TypeData, randomBytes(size)) }

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}
