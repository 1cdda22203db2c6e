package pki

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestBothSidesKnowEachOther(t *testing.T) {
	ca := newTestCA(t)
	b, f := node(t, ca, Balancer, "b1"), node(t, ca, Frontend, "f1")
	server, client := handshake(t, ServerTLS(Static(b), "h2"), ClientTLS(Static(f), "", "b1", "h2"))
	if server.err != nil || client.err != nil {
		t.Fatalf("handshake failed: server %v, client %v", server.err, client.err)
	}
	if id, ok := PeerIdentity(server.ConnectionState()); !ok || id != f.Identity() {
		t.Errorf("server: PeerIdentity = %v, %v; want %v", id, ok, f.Identity())
	}
	if id, ok := PeerIdentity(client.ConnectionState()); !ok || id != b.Identity() {
		t.Errorf("client: PeerIdentity = %v, %v; want %v", id, ok, b.Identity())
	}
	if state := client.ConnectionState(); state.NegotiatedProtocol != "h2" || state.Version != tls.VersionTLS13 {
		t.Errorf("negotiated protocol %q and TLS version %x, want h2 and TLS 1.3", state.NegotiatedProtocol, state.Version)
	}
	exchange(t, server, client)
}

func TestClientRefusesServer(t *testing.T) {
	ca, other := newTestCA(t), newTestCA(t)
	sameCluster := newTestCAOf(t, ca.Cluster())
	self := Static(node(t, ca, Frontend, "f1"))
	for name, c := range map[string]struct {
		server *Credentials
		role   Role
		name   string
		want   error
	}{
		"wrong CA":                     {node(t, sameCluster, Balancer, "b1"), "", "", ErrUntrusted},
		"another cluster":              {node(t, other, Balancer, "b1"), "", "", ErrCluster},
		"frontend instead of balancer": {node(t, ca, Frontend, "b1"), "", "b1", ErrRole},
		"balancer instead of backend":  {node(t, ca, Balancer, "b1"), Backend, "", ErrRole},
		"another name":                 {node(t, ca, Balancer, "b2"), "", "b1", ErrName},
		"expired":                      {nodeFrom(t, ca, Balancer, "b1", time.Now().Add(-2*DefaultLife)), "", "", ErrExpired},
		"not valid yet":                {nodeFrom(t, ca, Balancer, "b1", time.Now().Add(time.Hour)), "", "", ErrNotYetValid},
	} {
		_, client := handshake(t, insecureConfig(c.server), ClientTLS(self, c.role, c.name))
		if !errors.Is(client.err, c.want) {
			t.Errorf("%s: client handshake = %v, want %v", name, client.err, c.want)
		}
	}
}

func TestServerRefusesClient(t *testing.T) {
	ca, other := newTestCA(t), newTestCA(t)
	sameCluster := newTestCAOf(t, ca.Cluster())
	self := Static(node(t, ca, Balancer, "b1"))
	for name, c := range map[string]struct {
		client *Credentials
		want   error
	}{
		"wrong CA":        {node(t, sameCluster, Frontend, "f1"), ErrUntrusted},
		"another cluster": {node(t, other, Frontend, "f1"), ErrCluster},
		"expired":         {nodeFrom(t, ca, Frontend, "f1", time.Now().Add(-2*DefaultLife)), ErrExpired},
		"not valid yet":   {nodeFrom(t, ca, Frontend, "f1", time.Now().Add(time.Hour)), ErrNotYetValid},
	} {
		for kind, config := range map[string]*tls.Config{
			"ServerTLS": ServerTLS(self), "MutualTLS": MutualTLS(self, []Role{Frontend}),
		} {
			server, _ := handshake(t, config, insecureConfig(c.client))
			if !errors.Is(server.err, c.want) {
				t.Errorf("%s, %s: server handshake = %v, want %v", kind, name, server.err, c.want)
			}
			if id, ok := PeerIdentity(server.ConnectionState()); ok {
				t.Errorf("%s, %s: PeerIdentity = %v for a refused client, want none", kind, name, id)
			}
		}
	}
}

