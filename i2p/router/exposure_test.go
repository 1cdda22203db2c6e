package router

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/udpsim"
)

// A udpHost is a machine with IPv4 on which all TCP connections fail.
type udpHost struct {
	network  *udpsim.Network // nil if its UDP ports are taken
	at       netip.AddrPort
	firewall udpsim.Firewall
}

func (udpHost) Listen(netip.AddrPort) (net.Listener, error) { return memconn.Listen("tcp"), nil }

func (udpHost) Dial(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) {
	return nil, errors.New("TCP is blocked")
}

func (h udpHost) ListenPacket(at netip.AddrPort) (ssu2.PacketConn, error) {
	if h.network == nil || at.Addr().Is6() {
		return nil, errors.New("cannot bind")
	}
	return h.network.Listen(h.at, h.firewall), nil
}

func hostAddress(n byte) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{30, n, 0, 1}), 9000)
}

// start starts a router that carries no tunnels, so that it only connects for SSU2's own purposes.
func (h udpHost) start(t *testing.T, c Config, known ...*i2p.RouterInfo) *Router {
	if c.Dir == "" {
		c.Dir = t.TempDir()
	}
	c.Network, c.Share, c.Log = &Network{ID: 99, Sockets: h, Infos: known}, -1, slog.New(slog.DiscardHandler)
	r, err := Start(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

func startPublished(t *testing.T, network *udpsim.Network, n byte, known ...*i2p.RouterInfo) *Router {
	return udpHost{network: network, at: hostAddress(n)}.start(t, Config{Addresses: []netip.AddrPort{hostAddress(n)}}, known...)
}

// startIntroducers starts routers that can act as introducers, and returns their RouterInfos. Each
// is connected to its own peer tester, which no other router knows.
func startIntroducers(t *testing.T, network *udpsim.Network, count byte) (infos []*i2p.RouterInfo) {
	for n := range count {
		bob, charlie := startPublished(t, network, 10+n), startPublished(t, network, 20+n)
		infos = append(infos, bob.Info())
		go func() { // without traffic they would consider themselves offline
			for ok := true; ok; ok = retry.Sleep(t.Context(), 10*time.Second) {
				_ = bob.transport.Send(charlie.Info(), i2np.New(i2np.TypeData, nil))
				_ = charlie.transport.SendConnected(bob.Hash(), i2np.New(i2np.TypeData, nil))
			}
		}()
	}
	time.Sleep(3 * time.Second)
	return infos
}

// oldDir returns a directory as left by versions without SSU2. If marker is not nil, it is written
// as the introducers marker.
func oldDir(t *testing.T, marker []byte) string {
	dir := t.TempDir()
	_, err := (&Config{Dir: dir}).openDir()
	path := filepath.Join(dir, introducersName)
	if err = errors.Join(err, os.Remove(path)); marker != nil {
		err = errors.Join(err, os.WriteFile(path, marker, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestExposure checks, for each configuration, whether a stranger that has the RouterInfo can learn
// the router's IP address.
func TestExposure(t *testing.T) {
	switches.SkipUnlessSlow(t)
	at := hostAddress(1)
	fixed, foreign := []netip.AddrPort{at}, []byte(i2p.Base64.EncodeToString(make([]byte, 32)))
	for name, test := range map[string]struct {
		config           Config
		firewall         udpsim.Firewall
		exposure         Exposure
		flags            string
		listed, dialable bool
	}{
		"upgraded":                {Config{Dir: oldDir(t, nil)}, udpsim.Open, ExposureOutbound, "OUG", false, false},
		"old keys in a new dir":   {Config{Dir: oldDir(t, foreign)}, udpsim.Open, ExposureOutbound, "OUG", false, false},
		"upgraded and opted in":   {Config{Dir: oldDir(t, nil), SSU2: SSU2Introducers}, udpsim.Stateful, ExposureIntroducers, "OUG", false, true},
		"upgraded with address":   {Config{Dir: oldDir(t, nil), Addresses: fixed}, udpsim.Open, ExposurePublished, "ORG", true, true},
		"new":                     {Config{}, udpsim.Stateful, ExposureIntroducers, "OUG", false, true},
		"new without a firewall":  {Config{}, udpsim.Open, ExposureIntroducers, "OUG", false, true},
		"outbound":                {Config{SSU2: SSU2Outbound}, udpsim.Open, ExposureOutbound, "OUG", false, false},
		"off":                     {Config{SSU2: SSU2Off}, udpsim.Open, ExposureOutbound, "OUG", false, false},
		"auto":                    {Config{AutoAddress: true, Listen: fixed}, udpsim.Open, ExposureAuto, "ORG", true, true},
		"auto behind a firewall":  {Config{AutoAddress: true, Listen: fixed}, udpsim.Stateful, ExposureAuto, "OUG", false, true},
		"address with UDP closed": {Config{Addresses: fixed}, udpsim.Stateful, ExposurePublished, "ORG", true, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := udpsim.New(1, udpsim.Link{Delay: 10 * time.Millisecond})
				host, introducers := udpHost{network, at, test.firewall}, startIntroducers(t, network, 3)
				first := host.start(t, test.config)
				first.Close() // the second start must not mistake the directory for a new one
				test.config.Dir = first.config.Dir
				r := host.start(t, test.config, introducers...)
				// NTCP2 fails here, so Connect falls back to SSU2.
				if err := r.transport.Connect(t.Context(), introducers[0]); (err != nil) != (test.config.SSU2 == SSU2Off) {
					t.Errorf("Connect = %v, want an error only with SSU2Off", err)
				}
				time.Sleep(70 * time.Second)

				stranger := startPublished(t, network, 2, introducers...)
				_ = stranger.transport.Connect(t.Context(), r.Info())
				_, dialable := stranger.transport.Remote(r.Hash())
				listed := bytes.Contains(r.Info().Bytes(), []byte(at.Addr().String()))
				if s := r.Status(); s.Exposure != test.exposure || s.Flags != test.flags || listed != test.listed || dialable != test.dialable {
					t.Errorf("exposure %s, flags %s, listed %v, dialable %v; want %s, %s, %v, %v; addresses: %v", s.Exposure, s.Flags, listed, dialable, test.exposure, test.flags, test.listed, test.dialable, r.Info().Addresses)
				}
			})
		})
	}
}

func TestSiblingIsNoHelper(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := udpsim.New(1, udpsim.Link{})
		introducers := startIntroducers(t, network, 4)
		r := udpHost{network, hostAddress(1), udpsim.Stateful}.start(t, Config{Siblings: []i2p.Hash{introducers[0].Hash()}}, introducers...)
		network.SetFilter(func(p udpsim.Packet) bool {
			if p.From == hostAddress(1) && p.To == hostAddress(10) {
				t.Error("the router dialed its sibling")
			}
			return true
		})
		if time.Sleep(12 * time.Second); r.Status().Reachability[0].Introducers != 3 {
			t.Errorf("Reachability = %+v, want 3 introducers", r.Status().Reachability)
		}
	})
}

func TestStrangerIsNoHelper(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Router, _ *recorder) {
		peer := newPeer(t)
		if r.addContact(peer); len(r.candidatePeers()) != 0 {
			t.Error("a contact that is not in the netDB is offered as an introducer")
		}
		if err := r.db.Add(peer); err != nil || len(r.candidatePeers()) != 1 {
			t.Errorf("a router in the netDB is not offered as an introducer (Add: %v)", err)
		}
	})
}

