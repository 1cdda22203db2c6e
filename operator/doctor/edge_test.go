package doctor

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// edgeAddr is the address in the RouterInfo of edgetest.WriteDir.
const edgeAddr = "127.0.0.1:9"

// A fakeEdge is an NTCP2 listener with an i2pd's directory. Like i2pd, it greets a new
// peer with its RouterInfo.
type fakeEdge struct {
	dir       string
	listener  *memconn.Listener
	transport *ntcp2.Transport
}

func (e *fakeEdge) Listen(netip.AddrPort) (net.Listener, error) { return e.listener, nil }

func (e *fakeEdge) Dial(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

// addEdge adds a listening edge to the setup. change may modify its RouterInfo.
func (s *setup) addEdge(change func(*i2p.RouterInfo)) *fakeEdge {
	keys, addr := testkit.Must(ntcp2.GenerateKeys()), netip.MustParseAddrPort(edgeAddr)
	e := &fakeEdge{listener: memconn.Listen("edge")}
	e.dir = edgetest.WriteDir(s.t, func(ri *i2p.RouterInfo) {
		ri.Addresses = []i2p.RouterAddress{keys.Address(addr)}
		change(ri)
	})
	e.write(s.t, "i2pd.conf", "")
	info := testkit.Must(i2p.ParseRouterInfo(testkit.Must(os.ReadFile(filepath.Join(e.dir, "router.info")))))
	e.transport = testkit.Must(ntcp2.New(ntcp2.Config{
		Private: true, Router: info.Hash(), Keys: keys, Info: func() *i2p.RouterInfo { return info },
		Listen: []netip.AddrPort{addr}, Sockets: e, Logger: slog.New(slog.DiscardHandler),
	}))
	e.transport.Serve()
	s.t.Cleanup(func() { e.transport.Close() })
	s.cfg.Edges, s.dials[edgeAddr] = []Edge{{Dir: e.dir}}, e.listener.Dial
	s.cfg.EdgeSources = func() ([]netip.Addr, error) { return nil, nil }
	return e
}

func (e *fakeEdge) write(t *testing.T, name, content string) {
	testkit.WriteFile(t, filepath.Join(e.dir, name), content, 0o640)
}

func option(key, value string) func(*i2p.RouterInfo) {
	return func(ri *i2p.RouterInfo) { ri.Options[key] = value }
}

var suitable = option("caps", "XR")

// withEdge returns a function that adds an edge with the given RouterInfo capabilities to a setup.
func withEdge(caps string, listens bool) func(*setup) {
	return func(s *setup) {
		s.addEdge(option("caps", caps))
		if !listens {
			delete(s.dials, edgeAddr)
		}
	}
}

// withEdgeAhead adds an edge whose time is ahead of the machine's clock.
func withEdgeAhead(offset time.Duration) func(*setup) {
	return func(s *setup) {
		s.addEdge(suitable)
		s.cfg.greetEdge = func(p *edgeProbe, _ context.Context) error {
			p.setClockOffset(i2p.Hash{}, offset)
			if offset > time.Minute {
				return errors.New("refused")
			}
			return nil
		}
	}
}

// withFixedAddress adds a working edge on a machine that has the link address of release 0.6.
func withFixedAddress(s *setup) {
	s.addEdge(suitable)
	s.cfg.EdgeSources = func() ([]netip.Addr, error) { return []netip.Addr{linkaddr.Fixed}, nil }
	s.cfg.greetEdge = func(*edgeProbe, context.Context) error { return nil }
}

func hangUp(context.Context) (net.Conn, error) {
	client, server := memconn.Pair("edge")
	server.Reset()
	return client, nil
}

func withEdgeThatHangsUp(s *setup) {
	s.addEdge(suitable)
	s.dials[edgeAddr] = hangUp
}

// withFutureFloodfill adds an edge that has saved an Onelease router, and is a floodfill after a restart.
func withFutureFloodfill(s *setup) {
	e := s.addEdge(suitable)
	e.write(s.t, "i2pd.conf", "floodfill = true\n")
	_, hidden, err := newHiddenRouter(2)
	testkit.Check(s.t, err)
	e.write(s.t, "netDb/rA/routerInfo-ours.dat", string(hidden.Bytes()))
	e.write(s.t, "netDb/rA/routerInfo-other.dat", string(testkit.Must(os.ReadFile(filepath.Join(e.dir, "router.info")))))
}

// A privateConn comes from the address of a container's bridge.
type privateConn struct{ net.Conn }

func (privateConn) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(172, 17, 0, 1)} }

