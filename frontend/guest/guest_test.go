package guest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/lib/memconn"
	"github.com/onelease/onelease/internal/testkit"
)

// A guest's frontend calls its own balancer, serves SAM, and ends with Guest.Run.
func TestGuest(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	first, second := s.visit(c, Config{Member: true}), s.visit(c, Config{Member: true, Publisher: true})
	for _, v := range []*visit{first, second} {
		v.greets(t)
		preface := make([]byte, 3)
		if _, err := (<-v.calls).Read(preface); err != nil || string(preface) != "PRI" {
			t.Errorf("the balancer hears %q, %v: want HTTP/2", preface, err)
		}
	}
	if status := s.server.Status(); status.Guests != 2 || status.Backends["sam-1"] != 2 || status.Lingering != 0 {
		t.Errorf("status %+v", status)
	}
	if status := c.Status(); !status.Connected || status.Guests != 2 || status.Open != 2 {
		t.Errorf("client's status %+v", status)
	}
	first.stop()
	if n := s.server.Status().Guests; n != 1 {
		t.Errorf("%d guests right after one of two has ended", n)
	}
	if _, err := first.DialSAM(t.Context()); !errors.Is(err, net.ErrClosed) {
		t.Errorf("SAM of one that has ended: %v", err)
	}
	second.greets(t)
	second.stop()
}

// Guests that the settings do not allow are refused with a reason, and tried again rarely.
func TestRefusals(t *testing.T) {
	s := newSite(t, func(c *ServerConfig) {
		c.Publisher, c.MaxGuests, c.MaxPerBackend = false, 3, 2
		c.Backends = []string{"sam-1", "sam-2"}
	})
	c, stop := s.client("sam-1")
	defer stop()
	reason := func(v *visit, want error, text string) {
		t.Helper()
		testkit.Until(t, "it is refused", func() bool {
			_, err := v.Open()
			return errors.Is(err, want) && strings.Contains(err.Error(), text)
		})
		v.stop()
	}
	reason(s.visit(c, Config{Publisher: true}), ErrRefused, "router is a member, and accepts no guest that is a publisher")
	one, two := s.visit(c, Config{Member: true}), s.visit(c, Config{Member: true})
	testkit.Until(t, "both are open", func() bool { return one.isOpen() && two.isOpen() })
	reason(s.visit(c, Config{Member: true}), ErrQuota, "--guests-per-backend")
	other, stopOther := s.client("sam-2")
	defer stopOther()
	three := s.visit(other, Config{Member: true})
	three.greets(t)
	reason(s.visit(other, Config{Member: true}), ErrQuota, "--guests-max")
	stranger, stopStranger := s.client("sam-3")
	defer stopStranger()
	testkit.Until(t, "a backend that is not on the list is refused", func() bool {
		status := stranger.Status()
		return !status.Connected && strings.Contains(status.Error.Error(), "refused this backend")
	})
	if status := s.server.Status(); status.Guests != 3 || status.Refused < 3 {
		t.Errorf("status %+v", status)
	}
	for _, v := range []*visit{one, two, three} {
		v.stop()
	}
	if n := s.server.Status().Guests; n != 0 {
		t.Errorf("%d guests at the end", n)
	}
}

// A guest stays while its backend is away for a moment, and its frontend does not restart.
func TestReconnect(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.visit(c, Config{Member: true})
	v.greets(t)
	<-v.calls
	before := s.only()
	s.cut("sam-1", false)
	testkit.Until(t, "it is open again", func() bool { return v.isOpen() && s.server.Status().Lingering == 0 })
	<-v.calls // its frontend calls again
	v.greets(t)
	if after := s.only(); after != before {
		t.Error("the frontend is another one")
	}
	v.stop()
}

// only is the only guest.
func (s *site) only() *guest {
	s.t.Helper()
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	if len(s.server.guests) != 1 {
		s.t.Fatalf("%d guests, want one", len(s.server.guests))
	}
	for _, g := range s.server.guests {
		return g
	}
	return nil
}

// A guest ends if its backend stays away.
func TestGrace(t *testing.T) {
	s := newSite(t, func(c *ServerConfig) { c.Grace = 50 * time.Millisecond })
	c, stop := s.client("sam-1")
	v := s.visit(c, Config{Member: true})
	v.greets(t)
	s.cut("sam-1", true)
	testkit.Until(t, "the guest has ended", func() bool { return s.server.Status().Guests == 0 })
	if _, err := v.DialSAM(timeout(t, time.Millisecond)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("SAM without a connection: %v", err)
	}
	v.stop()
	stop()
}