// TestRefusedThoughSignedByTheCA checks that a certificate from the right CA is refused if its URIs
// or key usages are wrong.
func TestRefusedThoughSignedByTheCA(t *testing.T) {
	ca, key := newTestCA(t), newTestKey(t)
	id := Identity{Cluster: ca.Cluster(), Role: Frontend, Name: "f1"}
	self := Static(node(t, ca, Balancer, "b1"))
	for name, c := range map[string]struct {
		change func(*x509.Certificate)
		want   error
	}{
		"as issued":    {func(*x509.Certificate) {}, nil},
		"no URI":       {func(c *x509.Certificate) { c.URIs = nil }, ErrNoIdentity},
		"two URIs":     {func(c *x509.Certificate) { c.URIs = append(c.URIs, c.URIs[0]) }, ErrNoIdentity},
		"other scheme": {func(c *x509.Certificate) { c.URIs = []*url.URL{{Scheme: "spiffe", Host: "x"}} }, ErrNoIdentity},
		"server only":  {func(c *x509.Certificate) { c.ExtKeyUsage = usages[:1] }, ErrUntrusted},
		"client only":  {func(c *x509.Certificate) { c.ExtKeyUsage = usages[1:] }, ErrUntrusted},
	} {
		template := leafTemplate(id, time.Now())
		template.NotAfter = time.Now().Add(time.Hour)
		c.change(template)
		der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key())
		if err != nil {
			t.Fatal(err)
		}
		server, _ := handshake(t, ServerTLS(self), &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		})
		if !errors.Is(server.err, c.want) {
			t.Errorf("%s: server handshake = %v, want %v", name, server.err, c.want)
		}
	}
}

// TestNodeCannotIssue checks that a certificate signed by a node is refused, even with a complete
// chain.
func TestNodeCannotIssue(t *testing.T) {
	ca := newTestCA(t)
	f, key := node(t, ca, Frontend, "f1"), newTestKey(t)
	template := leafTemplate(Identity{Cluster: ca.Cluster(), Role: Balancer, Name: "b9"}, time.Now())
	template.NotAfter = time.Now().Add(time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, template, f.leaf, key.Public(), f.key())
	if err != nil {
		t.Fatal(err)
	}
	server, _ := handshake(t, ServerTLS(Static(node(t, ca, Balancer, "b1"))), &tls.Config{
		InsecureSkipVerify: true,
		Certificates: []tls.Certificate{{
			Certificate: [][]byte{der, f.leaf.Raw, ca.cert.Raw}, PrivateKey: key,
		}},
	})
	if !errors.Is(server.err, ErrUntrusted) {
		t.Errorf("server handshake = %v, want ErrUntrusted", server.err)
	}
}

func TestClientWithoutCertificate(t *testing.T) {
	ca := newTestCA(t)
	b := Static(node(t, ca, Balancer, "b1"))
	bare := &tls.Config{InsecureSkipVerify: true}
	server, client := handshake(t, ServerTLS(b), bare)
	if server.err != nil || client.err != nil {
		t.Fatalf("handshake failed: server %v, client %v", server.err, client.err)
	}
	if id, ok := PeerIdentity(server.ConnectionState()); ok {
		t.Errorf("PeerIdentity = %v for a client without a certificate, want none", id)
	}
	if server, _ := handshake(t, MutualTLS(b, []Role{Balancer}), bare); !errors.Is(server.err, ErrNoCertificate) {
		t.Errorf("MutualTLS handshake without a client certificate = %v, want ErrNoCertificate", server.err)
	}
}

func TestMutualTLSTakesItsRolesOnly(t *testing.T) {
	ca := newTestCA(t)
	self := Static(node(t, ca, Balancer, "b1"))
	for _, c := range []struct {
		roles []Role
		role  Role
		want  error
	}{
		{[]Role{Balancer}, Balancer, nil},
		{[]Role{Balancer}, Frontend, ErrRole},
		{[]Role{Balancer, Operator}, Operator, nil},
		{nil, Balancer, ErrRole},
	} {
		server, _ := handshake(t, MutualTLS(self, c.roles), ClientTLS(Static(node(t, ca, c.role, "x")), "", ""))
		if !errors.Is(server.err, c.want) {
			t.Errorf("client role %s, allowed roles %v: handshake = %v, want %v", c.role, c.roles, server.err, c.want)
		}
	}
}