// TestIntroducersDoNotHideANetwork checks that a peer with introducers is not used as a neighbour.
// It could publish a false NTCP2 address, and have the SSU2 fallback lead to its real one.
func TestIntroducersDoNotHideANetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := udpHost{network: udpsim.New(1, udpsim.Link{}), at: hostAddress(1)}
		r, err := Start(t.Context(), Config{Dir: t.TempDir(), Network: &Network{ID: 99, Sockets: host, Simulated: &recorder{}}, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		k, claimed := r.keys, hostAddress(2)
		for want, udp := range map[bool]i2p.RouterAddress{
			true:  k.ssu2.Address(claimed, 0),
			false: k.ssu2.HiddenAddress(ssu2.IPv4, 0, []ssu2.Introducer{{Tag: 1, Expires: time.Now().Add(time.Hour)}}),
		} {
			peer := &i2p.RouterInfo{Identity: newPeer(t).Identity, Addresses: []i2p.RouterAddress{k.ntcp2.Address(claimed), udp}}
			if r.reachable(peer) != want {
				t.Errorf("reachable with SSU2 address %v = %v, want %v", udp, !want, want)
			}
		}
	})
}

func TestClosedPortsAreFlaggedUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, at := udpsim.New(1, udpsim.Link{}), hostAddress(1)
		r := udpHost{network, at, udpsim.Stateful}.start(t, Config{Addresses: []netip.AddrPort{at}}, startIntroducers(t, network, 2)...)
		if time.Sleep(tcpOpenTimeout + time.Minute); r.Status().Flags != "OUG" {
			t.Errorf("flags = %s, want OUG; reachability: %+v", r.Status().Flags, r.Status().Reachability)
		}
	})
}

func TestCongestionFlags(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Router, _ *recorder) {
		m, now := monitor{Router: r, meter: newMeter()}, time.Now()
		for _, step := range []struct {
			transit tunnel.Stats
			want    string
		}{{tunnel.Stats{TransitLoad: 0.8}, "OUD"}, {tunnel.Stats{Transit: maxTransitTunnels}, "OUE"}, {tunnel.Stats{}, "OU"}} {
			for range 30 * 60 {
				now = now.Add(monitorInterval)
				m.measureLoad(step.transit, now)
			}
			if got := r.Status().Flags; got != step.want {
				t.Errorf("with transit load %+v: flags = %s, want %s", step.transit, got, step.want)
			}
		}
	})
}

func TestUDPPortIsTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPublished(t, nil, 1)
		if s := r.Status(); s.SSU2 != SSU2Off || len(r.Info().Addresses) != 1 || !slices.ContainsFunc(s.Problems, func(p Problem) bool { return p.Kind == ProblemUDP }) {
			t.Errorf("Status with the default setting = %+v, want SSU2Off, one address and ProblemUDP", s)
		}
		if _, err := Start(t.Context(), Config{Dir: t.TempDir(), SSU2: SSU2Introducers, Network: r.config.Network}); err == nil {
			t.Error("Start with an explicit SSU2 setting succeeded, want an error")
		}
	})
}
