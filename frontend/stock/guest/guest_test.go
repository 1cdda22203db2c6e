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

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestGuest checks that a guest's frontend connects to its own balancer, serves SAM and stops when
// Guest.Run returns.
func TestGuest(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	first, second := s.startGuest(c, Config{Member: true}), s.startGuest(c, Config{Member: true, Publisher: true})
	for _, v := range []*testGuest{first, second} {
		v.checkHello(t)
		preface := make([]byte, 3)
		if _, err := (<-v.controlConns).Read(preface); err != nil || string(preface) != "PRI" {
			t.Errorf("the balancer read %q, %v; want the HTTP/2 preface", preface, err)
		}
	}
	if status := s.server.Status(); status.Guests != 2 || status.Backends["sam-1"] != 2 || status.Lingering != 0 {
		t.Errorf("server status = %+v, want 2 guests of sam-1 and none lingering", status)
	}
	if status := c.Status(); !status.Connected || status.Guests != 2 || status.Open != 2 {
		t.Errorf("client status = %+v, want connected with 2 open guests", status)
	}
	first.stop()
	if n := s.server.Status().Guests; n != 1 {
		t.Errorf("got %d guests immediately after stopping one of two, want 1", n)
	}
	if _, err := first.DialSAM(t.Context()); !errors.Is(err, net.ErrClosed) {
		t.Errorf("DialSAM on a stopped guest = %v, want net.ErrClosed", err)
	}
	second.checkHello(t)
	second.stop()
}

// TestRefusals checks that guests that the settings do not allow are refused with a reason, and are
// retried only rarely.
func TestRefusals(t *testing.T) {
	s := newSite(t, func(c *ServerConfig) {
		c.Publisher, c.MaxGuests, c.MaxPerBackend = false, 3, 2
		c.Backends = []string{"sam-1", "sam-2"}
	})
	c, stop := s.client("sam-1")
	defer stop()
	checkRefused := func(v *testGuest, want error, text string) {
		t.Helper()
		testkit.Until(t, "the guest is refused", func() bool {
			_, err := v.Open()
			return errors.Is(err, want) && strings.Contains(err.Error(), text)
		})
		v.stop()
	}
	checkRefused(s.startGuest(c, Config{Publisher: true}), ErrRefused, "router is a member, and accepts no guest that is a publisher")
	one, two := s.startGuest(c, Config{Member: true}), s.startGuest(c, Config{Member: true})
	testkit.Until(t, "both guests are open", func() bool { return one.isOpen() && two.isOpen() })
	checkRefused(s.startGuest(c, Config{Member: true}), ErrQuota, "--guests-per-backend")
	other, stopOther := s.client("sam-2")
	defer stopOther()
	three := s.startGuest(other, Config{Member: true})
	three.checkHello(t)
	checkRefused(s.startGuest(other, Config{Member: true}), ErrQuota, "--guests-max")
	stranger, stopStranger := s.client("sam-3")
	defer stopStranger()
	testkit.Until(t, "a backend that is not on the list is refused", func() bool {
		status := stranger.Status()
		return !status.Connected && strings.Contains(status.Error.Error(), "refused this backend")
	})
	if status := s.server.Status(); status.Guests != 3 || status.Refused < 3 {
		t.Errorf("server status = %+v, want 3 guests and at least 3 refusals", status)
	}
	for _, v := range []*testGuest{one, two, three} {
		v.stop()
	}
	if n := s.server.Status().Guests; n != 0 {
		t.Errorf("got %d guests after stopping all, want 0", n)
	}
}

// TestReconnect checks that a guest survives a brief disconnection of its backend, and that its
// frontend does not restart.
func TestReconnect(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.startGuest(c, Config{Member: true})
	v.checkHello(t)
	<-v.controlConns
	before := s.onlyGuest()
	s.resetConns("sam-1", false)
	testkit.Until(t, "the guest is open again", func() bool { return v.isOpen() && s.server.Status().Lingering == 0 })
	<-v.controlConns // the frontend reconnects to the balancer
	v.checkHello(t)
	if after := s.onlyGuest(); after != before {
		t.Error("the guest was replaced after reconnecting, want the same one")
	}
	v.stop()
}