// A brokenConn calls fail instead of reading, once both of the dialer's handshake messages are written.
type brokenConn struct {
	net.Conn
	writes atomic.Int32
	fail   func(net.Conn)
}

func (c *brokenConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

func (c *brokenConn) Read(b []byte) (int, error) {
	if c.writes.Load() < 2 {
		return c.Conn.Read(b)
	}
	c.fail(c.Conn)
	return 0, io.EOF
}

func afterHandshake(fail func(net.Conn)) func(*setup) {
	return func(s *setup) {
		e := s.addEdge(suitable)
		s.dials[edgeAddr] = func(ctx context.Context) (net.Conn, error) {
			conn, err := e.listener.Dial(ctx)
			return &brokenConn{Conn: conn, fail: fail}, err
		}
	}
}

func resultsOf(report Report, check string) []Result {
	return slices.DeleteFunc(report.Results, func(r Result) bool { return r.Check != check })
}

func TestEdgeVerdicts(t *testing.T) {
	with := func(change func(*i2p.RouterInfo)) func(*setup) { return func(s *setup) { s.addEdge(change) } }
	for _, test := range []struct {
		name  string
		plant func(*setup)
		state State
		text  string
	}{
		{"suitable", with(suitable), OK, "completed a handshake"},
		{"too old", with(option("router.version", "0.9.57")), Fail, "apt install i2pd"},
		{"floodfill", with(option("caps", "XfR")), Fail, "floodfill = false"},
		{"no transit", with(option("caps", "XRG")), Warn, "notransit = false"},
		{"slow", with(option("caps", "OR")), Warn, "bandwidth = X"},
		{"congested", with(option("caps", "XRD")), Warn, "transittunnels = "},
		{"no NTCP2", with(func(ri *i2p.RouterInfo) { ri.Addresses = nil }), Fail, "[ntcp2]"},
		{"behind a NAT", with(func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["host"] = "91.1.1.2" }), Fail, "onelease-edge-address"},
		{"fixed link address", withFixedAddress, Warn, "fixed address 192.175.48.201"},
		{"no IV", func(s *setup) { s.addEdge(suitable).write(s.t, "ntcp2.keys", "") }, Warn, "until i2pd finds itself firewalled"},
		{"stale", with(func(ri *i2p.RouterInfo) { ri.Published = time.Now().Add(-3 * time.Hour) }), Warn, "systemctl start i2pd"},
		{"reseeding", withEdge("XR", false), Fail, "may be reseeding"},
		{"unreadable", func(s *setup) { s.cfg.Edges = []Edge{{Dir: s.t.TempDir()}} }, Fail, "/var/lib/i2pd"},
		{"Java", func(s *setup) { s.addEdge(suitable).write(s.t, "router.config", "") }, Fail, "I2CP"},
		{"metered", func(s *setup) { s.addEdge(option("caps", "PR")).write(s.t, "i2pd.conf", "bandwidth = 300") }, OK, "300 KB/s"},
		{"future floodfill", withFutureFloodfill, Fail, "rA/routerInfo-ours.dat; stop i2pd"},
		{"clock", withEdgeAhead(90 * time.Second), Fail, "1m30s ahead of this machine"},
		{"another program", withEdgeThatHangsUp, Fail, "not the i2pd of this directory"},
		{"silent", afterHandshake(func(c net.Conn) { io.Copy(io.Discard, c) }), Fail, "does not reply"},
		{"untrusted", afterHandshake(func(c net.Conn) { c.Close() }), Fail, "trust.routers"},
		{"private source", func(s *setup) {
			s.addEdge(suitable)
			s.dials[edgeAddr] = func(ctx context.Context) (net.Conn, error) {
				conn, err := hangUp(ctx)
				return privateConn{conn}, err
			}
		}, Fail, "refuses connections from 172.17.0.1"},
		{"another handshake is pending", func(s *setup) {
			e, until := s.addEdge(suitable), time.Now().Add(33*time.Second)
			s.dials[edgeAddr] = func(ctx context.Context) (net.Conn, error) {
				if time.Now().Before(until) {
					return hangUp(ctx)
				}
				return e.listener.Dial(ctx)
			}
		}, OK, "completed a handshake"},
	} {
		got := resultsOf(inSetup(t, func(s *setup) {
			s.cfg.Routers = nil
			test.plant(s)
		}), checkEdge)
		if len(got) != 1 || got[0].State != test.state || !strings.Contains(got[0].Found, test.text) {
			t.Errorf("%s: results = %+v, want one with state %s and the text %q", test.name, got, test.state, test.text)
		}
	}
}