func timeout(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// A restarted backend does not wait until the guests of its last run end by themselves, since
// these could have the session of the same Destination.
func TestRestartedBackend(t *testing.T) {
	s := newSite(t, func(c *ServerConfig) { c.Grace, c.MaxPerBackend = time.Hour, 1 })
	first, stopFirst := s.client("sam-1")
	v := s.visit(first, Config{Member: true})
	v.greets(t)
	s.cut("sam-1", true)
	testkit.Until(t, "it lingers", func() bool { return s.server.Status().Lingering == 1 })
	v.stop()
	stopFirst()
	s.cut("sam-1", false)
	second, stopSecond := s.client("sam-1")
	defer stopSecond()
	w := s.visit(second, Config{Member: true})
	w.greets(t)
	if n := s.server.Status().Guests; n != 1 {
		t.Errorf("%d guests, want the new one", n)
	}
	w.stop()
}

// No backend reaches a guest of another backend, of another process with the same name, or by a
// guessed ID.
func TestBackendsAreSeparate(t *testing.T) {
	s := newSite(t, nil)
	owner, stop := s.client("sam-1")
	defer stop()
	v := s.visit(owner, Config{Member: true})
	v.greets(t)
	for _, backend := range []string{"sam-1", "sam-2"} {
		thief, stopThief := s.client(backend)
		testkit.Until(t, "it is connected", func() bool { return thief.Status().Connected })
		session, _, _ := thief.state()
		if _, _, err := thief.request(t.Context(), session, header{kind: kindSAM, id: v.id}, nil, handshakeTimeout); !errors.Is(err, ErrUnknown) {
			t.Errorf("SAM of another's guest, as %s: %v", backend, err)
		}
		stopThief()
	}
	session, _, _ := owner.state()
	for _, h := range []header{{kind: kindSAM, id: v.id + 1}, {kind: kindControl, id: v.id}} {
		if _, _, err := owner.request(t.Context(), session, h, nil, handshakeTimeout); err == nil {
			t.Errorf("%+v is taken", h)
		}
	}
	thief, stopThief := s.client("sam-2")
	thief.instance = owner.instance // stolen, but the name differs
	testkit.Until(t, "it is connected", func() bool { return thief.Status().Connected })
	session, _, _ = thief.state()
	if _, _, err := thief.request(t.Context(), session, header{kind: kindSAM, id: v.id}, nil, handshakeTimeout); !errors.Is(err, ErrUnknown) {
		t.Errorf("with its secret: %v", err)
	}
	stopThief()
	v.greets(t)
	v.stop()
}

// A client that sends nothing, or garbage, costs little and does no harm.
func TestGarbage(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.visit(c, Config{Member: true})
	v.greets(t)
	for _, text := range []string{"", "GET / HTTP/1.1\r\n\r\n", strings.Repeat("\x00", 100)} {
		conn, err := s.dial("sam-1")
		if err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write([]byte(text))
		conn.Close()
	}
	session, _, _ := c.state()
	for range 20 {
		st, err := session.OpenStream()
		if err != nil {
			t.Fatal(err)
		}
		_, _ = st.Write([]byte(strings.Repeat("\xff", headerSize)))
		if _, err := readReply(stream{st}); !strings.Contains(err.Error(), errHeader.Error()) {
			t.Errorf("garbage: %v", err)
		}
		st.Close()
	}
	v.greets(t)
	v.stop()
}

// A lookup uses a separate connection to the router.
func TestLookup(t *testing.T) {
	network := simnet.New(simnet.Config{Tunnels: simnet.TunnelTimes{First: time.Millisecond, Rest: time.Millisecond}, Logger: slog.New(slog.DiscardHandler)})
	remote := network.NewRemote(simnet.RemoteConfig{Profile: simnet.JavaI2P, Published: true})
	router := network.NewRouter(simnet.RouterConfig{Name: "router-1", Profile: simnet.JavaI2P})
	t.Cleanup(network.Close)
	s := newSite(t, func(c *ServerConfig) {
		c.Frontend = func() (frontend.Config, error) {
			return frontend.Config{Router: frontend.RouterConfig{Dial: router.DialI2CP}}, nil
		}
	})
	c, stop := s.client("sam-1")
	defer stop()
	name := remote.Destination().Base32()
	testkit.Until(t, "it is found", func() bool {
		found, err := c.Lookup(t.Context(), name, false)
		return err == nil && found.Destination.Base32() == name && found.Options == nil
	})
	if found, err := c.Lookup(t.Context(), name, true); err != nil || found.Destination.Base32() != name {
		t.Errorf("with its options: %+v, %v", found, err)
	}
	for _, name := range []string{"nobody.i2p", strings.Repeat("x", 300)} {
		if _, err := c.Lookup(t.Context(), name, false); !errors.Is(err, i2cp.ErrNotFound) {
			t.Errorf("%s: %v", name, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Lookup(ctx, name, false); err == nil {
		t.Error("a lookup that was given up succeeds")
	}
	router.Kill()
	if _, err := c.Lookup(t.Context(), name, false); err == nil || errors.Is(err, i2cp.ErrNotFound) {
		t.Errorf("a router that is down: %v", err)
	}
}

// Both ends refuse SAM for a guest that only publishes.
func TestPublisherServesNoSAM(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.visit(c, Config{Publisher: true})
	testkit.Until(t, "it is open", v.isOpen)
	if err := v.hello(); !errors.Is(err, frontend.ErrPublisherOnly) {
		t.Error(err)
	}
	session, _, _ := c.state()
	if _, _, err := c.request(t.Context(), session, header{kind: kindSAM, id: v.id}, nil, handshakeTimeout); !errors.Is(err, ErrRefused) {
		t.Error(err)
	}
	v.stop()
}

// Invalid settings are refused at the start.
func TestConfigs(t *testing.T) {
	template := func() (frontend.Config, error) { return frontend.Config{}, nil }
	for _, cfg := range []ServerConfig{{}, {Frontend: template}, {Member: true}, {Frontend: template, Member: true, MaxGuests: -1}} {
		if _, err := NewServer(cfg); !errors.Is(err, ErrConfig) {
			t.Errorf("%+v: %v", cfg, err)
		}
	}
	if _, err := NewClient(ClientConfig{}); !errors.Is(err, ErrConfig) {
		t.Error(err)
	}
	s := newSite(t, nil)
	if err := s.server.Serve(t.Context(), memconn.Listen("guests")); !errors.Is(err, ErrConfig) {
		t.Errorf("Serve without TLS: %v", err)
	}
}

// A guest that comes before the frontend is ready is tried again.
func TestTooEarly(t *testing.T) {
	var ready atomic.Bool
	s := newSite(t, func(c *ServerConfig) {
		template := c.Frontend
		c.Frontend = func() (frontend.Config, error) {
			if ready.Load() {
				return template()
			}
			return frontend.Config{}, errors.New("the router is being tested")
		}
	})
	c, stop := s.client("sam-1")
	defer stop()
	v := s.visit(c, Config{Member: true})
	testkit.Until(t, "it is told so", func() bool {
		_, err := v.Open()
		return err != nil && strings.Contains(err.Error(), "is being tested")
	})
	ready.Store(true)
	testkit.Until(t, "it is open", v.isOpen)
	v.stop()
}

// A stream returns the usual error after its deadline.
func TestStreamDeadline(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.visit(c, Config{Member: true})
	testkit.Until(t, "it is open", v.isOpen)
	conn, err := v.DialSAM(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	conn.SetReadDeadline(time.Now().Add(time.Millisecond))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error(err)
	}
	conn.SetReadDeadline(time.Time{})
	read := make(chan error)
	go func() {
		_, err := conn.Read(make([]byte, 1))
		read <- err
	}()
	conn.Close()
	if err := <-read; err == nil {
		t.Error("a read went on after Close")
	}
	v.stop()
}

// Only backends of the cluster are accepted.
func TestTLS(t *testing.T) {
	ca, foreign := newCA(t), newCA(t)
	creds := node(t, ca, pki.Frontend, "router-1")
	s := newSite(t, func(c *ServerConfig) {
		c.TLS = pki.DemandTLS(creds, []pki.Role{pki.Backend}, ALPN)
		c.BackendName = func(cert *x509.Certificate) (string, error) {
			id, err := pki.IdentityOf(cert)
			return id.Name, err
		}
	})
	ln := memconn.Listen("guests")
	defer s.running(func(ctx context.Context) {
		if err := s.server.Serve(ctx, ln); err != nil {
			t.Error(err)
		}
	})()
	for _, test := range []struct {
		name string
		tls  *tls.Config
		ok   bool
	}{
		{"backend", pki.ClientTLS(node(t, ca, pki.Backend, "sam-1"), pki.Frontend, "router-1"), true},
		{"backend that wants another frontend", pki.ClientTLS(node(t, ca, pki.Backend, "sam-1"), pki.Frontend, "router-2"), false},
		{"frontend", pki.ClientTLS(node(t, ca, pki.Frontend, "router-2"), pki.Frontend, ""), false},
		{"operator", pki.ClientTLS(node(t, ca, pki.Operator, "anna"), pki.Frontend, ""), false},
		{"backend of another cluster", blunt(pki.ClientTLS(node(t, foreign, pki.Backend, "sam-1"), pki.Frontend, "")), false},
		{"nobody", &tls.Config{InsecureSkipVerify: true}, false},
	} {
		t.Run(test.name, func(t *testing.T) { s.tries(t, ln, test.tls, test.ok) })
	}
	// The server counts a refusal after it has told the client.
	testkit.Until(t, "all refusals are counted", func() bool { return s.server.Status().Refused >= 5 })
	if status := s.server.Status(); status.Guests != 0 {
		t.Errorf("status %+v", status)
	}
}

// tries reports whether a connection with that certificate is accepted.
func (s *site) tries(t *testing.T, ln *memconn.Listener, secure *tls.Config, ok bool) {
	t.Helper()
	c, err := NewClient(ClientConfig{Name: "router-1", Dial: ln.Dial, TLS: secure, Logger: s.logger()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.running(c.Run)()
	if !ok {
		testkit.Until(t, "it is refused", func() bool { return c.Status().Error != nil && c.Status().Error != errNotConnected })
		if c.Status().Connected {
			t.Error("it is connected")
		}
		return
	}
	v := s.visit(c, Config{Member: true})
	v.greets(t)
	v.stop()
}

// Both ends refuse TLS with another protocol.
func TestOtherPort(t *testing.T) {
	ca := newCA(t)
	s := newSite(t, nil)
	ln := memconn.Listen("SAM")
	secured := tls.NewListener(ln, pki.DemandTLS(node(t, ca, pki.Frontend, "router-1"), []pki.Role{pki.Backend}))
	stop := s.running(func(ctx context.Context) {
		defer context.AfterFunc(ctx, func() { secured.Close() })()
		for {
			conn, err := secured.Accept()
			if err != nil {
				return
			}
			_ = conn.(*tls.Conn).Handshake()
			defer conn.Close()
		}
	})
	defer stop()
	c, err := NewClient(ClientConfig{
		Name: "router-1", Dial: ln.Dial, TLS: pki.ClientTLS(node(t, ca, pki.Backend, "sam-1"), pki.Frontend, ""), Logger: s.logger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.running(c.Run)()
	testkit.Until(t, "it says so", func() bool { return errors.Is(c.Status().Error, errOtherPort) })
}

// blunt accepts any server, so that the server has to refuse.
func blunt(c *tls.Config) *tls.Config {
	c.VerifyConnection = nil
	return c
}

// Clients that never finish their handshake do not block others.
func TestSilence(t *testing.T) {
	creds := node(t, newCA(t), pki.Frontend, "router-1")
	s := newSite(t, func(c *ServerConfig) {
		c.TLS = pki.DemandTLS(creds, []pki.Role{pki.Backend}, ALPN)
		c.BackendName = func(*x509.Certificate) (string, error) { return "sam-1", nil }
	})
	ln := memconn.Listen("guests")
	stop := s.running(func(ctx context.Context) { _ = s.server.Serve(ctx, ln) })
	var first net.Conn
	for range 600 {
		conn, err := ln.Dial(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if first == nil {
			first = conn
		}
	}
	first.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := first.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
		t.Errorf("the first of 600 silent ones: %v", err)
	}
	stop()
}

func newCA(t testing.TB) *pki.CA {
	t.Helper()
	ca, err := pki.NewCA(pki.NewCluster())
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func node(t testing.TB, ca *pki.CA, role pki.Role, name string) *pki.Reloader {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Issue(pki.Identity{Cluster: ca.Cluster(), Role: role, Name: name}, key.Public(), 0, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	creds, err := pki.NewCredentials(key, cert, ca.CertPEM())
	if err != nil {
		t.Fatal(err)
	}
	return pki.Static(creds)
}