// onlyGuest returns the server's guest. It fails the test unless there is exactly one.
func (s *site) onlyGuest() *guest {
	s.t.Helper()
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	if len(s.server.guests) != 1 {
		s.t.Fatalf("got %d guests, want 1", len(s.server.guests))
	}
	for _, g := range s.server.guests {
		return g
	}
	return nil
}

// TestGrace checks that a guest is removed if its backend does not reconnect within the grace
// period.
func TestGrace(t *testing.T) {
	s := newSite(t, func(c *ServerConfig) { c.Grace = 50 * time.Millisecond })
	c, stop := s.client("sam-1")
	v := s.startGuest(c, Config{Member: true})
	v.checkHello(t)
	s.resetConns("sam-1", true)
	testkit.Until(t, "the guest is removed", func() bool { return s.server.Status().Guests == 0 })
	testkit.Until(t, "the client notices the loss", func() bool {
		open, _ := v.Open()
		return !open
	})
	if _, err := v.DialSAM(timeout(t, time.Millisecond)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("DialSAM without a connection = %v, want context.DeadlineExceeded", err)
	}
	v.stop()
	stop()
}

func timeout(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// TestRestartedBackend checks that a restarted backend does not have to wait for the guests of its
// previous run to expire. Those guests could hold the session of the same Destination.
func TestRestartedBackend(t *testing.T) {
	s := newSite(t, func(c *ServerConfig) { c.Grace, c.MaxPerBackend = time.Hour, 1 })
	first, stopFirst := s.client("sam-1")
	v := s.startGuest(first, Config{Member: true})
	v.checkHello(t)
	s.resetConns("sam-1", true)
	testkit.Until(t, "the guest is lingering", func() bool { return s.server.Status().Lingering == 1 })
	v.stop()
	stopFirst()
	s.resetConns("sam-1", false)
	second, stopSecond := s.client("sam-1")
	defer stopSecond()
	w := s.startGuest(second, Config{Member: true})
	w.checkHello(t)
	if n := s.server.Status().Guests; n != 1 {
		t.Errorf("got %d guests, want only the new one", n)
	}
	w.stop()
}

// TestBackendsAreSeparate checks that a backend cannot reach a guest of another backend or of
// another process with the same name, nor reach a guest by guessing its ID.
func TestBackendsAreSeparate(t *testing.T) {
	s := newSite(t, nil)
	owner, stop := s.client("sam-1")
	defer stop()
	v := s.startGuest(owner, Config{Member: true})
	v.checkHello(t)
	for _, backend := range []string{"sam-1", "sam-2"} {
		other, stopOther := s.client(backend)
		testkit.Until(t, "the second client is connected", func() bool { return other.Status().Connected })
		session, _, _ := other.state()
		if _, _, err := other.request(t.Context(), session, header{kind: kindSAM, id: v.id}, nil, handshakeTimeout); !errors.Is(err, ErrUnknown) {
			t.Errorf("SAM request by %s for another client's guest = %v, want ErrUnknown", backend, err)
		}
		stopOther()
	}
	session, _, _ := owner.state()
	for _, h := range []header{{kind: kindSAM, id: v.id + 1}, {kind: kindControl, id: v.id}} {
		if _, _, err := owner.request(t.Context(), session, h, nil, handshakeTimeout); err == nil {
			t.Errorf("request %+v succeeded, want an error", h)
		}
	}
	other, stopOther := s.client("sam-2")
	other.instance = owner.instance // the owner's secret, but a different backend name
	testkit.Until(t, "the second client is connected", func() bool { return other.Status().Connected })
	session, _, _ = other.state()
	if _, _, err := other.request(t.Context(), session, header{kind: kindSAM, id: v.id}, nil, handshakeTimeout); !errors.Is(err, ErrUnknown) {
		t.Errorf("SAM request by another backend with the owner's secret = %v, want ErrUnknown", err)
	}
	stopOther()
	v.checkHello(t)
	v.stop()
}

// TestGarbage checks that a client that sends nothing, or sends garbage, does not disturb the
// server.
func TestGarbage(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.startGuest(c, Config{Member: true})
	v.checkHello(t)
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
			t.Errorf("reply to a garbage header = %v, want errHeader", err)
		}
		st.Close()
	}
	v.checkHello(t)
	v.stop()
}

