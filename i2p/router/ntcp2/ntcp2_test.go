package ntcp2

import (
	"bytes"
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/test/testkit"
)

var loopback = netip.MustParseAddrPort("127.0.0.1:0")

// A node is a router that consists of only its transport, on a private network.
type node struct {
	*Transport
	t      testing.TB
	keys   *i2p.RouterKeys
	info   *i2p.RouterInfo
	got    chan i2np.Message // copies of received messages
	hellos chan i2np.Message // received RouterInfos of the peers themselves, which start a session
	closed chan error
	learnt chan *i2p.RouterInfo
}

const testNetwork = 99

// start starts a node that listens on loopback, unless change overrides that.
func start(t testing.TB, change func(*Config)) *node {
	t.Helper()
	keys, err := i2p.GenerateRouterKeys()
	if err != nil {
		t.Fatal(err)
	}
	own, err := GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	n := &node{t: t, keys: keys, got: make(chan i2np.Message, 1000), hellos: make(chan i2np.Message, 1000), closed: make(chan error, 1000), learnt: make(chan *i2p.RouterInfo, 1000)}
	cfg := Config{
		Network: testNetwork, Private: true, Router: keys.Identity.Hash(), Keys: own,
		Info:   func() *i2p.RouterInfo { return n.info },
		Listen: []netip.AddrPort{loopback},
		Receive: func(from i2p.Hash, m i2np.Message) {
			m.Body = bytes.Clone(m.Body)
			to := n.got
			if m.Type == i2np.TypeDatabaseStore && bytes.HasPrefix(m.Body, from[:]) {
				to = n.hellos
			}
			select {
			case to <- m:
			default:
			}
		},
		Learned: func(ri *i2p.RouterInfo) { n.learnt <- ri },
		Closed:  func(_ i2p.Hash, err error) { n.closed <- err },
		Logger:  slog.New(slog.DiscardHandler),
	}
	if change != nil {
		change(&cfg)
	}
	n.info = n.sign(time.Now(), own.HiddenAddress(true, false))
	n.Transport, err = New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if ports := n.Ports(); len(ports) > 0 {
		n.info = n.sign(time.Now(), own.Address(ports[0]))
	}
	n.Serve()
	t.Cleanup(func() { n.Close() })
	return n
}

func (n *node) sign(published time.Time, addresses ...i2p.RouterAddress) *i2p.RouterInfo {
	ri, err := i2p.SignRouterInfo(i2p.RouterInfo{Published: published, Addresses: addresses, Options: i2p.Mapping{"caps": "LR", "netId": "99", "router.version": "0.9.65"}}, n.keys)
	if err != nil {
		n.t.Fatal(err)
	}
	return ri
}

func hidden(c *Config) { c.Listen = nil }

// next waits for a value.
func next[T any](t testing.TB, c chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(testkit.WaitLimit()):
		t.Fatal("timed out waiting for a value on the channel")
	}
	return v
}

func (n *node) connectTo(to *i2p.RouterInfo) {
	n.t.Helper()
	if err := n.Connect(n.t.Context(), to); err != nil {
		n.t.Fatal(err)
	}
}

func message(text string) i2np.Message { return i2np.New(i2np.TypeData, []byte(text)) }

// TestSend checks that messages pass in both directions, over IPv4 and IPv6, including to a router
// without an open port.
func TestSend(t *testing.T) {
	ipv6 := func(c *Config) { c.Listen = []netip.AddrPort{netip.MustParseAddrPort("[::1]:0")} }
	changes := [][2]func(*Config){{nil, nil}, {hidden, nil}}
	if testkit.HasIPv6() {
		changes = append(changes, [2]func(*Config){ipv6, ipv6})
	}
	for _, change := range changes {
		a, b := start(t, change[0]), start(t, change[1])
		if err := a.Send(b.info, message("there")); err != nil {
			t.Fatal(err)
		}
		if m := next(t, b.got); string(m.Body) != "there" || m.Type != i2np.TypeData {
			t.Errorf("received %+v, want a data message with %q", m, "there")
		}
		if ri := next(t, b.learnt); ri.Hash() != a.info.Hash() {
			t.Errorf("learned RouterInfo of %v, want %v", ri.Hash(), a.info.Hash())
		}
		if err := b.Send(a.info, message("back")); err != nil {
			t.Fatal(err)
		}
		if m := next(t, a.got); string(m.Body) != "back" {
			t.Errorf("received %+v, want body %q", m, "back")
		}
		if !a.Connected(b.info.Hash()) || len(b.Peers()) != 1 {
			t.Error("the nodes have no session after exchanging messages")
		}
		a.Close()
		next(t, b.closed)
		if b.Connected(a.info.Hash()) {
			t.Error("Connected = true after the peer closed, want false")
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := b.Connect(ctx, a.info); err == nil {
			t.Error("Connect to a closed transport succeeded, want an error")
		}
	}
}