func TestTLS12IsRefused(t *testing.T) {
	ca := newTestCA(t)
	b := Static(node(t, ca, Balancer, "b1"))
	old := ClientTLS(b, "", "")
	old.MinVersion, old.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	if server, _ := handshake(t, ServerTLS(b), old); server.err == nil {
		t.Error("the server accepted TLS 1.2")
	}
	old = ServerTLS(b)
	old.MinVersion, old.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	if _, client := handshake(t, old, ClientTLS(b, "", "")); client.err == nil {
		t.Error("the client accepted TLS 1.2")
	}
}

func TestExpiryIsToldWithDateAndCure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock starts at 2000-01-01
		ca := newTestCA(t)
		b, f := node(t, ca, Balancer, "b1"), node(t, ca, Frontend, "f1")
		serverConfig, clientConfig := ServerTLS(Static(b)), ClientTLS(Static(f), "", "")
		time.Sleep(DefaultLife + 2*time.Second)
		server, _ := handshake(t, serverConfig, insecureConfig(f))
		_, client := handshake(t, insecureConfig(b), clientConfig)
		_, own := handshake(t, ServerTLS(Static(node(t, ca, Balancer, "b2"))), clientConfig)
		for side, err := range map[string]error{"server": server.err, "client": client.err, "own certificate": own.err} {
			if !errors.Is(err, ErrExpired) || !strings.Contains(err.Error(), "expired on 2000-12-31 00:00 UTC: renew with") {
				t.Errorf("%s: handshake = %v, want ErrExpired with the date and a hint", side, err)
			}
		}
	})
}

func TestClocksMayDifferByFiveMinutes(t *testing.T) {
	ca := newTestCA(t)
	ahead := nodeFrom(t, ca, Balancer, "b1", time.Now().Add(4*time.Minute))
	if _, client := handshake(t, ServerTLS(Static(ahead)), ClientTLS(Static(node(t, ca, Frontend, "f1")), "", "")); client.err != nil {
		t.Error(client.err)
	}
}

// TestResumptionIsVerified checks that session tickets are disabled, and that a resumed session
// would still be verified if they were enabled.
func TestResumptionIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newTestCA(t)
		b, f := node(t, ca, Balancer, "b1"), node(t, ca, Frontend, "f1")
		serverConfig, clientConfig := ServerTLS(Static(b)), ClientTLS(Static(f), "", "")
		clientConfig.ClientSessionCache = tls.NewLRUClientSessionCache(8)
		clientConfig.ServerName = "b1"
		connect := func() (endpoint, endpoint, bool) {
			server, client := handshake(t, serverConfig, clientConfig)
			if server.err == nil && client.err == nil {
				exchange(t, server, client) // reads the ticket
			}
			return server, client, client.ConnectionState().DidResume
		}
		clientConfig.SessionTicketsDisabled = false
		connect()
		if _, _, didResume := connect(); didResume {
			t.Error("the session was resumed although tickets are disabled")
		}
		serverConfig.SessionTicketsDisabled = false
		connect()
		server, _, didResume := connect()
		if id, ok := PeerIdentity(server.ConnectionState()); !didResume || !ok || id != f.Identity() {
			t.Fatalf("with tickets enabled: resumed = %v, PeerIdentity = %v, %v; want a resumed session with the frontend", didResume, id, ok)
		}
		stranger := Static(node(t, newTestCAOf(t, ca.Cluster()), Balancer, "b1"))
		good := serverConfig.VerifyConnection
		serverConfig.VerifyConnection = ServerTLS(stranger).VerifyConnection
		server, _, _ = connect()
		if didResume := server.ConnectionState().DidResume; !didResume || !errors.Is(server.err, ErrUntrusted) {
			t.Errorf("server with a different CA: resumed = %v, err = %v; want true, ErrUntrusted", didResume, server.err)
		}
		serverConfig.VerifyConnection = good
		connect()
		clientConfig.VerifyConnection = ClientTLS(stranger, "", "").VerifyConnection
		_, client, didResume := connect()
		if !didResume || !errors.Is(client.err, ErrUntrusted) {
			t.Errorf("client with a different CA: resumed = %v, err = %v; want true, ErrUntrusted", didResume, client.err)
		}
	})
}
