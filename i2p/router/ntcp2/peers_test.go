package ntcp2

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/memconn"
)

// Routers that connect to each other at the same moment end with sessions that
// lose nothing.
func TestBothConnectAtOnce(t *testing.T) {
	for round := range 6 {
		inBubble(t, func(t *testing.T, a, b *node) {
			var both sync.WaitGroup
			for _, n := range []struct{ from, to *node }{{a, b}, {b, a}} {
				both.Go(func() {
					for i := range 20 {
						if err := n.from.Send(n.to.info, message(fmt.Sprint(i))); err != nil {
							t.Error(err)
						}
						if i%3 == round%3 {
							time.Sleep(time.Nanosecond) // until everything rests
						}
					}
				})
			}
			both.Wait()
			synctest.Wait()
			for _, n := range []*node{a, b} {
				if len(n.got) != 20 {
					t.Errorf("%d of 20 messages arrived", len(n.got))
				}
				if len(n.closed) > 0 {
					t.Errorf("closed: %v", <-n.closed)
				}
			}
		})
	}
}

// A router that comes back after a crash is answered on its new session, though the
// old one has not ended yet.
func TestNewSessionReplacesOld(t *testing.T) {
	inBubble(t, func(t *testing.T, _, b *node) {
		old := newStock(t, b)
		if _, err := old.initiate(b.info); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		again := *old
		again.conn = b.dialled()
		if _, err := again.initiate(b.info); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if err := b.Send(old.info, message("x")); err != nil {
			t.Fatal(err)
		}
		for {
			blocks, err := again.read()
			if err != nil {
				t.Fatal(err)
			}
			if len(blocks[blockMessage]) > 0 {
				break
			}
		}
		old.send(message("late").AppendShort([]byte{blockMessage, 0, 13}))
		next(t, b.got)
		again.conn.Close()
		synctest.Wait()
		if len(b.closed) > 0 || !b.Connected(old.info.Hash()) {
			t.Error("the old session does not count any more")
		}
		old.conn.Close()
		next(t, b.closed)
	})
}

// A message that comes when the peer has just ended the session makes a new one.
func TestMessageAtTheEndOfASession(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		a.Send(b.info, message("first"))
		next(t, b.got)
		time.Sleep(time.Minute)
		p := a.peers[b.info.Hash()]
		p.sessions[0].current.Store(false) // the writer takes nothing any more
		a.Send(b.info, message("second"))
		p.sessions[0].conn.Close()
		if m := next(t, b.got); string(m.Body) != "second" {
			t.Errorf("got %q", m.Body)
		}
		if len(a.closed) > 0 {
			t.Error("the peer was said to be lost")
		}
	})
}

// A peer that is busy with another router at our address closes without a word, and
// is asked again.
func TestBusyPeer(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		dials := 0
		a.connect = func(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) {
			if dials++; dials < 3 {
				client, server := memconn.Pair("busy")
				server.Close()
				return client, nil
			}
			return b.dialled(), nil
		}
		a.connectTo(b.info)
	})
}

// A peer that ends sessions at once is not asked again and again.
func TestPeerThatDoesNotWantUs(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		dials := 0
		a.connect = func(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) { dials++; return b.dialled(), nil }
		right := a.info
		a.info = b.info // with another static key
		a.Send(b.info, message("x"))
		if told := (*TerminatedError)(nil); !errors.As(next(t, a.closed), &told) || told.Reason != byte(reasonStaticKey) {
			t.Errorf("told %v", told)
		}
		if err := a.Connect(t.Context(), b.info); !errors.Is(err, ErrRefused) || dials != 1 {
			t.Errorf("connected %d times: %v", dials, err)
		}
		time.Sleep(refusalBackoff)
		a.info = right
		a.connectTo(b.info)
	})
}

// A peer whose message 2 says another time is told of and left.
func TestClockOfResponder(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		var ahead time.Duration
		a.cfg.Skew = func(_ i2p.Hash, d time.Duration) { ahead = d }
		refused := make(chan error, 1)
		a.connect = func(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) {
			client, server := memconn.Pair("stock")
			go func() { refused <- (&stock{node: b}).respond(server, time.Now().Add(5*time.Minute)) }()
			return client, nil
		}
		if err := a.Connect(t.Context(), b.info); !errors.Is(err, errClock) || ahead.Round(time.Minute) != 5*time.Minute {
			t.Errorf("%v, ahead %v", err, ahead)
		}
		if err := <-refused; !errors.Is(err, io.EOF) {
			t.Errorf("instead of message 3: %v", err)
		}
	})
}