func TestRefusedEdgeIsNotContacted(t *testing.T) {
	inSetup(t, func(s *setup) {
		s.addEdge(option("caps", "XfR"))
		s.dials[edgeAddr] = func(ctx context.Context) (net.Conn, error) {
			t.Error("doctor connected to a floodfill")
			return hangUp(ctx)
		}
	})
}

// TestEdgeAdmitsWhatIsNotChecked checks that an edge gets a row for each check that it lacks.
func TestEdgeAdmitsWhatIsNotChecked(t *testing.T) {
	report := inSetup(t, func(s *setup) {
		s.cfg.Routers, s.cfg.Life = nil, Running
		e := s.addEdge(option("router.version", "0.9.72"))
		testkit.Check(t, os.Remove(filepath.Join(e.dir, "i2pd.conf")))
	})
	for _, want := range []struct{ check, text string }{
		{checkEdge, "no i2pd.conf was found"}, {checkEdge, "newer than"}, {checkTunnels, "not checked"},
		{checkNetDB, "not checked"}, {checkDuplicate, "another machine"}, {checkDuplicate, "tunnels were not checked"},
	} {
		matches := func(r Result) bool {
			return r.Check == want.check && r.State == Unknown && strings.Contains(r.Found, want.text)
		}
		if !slices.ContainsFunc(report.Results, matches) {
			t.Errorf("results = %+v, want check %s unknown with %q", report.Results, want.check, want.text)
		}
	}
}

func TestOldTunnelBehindEdge(t *testing.T) {
	const server = "[blog]\ntype = http\nhost = 127.0.0.1\nport = 80\nkeys = "
	for _, test := range []struct {
		file, content string
		want          State
	}{
		{"tunnels.conf", server + "site.dat", Fail},
		{"tunnels.d/blog.conf", server + "site.dat", Fail},
		{"tunnels.d/blog.conf.old", server + "site.dat", OK},
		{"tunnels.conf", server + "other.dat", OK},
		{"tunnels.conf", server + "transient", OK},
		{"tunnels.conf", server + "missing.dat", Unknown},
	} {
		got := resultsOf(inSetup(t, func(s *setup) {
			s.cfg.Routers, s.cfg.Life = nil, Stopped
			e := s.addEdge(suitable)
			e.write(s.t, test.file, test.content)
			e.write(s.t, "site.dat", string(s.keys.Bytes()))
			e.write(s.t, "other.dat", string(testkit.Keys(t).Bytes()))
		}), checkDuplicate)
		if len(got) == 0 || got[0].State != test.want {
			t.Errorf("%s with %q: results = %+v, want the first to be %s", test.file, test.content, got, test.want)
		}
	}
}

// A new i2pd in a container knows few routers, so its closed port has two possible causes.
func TestClosedPortOfRunningEdge(t *testing.T) {
	p := edgeProbe{addr: edgeAddr, edge: &edgedir.Edge{Dir: t.TempDir(), Running: true}}
	_, found := p.diagnose(syscall.ECONNREFUSED)
	for _, want := range []string{"may be reseeding", "in a container, publish the port"} {
		if !strings.Contains(found, want) {
			t.Errorf("diagnosis = %q, want it to contain %q", found, want)
		}
	}
	if strings.Contains(found, "restart") {
		t.Errorf("diagnosis = %q, want no advice to restart, which begins the reseeding again", found)
	}
}