// TestLookup checks lookups, which use a separate connection to the router.
func TestLookup(t *testing.T) {
	switches.SkipUnlessSlow(t)
	network := simnet.New(simnet.Config{Tunnels: simnet.TunnelTimes{First: time.Millisecond, Rest: time.Millisecond}, Logger: slog.New(slog.DiscardHandler)})
	peer := network.NewRemote(simnet.RemoteConfig{Profile: simnet.JavaI2P, Published: true})
	router := network.NewRouter(simnet.RouterConfig{Name: "router-1", Profile: simnet.JavaI2P})
	t.Cleanup(network.Close)
	s := newSite(t, func(c *ServerConfig) {
		c.Frontend = func() (frontend.Config, error) {
			return frontend.Config{Router: frontend.RouterConfig{Dial: router.DialI2CP}}, nil
		}
	})
	c, stop := s.client("sam-1")
	defer stop()
	name := peer.Destination().Base32()
	testkit.Until(t, "the lookup succeeds", func() bool {
		found, err := c.Lookup(t.Context(), name, false)
		return err == nil && found.Destination.Base32() == name && found.Options == nil
	})
	if found, err := c.Lookup(t.Context(), name, true); err != nil || found.Destination.Base32() != name {
		t.Errorf("Lookup with options = %+v, %v; want the peer's Destination", found, err)
	}
	for _, name := range []string{"nobody.i2p", strings.Repeat("x", 300)} {
		if _, err := c.Lookup(t.Context(), name, false); !errors.Is(err, i2cp.ErrNotFound) {
			t.Errorf("Lookup(%s) = %v, want ErrNotFound", name, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Lookup(ctx, name, false); err == nil {
		t.Error("Lookup with a canceled context succeeded, want an error")
	}
	router.Kill()
	if _, err := c.Lookup(t.Context(), name, false); err == nil || errors.Is(err, i2cp.ErrNotFound) {
		t.Errorf("Lookup with the router down = %v, want an error other than ErrNotFound", err)
	}
}

// TestPublisherServesNoSAM checks that both client and server refuse SAM for a guest that is only a
// publisher.
func TestPublisherServesNoSAM(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.startGuest(c, Config{Publisher: true})
	testkit.Until(t, "the guest is open", v.isOpen)
	if err := v.hello(); !errors.Is(err, frontend.ErrPublisherOnly) {
		t.Errorf("HELLO = %v, want ErrPublisherOnly", err)
	}
	session, _, _ := c.state()
	if _, _, err := c.request(t.Context(), session, header{kind: kindSAM, id: v.id}, nil, handshakeTimeout); !errors.Is(err, ErrRefused) {
		t.Errorf("SAM request = %v, want ErrRefused", err)
	}
	v.stop()
}

// TestConfigs checks that invalid settings are rejected at startup.
func TestConfigs(t *testing.T) {
	template := func() (frontend.Config, error) { return frontend.Config{}, nil }
	for _, cfg := range []ServerConfig{{}, {Frontend: template}, {Member: true}, {Frontend: template, Member: true, MaxGuests: -1}} {
		if _, err := NewServer(cfg); !errors.Is(err, ErrConfig) {
			t.Errorf("NewServer(%+v) = %v, want ErrConfig", cfg, err)
		}
	}
	if _, err := NewClient(ClientConfig{}); !errors.Is(err, ErrConfig) {
		t.Errorf("NewClient with an empty config = %v, want ErrConfig", err)
	}
	s := newSite(t, nil)
	if err := s.server.Serve(t.Context(), memconn.Listen("guests")); !errors.Is(err, ErrConfig) {
		t.Errorf("Serve without TLS = %v, want ErrConfig", err)
	}
}

// TestTooEarly checks that a guest that is requested before the frontend is ready is retried.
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
	v := s.startGuest(c, Config{Member: true})
	testkit.Until(t, "the guest reports that the router is not ready", func() bool {
		_, err := v.Open()
		return err != nil && strings.Contains(err.Error(), "is being tested")
	})
	ready.Store(true)
	testkit.Until(t, "the guest is open", v.isOpen)
	v.stop()
}

// TestStreamDeadline checks that a stream returns os.ErrDeadlineExceeded after its deadline, and
// that Close interrupts a read.
func TestStreamDeadline(t *testing.T) {
	s := newSite(t, nil)
	c, stop := s.client("sam-1")
	defer stop()
	v := s.startGuest(c, Config{Member: true})
	testkit.Until(t, "the guest is open", v.isOpen)
	conn, err := v.DialSAM(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	conn.SetReadDeadline(time.Now().Add(time.Millisecond))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Read after the deadline = %v, want os.ErrDeadlineExceeded", err)
	}
	conn.SetReadDeadline(time.Time{})
	read := make(chan error)
	go func() {
		_, err := conn.Read(make([]byte, 1))
		read <- err
	}()
	conn.Close()
	if err := <-read; err == nil {
		t.Error("Read succeeded after Close, want an error")
	}
	v.stop()
}

// TestTLS checks that only backends of the same cluster are accepted.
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
	defer s.start(func(ctx context.Context) {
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
		{"backend that expects another frontend", pki.ClientTLS(node(t, ca, pki.Backend, "sam-1"), pki.Frontend, "router-2"), false},
		{"frontend", pki.ClientTLS(node(t, ca, pki.Frontend, "router-2"), pki.Frontend, ""), false},
		{"operator", pki.ClientTLS(node(t, ca, pki.Operator, "anna"), pki.Frontend, ""), false},
		{"backend of another cluster", skipVerify(pki.ClientTLS(node(t, foreign, pki.Backend, "sam-1"), pki.Frontend, "")), false},
		{"no certificate", &tls.Config{InsecureSkipVerify: true}, false},
	} {
		t.Run(test.name, func(t *testing.T) { s.checkAccepted(t, ln, test.tls, test.ok) })
	}
	// The server counts a refusal only after it has notified the client.
	testkit.Until(t, "all refusals are counted", func() bool { return s.server.Status().Refused >= 5 })
	if status := s.server.Status(); status.Guests != 0 {
		t.Errorf("server status = %+v, want no guests", status)
	}
}

// checkAccepted checks that a client with the given TLS configuration is accepted if ok is true,
// and refused otherwise.
func (s *site) checkAccepted(t *testing.T, ln *memconn.Listener, tlsConfig *tls.Config, ok bool) {
	t.Helper()
	c, err := NewClient(ClientConfig{Name: "router-1", Dial: ln.Dial, TLS: tlsConfig, Logger: s.logger()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.start(c.Run)()
	if !ok {
		testkit.Until(t, "the client is refused", func() bool { return c.Status().Error != nil && c.Status().Error != errNotConnected })
		if c.Status().Connected {
			t.Error("the client is connected, want it refused")
		}
		return
	}
	v := s.startGuest(c, Config{Member: true})
	v.checkHello(t)
	v.stop()
}

// TestOtherPort checks that the client rejects a TLS server that does not negotiate the guest
// protocol.
func TestOtherPort(t *testing.T) {
	ca := newCA(t)
	s := newSite(t, nil)
	ln := memconn.Listen("SAM")
	secured := tls.NewListener(ln, pki.DemandTLS(node(t, ca, pki.Frontend, "router-1"), []pki.Role{pki.Backend}))
	stop := s.start(func(ctx context.Context) {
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
	defer s.start(c.Run)()
	testkit.Until(t, "the client reports errOtherPort", func() bool { return errors.Is(c.Status().Error, errOtherPort) })
}

// skipVerify makes c accept any server, so that a refusal can only come from the server.
func skipVerify(c *tls.Config) *tls.Config {
	c.VerifyConnection = nil
	return c
}

// TestSilence checks that clients that never finish their handshake do not block others.
func TestSilence(t *testing.T) {
	creds := node(t, newCA(t), pki.Frontend, "router-1")
	s := newSite(t, func(c *ServerConfig) {
		c.TLS = pki.DemandTLS(creds, []pki.Role{pki.Backend}, ALPN)
		c.BackendName = func(*x509.Certificate) (string, error) { return "sam-1", nil }
	})
	ln := memconn.Listen("guests")
	stop := s.start(func(ctx context.Context) { _ = s.server.Serve(ctx, ln) })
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
	first.SetReadDeadline(time.Now().Add(testkit.HangLimit))
	if _, err := first.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
		t.Errorf("Read on the first of 600 idle connections = %v, want it closed by the server", err)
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