// When a stock router and ours connect to each other at once, the stock one ends the
// session that it made. Nothing is lost on it.
func TestStockConnectsAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		made := newStock(t, a)
		made.info = made.sign(time.Now(), made.cfg.Keys.Address(netip.MustParseAddrPort("127.0.0.1:1")))
		made.infoSent = made.info
		got := *made
		client, server := memconn.Pair("stock")
		a.connect = func(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) { return client, nil }
		connected := make(chan error)
		go func() { connected <- a.Connect(t.Context(), made.info) }()
		if err := got.respond(server, time.Now()); err != nil {
			t.Fatal(err)
		}
		if err := <-connected; err != nil {
			t.Fatal(err)
		}
		if _, err := made.initiate(a.info); err != nil { // before it has read message 3, as it were
			t.Fatal(err)
		}
		synctest.Wait()
		a.Send(made.info, message("x"))
		if blocks, err := got.read(); err != nil || len(blocks[blockMessage]) != 1 {
			t.Errorf("%v, %v", blocks, err)
		}
		made.conn.Close()
		synctest.Wait()
		if len(a.closed) > 0 || !a.Connected(made.info.Hash()) {
			t.Error("there is no session left")
		}
	})
}

// A connection that had no use is not just dropped: Java I2P would refuse the next.
func TestCloseOfUnusedSession(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		a.connectTo(b.info)
		a.Close()
		if told := (*TerminatedError)(nil); !errors.As(next(t, b.closed), &told) || told.Reason != byte(reasonNone) {
			t.Errorf("told %v", told)
		}
	})
}

// Thousands of connections that never say anything right leave nothing behind, and
// others still get in.
func TestFlood(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		before := runtime.NumGoroutine()
		junk := make([]byte, 100)
		for i := range 10_000 {
			rand.Read(junk)
			conn := b.dialled()
			conn.Write(junk[:i%len(junk)])
			if i%2 == 0 {
				conn.Close()
			}
		}
		synctest.Wait()
		if n := runtime.NumGoroutine() - before; n > 3*b.cfg.MaxHandshakes {
			t.Errorf("%d goroutines serve them", n)
		}
		time.Sleep(slowHandshakeTimeout + 1)
		a.connectTo(b.info) // though they all wait for more
		time.Sleep(time.Minute)
		synctest.Wait()
		if b.incoming.total != 1 || len(b.incoming.handshakes) != 0 || len(b.incoming.sites) != 1 {
			t.Errorf("left behind: %d connections", b.incoming.total)
		}
	})
}

// Handshakes that begin well and never go on do not keep others out either.
func TestHalfHandshakes(t *testing.T) {
	inBubble(t, func(t *testing.T, a, b *node) {
		at := targets(b.info)[0]
		for range 1000 {
			ephemeral, err := newEphemeral()
			if err != nil {
				t.Fatal(err)
			}
			h := newHandshake(b.info.Hash(), at.static, at.iv, ephemeral)
			hello, err := h.sendHello(at.static, options{network: testNetwork, version: protocolVersion, payload: 700, clock: time.Now()}, randomPadding())
			if err != nil {
				t.Fatal(err)
			}
			b.dialled().Write(hello)
		}
		synctest.Wait()
		if n := len(b.incoming.handshakes); n == 0 || n > b.cfg.MaxHandshakes {
			t.Errorf("%d handshakes wait", n)
		}
		time.Sleep(slowHandshakeTimeout + 1)
		a.connectTo(b.info)
		time.Sleep(time.Minute)
		synctest.Wait()
		if b.incoming.total != 1 || len(b.incoming.handshakes) != 0 {
			t.Errorf("left behind: %d connections", b.incoming.total)
		}
	})
}

