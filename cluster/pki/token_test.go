package pki

import (
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

var testAddresses = []string{"10.0.0.1:7650", "[2001:db8::1]:7650", "b3.example.org:7650"}

func newTestToken(t testing.TB, ca *CA) *Token {
	t.Helper()
	token, err := ca.NewToken(Identity{Cluster: ca.Cluster(), Role: Frontend, Name: "f1"}, testAddresses, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// equal reports whether all fields of a and b are equal, including the secret.
func equal(a, b *Token) bool {
	x, y := *a, *b
	x.secret, y.secret = nil, nil
	return reflect.DeepEqual(x, y) && a.secret() == b.secret()
}

func TestTokenRoundTrip(t *testing.T) {
	token := newTestToken(t, newTestCA(t))
	text := token.Text()
	for name, s := range map[string]string{
		"unchanged": text,
		"pasted":    "  " + text + "\r\n",
		"wrapped":   text[:70] + "\n" + text[70:140] + " \n\t" + text[140:] + "\n",
	} {
		parsed, err := ParseToken(s)
		if err != nil {
			t.Errorf("%s: ParseToken: %v", name, err)
			continue
		}
		if !equal(parsed, token) || parsed.Text() != text {
			t.Errorf("%s: the parsed token differs from the original", name)
		}
	}
}

func TestTokensDiffer(t *testing.T) {
	ca := newTestCA(t)
	a, b := newTestToken(t, ca), newTestToken(t, ca)
	if a.Invite == b.Invite || a.Digest() == b.Digest() {
		t.Error("two tokens have the same invite or secret")
	}
}

func TestEveryCutTokenIsCalledTruncated(t *testing.T) {
	text := newTestToken(t, newTestCA(t)).Text()
	for n := len(tokenPrefix); n < len(text); n++ {
		if got, err := ParseToken(text[:n]); !errors.Is(err, ErrTokenTruncated) || got != nil {
			t.Errorf("ParseToken of the first %d of %d characters = %v, want ErrTokenTruncated", n, len(text), err)
		}
	}
}

func TestEveryChangedCharacterIsFound(t *testing.T) {
	text := newTestToken(t, newTestCA(t)).Text()
	for i := range text {
		for _, c := range []byte{text[i] ^ 1, 'A', '_', '%', 0x80} {
			if c == text[i] {
				continue
			}
			changed := text[:i] + string(rune(c)) + text[i+1:]
			got, err := ParseToken(changed)
			if !errors.Is(err, ErrInvalid) || got != nil {
				t.Errorf("%q instead of %q at offset %d: ParseToken = %v, want ErrInvalid", c, text[i], i, err)
			} else if strings.Contains(err.Error(), text[len(tokenPrefix):][:8]) {
				t.Errorf("the error quotes the token: %v", err)
			}
			if at := len(tokenPrefix) + 4; i > at && !errors.Is(err, ErrTokenChecksum) {
				t.Errorf("change at offset %d: ParseToken = %v, want ErrTokenChecksum", i, err)
			}
		}
	}
}

func TestParseTokenRefuses(t *testing.T) {
	text := newTestToken(t, newTestCA(t)).Text()
	for name, c := range map[string]struct {
		text string
		want error
	}{
		"empty":         {"", ErrTokenPrefix},
		"other text":    {"AGE-SECRET-KEY-1", ErrTokenPrefix},
		"next version":  {strings.Replace(text, "-v1.", "-v2.", 1), ErrTokenPrefix},
		"start missing": {text[4:], ErrTokenPrefix},
		"twice":         {text + text, ErrTokenChecksum},
		"too long":      {text + "AAAA", ErrTokenChecksum},
		"huge":          {text + strings.Repeat("A", 1<<20), ErrTokenChecksum},
		"prefix alone":  {tokenPrefix, ErrTokenTruncated},
	} {
		if got, err := ParseToken(c.text); !errors.Is(err, c.want) || !errors.Is(err, ErrInvalid) || got != nil {
			t.Errorf("%s: ParseToken = %v, want %v", name, err, c.want)
		}
	}
}

func TestNewTokenRefuses(t *testing.T) {
	ca := newTestCA(t)
	id := Identity{Cluster: ca.Cluster(), Role: Backend, Name: "web"}
	soon := time.Now().Add(time.Hour)
	for name, c := range map[string]struct {
		id        Identity
		balancers []string
		expires   time.Time
	}{
		"no cluster":     {Identity{Cluster: "", Role: Backend, Name: "web"}, testAddresses, soon},
		"no role":        {Identity{Cluster: id.Cluster, Role: "", Name: "web"}, testAddresses, soon},
		"no name":        {Identity{Cluster: id.Cluster, Role: Backend, Name: ""}, testAddresses, soon},
		"no balancers":   {id, nil, soon},
		"too many":       {id, make([]string, MaxAddresses+1), soon},
		"no port":        {id, []string{"example.org"}, soon},
		"no host":        {id, []string{":7650"}, soon},
		"space":          {id, []string{"a b:7650"}, soon},
		"long address":   {id, []string{strings.Repeat("a", 255) + ":1"}, soon},
		"expiry not set": {id, testAddresses, time.Time{}},
	} {
		if got, err := ca.NewToken(c.id, c.balancers, c.expires); !errors.Is(err, ErrInvalid) || got != nil {
			t.Errorf("%s: NewToken = %v, %v; want ErrInvalid", name, got, err)
		}
	}
}

// TestOnlyTheCAMakesSecrets checks that only the CA can derive a valid secret. A node that can
// write invitations with digests of its own secrets therefore gains nothing.
func TestOnlyTheCAMakesSecrets(t *testing.T) {
	ca := newTestCA(t)
	token := newTestToken(t, ca)
	if !ca.RedeemsProof(token.Proof([]byte("mine")), []byte("mine"), token.Invite, token.Node, token.Expires) {
		t.Fatal("the token's own proof is refused")
	}
	if token.Digest() != sha256.Sum256(token.Secret()) {
		t.Error("the digest is not the SHA-256 of the secret")
	}
	request := []byte("mine")
	proof := token.Proof(request)
	guest := token.Node
	guest.Role = Guest
	for what, ok := range map[string]bool{
		"another CA of the cluster":    newTestCAOf(t, ca.Cluster()).RedeemsProof(proof, request, token.Invite, token.Node, token.Expires),
		"another invite":               ca.RedeemsProof(proof, request, token.Invite+"0", token.Node, token.Expires),
		"another role":                 ca.RedeemsProof(proof, request, token.Invite, guest, token.Expires),
		"a longer lifetime":            ca.RedeemsProof(proof, request, token.Invite, token.Node, token.Expires.Add(time.Second)),
		"the proof of another request": ca.RedeemsProof(token.Proof([]byte("mine")), []byte("yours"), token.Invite, token.Node, token.Expires),
		"no proof":                     ca.RedeemsProof(nil, []byte("mine"), token.Invite, token.Node, token.Expires),
		"the secret used as a proof":   ca.RedeemsProof(token.Secret(), []byte("mine"), token.Invite, token.Node, token.Expires),
		"a made-up proof":              ca.RedeemsProof(make([]byte, len(proof)), request, token.Invite, token.Node, token.Expires),
	} {
		if ok {
			t.Errorf("%s: redeemed, want it refused", what)
		}
	}
}

func TestJoinTLS(t *testing.T) {
	ca := newTestCA(t)
	token := newTestToken(t, ca)
	b := Static(node(t, ca, Balancer, "b1"))
	server, client := handshake(t, ServerTLS(b, "h2"), JoinTLS(token, "h2"))
	if server.err != nil || client.err != nil {
		t.Fatalf("handshake failed: server %v, client %v", server.err, client.err)
	}
	exchange(t, server, client)
	if id, ok := PeerIdentity(server.ConnectionState()); ok {
		t.Errorf("PeerIdentity = %v for a joining node, want none", id)
	}
}

func TestJoinTLSRefuses(t *testing.T) {
	ca := newTestCA(t)
	impostor := newTestCAOf(t, ca.Cluster())
	token := newTestToken(t, ca)
	f := node(t, ca, Frontend, "f1")
	fake := node(t, impostor, Balancer, "b1")
	withRealCA := insecureConfig(fake)
	withRealCA.Certificates[0].Certificate = [][]byte{fake.leaf.Raw, ca.cert.Raw}
	caAlone := insecureConfig(fake)
	caAlone.Certificates[0] = tls.Certificate{Certificate: [][]byte{ca.cert.Raw}, PrivateKey: ca.key()}
	withoutCA := insecureConfig(node(t, ca, Balancer, "b1"))
	withoutCA.Certificates[0].Certificate = withoutCA.Certificates[0].Certificate[:1]
	for name, c := range map[string]struct {
		server *tls.Config
		want   error
	}{
		"another CA": {insecureConfig(fake), ErrUntrusted},
		"another CA, with the real CA in the chain": {withRealCA, ErrUntrusted},
		"the CA's own certificate":                  {caAlone, ErrUntrusted},
		"chain without the CA":                      {withoutCA, ErrUntrusted},
		"a frontend":                                {ServerTLS(Static(f)), ErrRole},
		"expired":                                   {insecureConfig(nodeFrom(t, ca, Balancer, "b1", time.Now().Add(-2*DefaultLife))), ErrExpired},
	} {
		if _, client := handshake(t, c.server, JoinTLS(token)); !errors.Is(client.err, c.want) {
			t.Errorf("%s: client handshake = %v, want %v", name, client.err, c.want)
		}
	}
	other := newTestToken(t, newTestCA(t))
	other.CA = ca.Pin()
	if _, client := handshake(t, ServerTLS(Static(node(t, ca, Balancer, "b1"))), JoinTLS(other)); !errors.Is(client.err, ErrCluster) {
		t.Errorf("handshake with a token of another cluster = %v, want ErrCluster", client.err)
	}
}

// TestJoin checks a complete join: token, CSR, certificate and then mutual TLS.
func TestJoin(t *testing.T) {
	ca := newTestCA(t)
	b := Static(node(t, ca, Balancer, "b1"))
	token, err := ParseToken(newTestToken(t, ca).Text())
	if err != nil {
		t.Fatal(err)
	}
	key := newTestKey(t)
	csr, err := CSR(key, token.Node.Role, token.Node.Name)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Sign(csr, token.Node, 0)
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewCredentials(key, cert, ca.CertPEM())
	if err != nil {
		t.Fatal(err)
	}
	files, _ := saved(t, c)
	server, client := handshake(t, ServerTLS(b), ClientTLS(files, Balancer, "b1"))
	if id, ok := PeerIdentity(server.ConnectionState()); !ok || id != token.Node {
		t.Errorf("joined as %v, %v (%v, %v); want %v", id, ok, server.err, client.err, token.Node)
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add(newTestToken(f, newTestCA(f)).Text())
	f.Add(tokenPrefix + "AAA")
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		if got := token.Text(); got != strings.Join(strings.Fields(text), "") {
			t.Errorf("%q parses and re-encodes as %q, want the same text", text, got)
		}
	})
}

// FuzzTokenFields fuzzes the token's fields directly, because the checksum keeps FuzzParseToken
// from reaching them.
func FuzzTokenFields(f *testing.F) {
	f.Add(newTestToken(f, newTestCA(f)).appendBody(nil))
	f.Fuzz(func(t *testing.T, body []byte) {
		token := &Token{}
		r := &tokenReader{b: body}
		r.token(token)
		if r.short || len(r.b) > 0 || token.validate() != nil {
			return
		}
		if parsed, err := ParseToken(token.Text()); err != nil || !equal(parsed, token) {
			t.Errorf("round trip of %v = %v, %v; want the same token", token, parsed, err)
		}
	})
}

// TestTokensBesideSignatures checks that creating and checking tokens leaves the CA's key intact for
// concurrent users.
func TestTokensBesideSignatures(t *testing.T) {
	ca, key := newTestCA(t), newTestKey(t)
	id := Identity{Cluster: ca.Cluster(), Role: Backend, Name: "web"}
	cached, err := ca.key().Bytes()
	if err != nil {
		t.Fatal(err)
	}
	want := slices.Clone(cached)
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for range 100 {
				token, err := ca.NewToken(id, []string{"192.0.2.1:7660"}, time.Now().Add(time.Hour))
				if err != nil || !ca.RedeemsProof(token.Proof(nil), nil, token.Invite, id, token.Expires) {
					t.Errorf("a new token is refused (error %v)", err)
				}
				if _, err := ca.Issue(id, key.Public(), 0, time.Now()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	if !slices.Equal(cached, want) {
		t.Error("the standard library's copy of the CA's key was overwritten")
	}
}