// The same on real sockets, as many as a busy router has.
func TestManySessions(t *testing.T) {
	const clients = 50
	b := start(t, nil)
	var all sync.WaitGroup
	for range clients {
		a := start(t, hidden)
		all.Go(func() {
			if err := a.Send(b.info, message("x")); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	for range clients {
		next(t, b.got)
	}
	if n := len(b.Peers()); n != clients {
		t.Errorf("%d sessions", n)
	}
}

func TestBandwidth(t *testing.T) {
	for _, c := range []struct{ out, in int }{{out: 50_000}, {in: 50_000}} {
		synctest.Test(t, func(t *testing.T) {
			a := start(t, func(cfg *Config) { cfg.Listen, cfg.BytesOut = nil, c.out })
			b := start(t, func(cfg *Config) { cfg.Listen, cfg.BytesIn = nil, c.in })
			link(a, b)
			began := time.Now()
			for range 200 {
				a.Send(b.info, message(string(make([]byte, 1000))))
			}
			for range 200 {
				next(t, b.got)
			}
			if rate := 200_000 / time.Since(began).Seconds(); rate < 45_000 || rate > 55_000 {
				t.Errorf("%+v: %.0f bytes a second", c, rate)
			}
		})
	}
}

// Without Private no connection goes to an address that is not public, or comes from one.
func TestPublicNetworkHasPublicAddresses(t *testing.T) {
	public := func(c *Config) { c.Private = false }
	a, b := start(t, public), start(t, public)
	if err := a.Send(b.info, message("x")); !errors.Is(err, ErrNoAddress) || a.Reachable(b.info) {
		t.Errorf("sent to %v: %v", b.Ports(), err)
	}
	conn, err := net.Dial("tcp", b.Ports()[0].String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("an answer")
	}
	if s := b.Stats(); s.Refused != 1 {
		t.Errorf("%+v", s)
	}
}

func TestIsPublic(t *testing.T) {
	for address, want := range map[string]bool{
		"127.0.0.1": false, "10.1.2.3": false, "192.168.1.1": false, "172.31.0.1": false, "172.32.0.1": true, "169.254.169.254": false,
		"100.100.0.1": false, "0.0.0.0": false, "224.0.0.1": false, "255.255.255.255": false, "::ffff:127.0.0.1": false,
		"::": false, "::1": false, "fe80::1": false, "fd00::1": false, "ff02::1": false, "2001:db8::1": false, "201::1": false,
		"8.8.8.8": true, "30.11.21.1": true, "2a00:1450::1": true,
	} {
		if got := IsPublic(netip.MustParseAddr(address)); got != want {
			t.Errorf("IsPublic(%s) = %v", address, got)
		}
	}
	if IsPublic(netip.Addr{}) {
		t.Error("no address is public")
	}
}

// One address gets a share of the connections, and none after many bad handshakes.
func TestAdmit(t *testing.T) {
	tr := &Transport{cfg: Config{MaxIncoming: 100, MaxHandshakes: 50, MaxPerAddress: 3}}
	one, same, other := netip.MustParseAddr("2a00:1::1"), netip.MustParseAddr("2a00:1::ffff:1"), netip.MustParseAddr("2a00:2::1")
	var ended []func(error)
	for i, want := range []bool{true, true, true, false} {
		established, ok := tr.admit(&memconn.Conn{}, []netip.Addr{one, same}[i%2])
		if ok != want {
			t.Fatalf("connection %d: %v", i, ok)
		}
		ended = append(ended, established)
	}
	if _, ok := tr.admit(&memconn.Conn{}, other); !ok {
		t.Error("another site has no place")
	}
	for _, established := range ended[:3] {
		established(nil)
		tr.incoming.leave(one)
	}
	for range maxFailures {
		established, ok := tr.admit(&memconn.Conn{}, one)
		if !ok {
			t.Fatal("refused too early")
		}
		established(errHandshake)
		tr.incoming.leave(one)
	}
	if _, ok := tr.admit(&memconn.Conn{}, same); ok {
		t.Error("admitted after many bad handshakes")
	}
}

// Targets come from what others publish, and from what we do.
func TestTargets(t *testing.T) {
	k, err := GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	v4, v6 := netip.MustParseAddrPort("30.1.1.1:4567"), netip.MustParseAddrPort("[2a00:1::1]:4567")
	old := k.Address(v4)
	old.Style, old.Cost, old.Options["v"] = "NTCP", 9, "1,2"
	first := k.Address(v4)
	first.Options["v"] = "1"
	name := k.Address(v4)
	name.Options["host"] = "example.i2p.invalid"
	ri := &i2p.RouterInfo{Addresses: []i2p.RouterAddress{{Style: "SSU2"}, first, old, name, k.Address(v6), k.Address(v4), k.HiddenAddress(true, true)}}
	var hosts []netip.AddrPort
	for _, a := range targets(ri) {
		if !bytes.Equal(a.static, k.Static.PublicKey().Bytes()) {
			t.Errorf("static key %x", a.static)
		}
		hosts = append(hosts, a.host)
	}
	if got, want := fmt.Sprint(hosts), fmt.Sprint([]netip.AddrPort{{}, v4, v6, v4, {}}); got != want {
		t.Errorf("targets %s, want %s", got, want)
	}
	for _, c := range []struct {
		address    i2p.RouterAddress
		ipv4, ipv6 bool
	}{{k.Address(v4), true, false}, {k.Address(v6), false, true}, {k.HiddenAddress(true, true), true, true}, {k.HiddenAddress(false, true), false, true}} {
		if ipv4, ipv6 := versions(&i2p.RouterInfo{Addresses: []i2p.RouterAddress{c.address}}); ipv4 != c.ipv4 || ipv6 != c.ipv6 {
			t.Errorf("connects by IPv4 %v, IPv6 %v with %v", ipv4, ipv6, c.address)
		}
	}
}
