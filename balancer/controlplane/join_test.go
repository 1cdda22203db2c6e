package controlplane

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/switches"
)

// sendJoin redeems a token at the leader, with a request modified by change.
func (r *rig) sendJoin(token *pki.Token, change func(*clusterpb.JoinRequest)) (*clusterpb.JoinReply, error) {
	r.t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		r.t.Fatal(err)
	}
	csr, err := pki.CSR(key, token.Node.Role, token.Node.Name)
	if err != nil {
		r.t.Fatal(err)
	}
	conn, err := connect(r.awaitLeader().Address(), dialTCP, pki.JoinTLS(token))
	if err != nil {
		r.t.Fatal(err)
	}
	defer conn.Close()
	request := &clusterpb.JoinRequest{
		Version: joinVersion, Invite: token.Invite, Secret: token.Proof(csr), Request: csr, ClockMs: time.Now().UnixMilli(),
	}
	if change != nil {
		change(request)
	}
	return conn.Join(r.t.Context(), request)
}

// otherRequest returns a different certificate request, such as an attacker on the path might
// substitute.
func (r *rig) otherRequest() []byte {
	r.t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		r.t.Fatal(err)
	}
	csr, err := pki.CSR(key, pki.Frontend, "f1")
	if err != nil {
		r.t.Fatal(err)
	}
	return csr
}

// TestTokenIsForOne checks that a token works only once, under any leader, and that an invalid
// request does not consume it.
func TestTokenIsForOne(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	token := r.invite("frontend", "f1")
	for _, wrong := range []struct {
		what    string
		change  func(*clusterpb.JoinRequest)
		code    codes.Code
		wantErr string
	}{
		{"another version", func(j *clusterpb.JoinRequest) { j.Version = 3 }, codes.FailedPrecondition, "version 3"},
		{"a wrong secret", func(j *clusterpb.JoinRequest) { j.Secret[0]++ }, codes.PermissionDenied, "onelease cluster invite"},
		{"half a secret", func(j *clusterpb.JoinRequest) { j.Secret = j.Secret[:16] }, codes.PermissionDenied, "not known"},
		{"no secret", func(j *clusterpb.JoinRequest) { j.Secret = nil }, codes.PermissionDenied, "not known"},
		{"the secret itself, as in version 1", func(j *clusterpb.JoinRequest) { j.Version, j.Secret = 1, token.Secret() }, codes.FailedPrecondition, "version 1"},
		{"the proof of another request", func(j *clusterpb.JoinRequest) { j.Request = r.otherRequest() }, codes.PermissionDenied, "not known"},
		{"a clock ahead", func(j *clusterpb.JoinRequest) { j.ClockMs += 61_000 }, codes.FailedPrecondition, "use the same token again"},
		{"a clock behind", func(j *clusterpb.JoinRequest) { j.ClockMs -= 61_000 }, codes.FailedPrecondition, "NTP"},
		{"a malformed request", func(j *clusterpb.JoinRequest) { j.Request, j.Secret = []byte("please"), token.Proof([]byte("please")) }, codes.InvalidArgument, "certificate request"},
	} {
		_, err := r.sendJoin(token, wrong.change)
		wantCode(t, wrong.what, err, wrong.code, wrong.wantErr)
	}
	reply, err := r.sendJoin(token, nil)
	if err != nil {
		t.Fatalf("Join after the invalid requests = %v, want nil", err)
	}
	if len(reply.GetAuthority()) > 0 || len(reply.GetSealedKeys()) > 0 {
		t.Error("a frontend got the CA's or the Destination's keys")
	}
	_, err = r.sendJoin(token, nil)
	wantCode(t, "reused token", err, codes.PermissionDenied, "was used")
	r.awaitLeader().Kill()
	r.until("a new leader is elected", func() bool {
		_, err = r.sendJoin(token, nil)
		return status.Code(err) != codes.Unavailable
	})
	wantCode(t, "reused token at the next leader", err, codes.PermissionDenied, "was used")
}

// TestBalancerGetsTheKeys checks that only a new balancer gets the sealed keys.
func TestBalancerGetsTheKeys(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	reply, err := r.sendJoin(r.invite("balancer", "b2"), nil)
	if err != nil || len(reply.GetAuthority()) == 0 || len(reply.GetSealedKeys()) == 0 || !reply.GetVoter() {
		t.Errorf("Join returned %d bytes of authority, %d bytes of keys, voter %v, error %v; want both and a vote",
			len(reply.GetAuthority()), len(reply.GetSealedKeys()), reply.GetVoter(), err)
	}
	_, err = r.sendJoin(r.removalMarkToken(), nil)
	wantCode(t, "a removal mark used as a token", err, codes.PermissionDenied)
}

// removalMarkToken returns a token with the ID of a removal mark, which matches no secret.
func (r *rig) removalMarkToken() *pki.Token {
	r.t.Helper()
	token := r.invite("operator", "eve")
	if err := r.awaitLeader().mark(r.t.Context(), token.Node); err != nil {
		r.t.Fatal(err)
	}
	token.Invite = markID(token.Node)
	return token
}

func TestExpiredToken(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	leader := r.awaitLeader()
	id := pki.Identity{Cluster: leader.info.Cluster, Role: pki.Frontend, Name: "f1"}
	token, err := leader.ca.Load().NewToken(id, r.addrs(), time.Now().Add(-2*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	_, err = leader.store.Apply(t.Context(), ledger.PutInvite(ledger.Invite{
		ID: token.Invite, SecretDigest: token.Digest(), Role: "frontend", Name: "f1", Expires: uint32(token.Expires.Unix()),
	}, token.Expires))
	if err != nil {
		t.Fatal(err)
	}
	_, err = r.sendJoin(token, nil)
	wantCode(t, "an expired token", err, codes.PermissionDenied, "expired", "onelease cluster invite")

	for _, lifetime := range []time.Duration{time.Millisecond, 8 * 24 * time.Hour} {
		_, err := r.leader().Invite(t.Context(), &clusterpb.InviteRequest{Role: "frontend", Name: "f1", LifeMs: lifetime.Milliseconds()})
		wantCode(t, "an invitation for "+lifetime.String(), err, codes.InvalidArgument, "want 1s to 168h")
	}
	_, err = r.leader().Invite(t.Context(), &clusterpb.InviteRequest{Role: "balancer", Name: "b1"})
	wantCode(t, "the name of an existing balancer", err, codes.AlreadyExists, "choose another name")
	_, err = r.leader().Invite(t.Context(), &clusterpb.InviteRequest{Role: "king", Name: "b2"})
	wantCode(t, "unknown role", err, codes.InvalidArgument)
}

func TestTokenCutInTheMiddle(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	text := r.invite("frontend", "f1").Text()
	_, err := pki.ParseToken(text[:len(text)/2])
	if !errors.Is(err, pki.ErrTokenTruncated) || strings.Contains(err.Error(), text[20:40]) {
		t.Errorf("ParseToken of half a token = %v, want ErrTokenTruncated without the token", err)
	}
}

// TestTokenOfAnotherCluster checks that a node rejects a balancer that is not in its token's
// cluster before it sends the secret.
func TestTokenOfAnotherCluster(t *testing.T) {
	t.Parallel()
	r, other := newRig(t), newRig(t)
	r.form(1)
	other.form(1)
	token := other.invite("frontend", "f1")
	token.Balancers = r.addrs()
	dir := filepath.Join(t.TempDir(), "f1")
	err := Join(t.Context(), JoinConfig{Dir: dir, Token: token})
	if err == nil || !strings.Contains(err.Error(), "check the token and the address") {
		t.Errorf("Join at another cluster = %v, want an error with a hint", err)
	}
	token.Balancers = other.addrs()
	if err := Join(t.Context(), JoinConfig{Dir: dir, Token: token}); err != nil {
		t.Errorf("Join at the token's cluster with the same directory = %v, want nil", err)
	}
}

// TestJoinInAnElection checks that a node that joins during an election waits for the new leader.
func TestJoinInAnElection(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	token := r.invite("frontend", "f1")
	r.awaitLeader().Kill()
	if err := Join(t.Context(), JoinConfig{Dir: filepath.Join(t.TempDir(), "f1"), Token: token}); err != nil {
		t.Error(err)
	}
}

// TestJoinAfterAHangUp has a first connection that is closed during its handshake, as between busy machines.
func TestJoinAfterAHangUp(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	var dials atomic.Int32
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		if dials.Add(1) > 1 {
			return dialTCP(ctx, addr)
		}
		conn, balancer := net.Pipe()
		return conn, balancer.Close()
	}
	if err := Join(t.Context(), JoinConfig{Dir: filepath.Join(t.TempDir(), "f1"), Token: r.invite("frontend", "f1"), Dial: dial}); err != nil {
		t.Error(err)
	}
}

// TestJoinDoesNotRepeatAMistake checks that a wrong address is reported after one attempt.
func TestJoinDoesNotRepeatAMistake(t *testing.T) {
	t.Parallel()
	r, other := newRig(t), newRig(t)
	r.form(1)
	other.form(1)
	token, otherAddr := r.invite("frontend", "f1"), other.invite("frontend", "f1").Balancers[0]
	for name, dial := range map[string]DialFunc{
		"a closed port":   func(context.Context, string) (net.Conn, error) { return nil, errors.New("connection refused") },
		"another cluster": func(ctx context.Context, _ string) (net.Conn, error) { return dialTCP(ctx, otherAddr) },
	} {
		var dials atomic.Int32
		counted := func(ctx context.Context, addr string) (net.Conn, error) {
			dials.Add(1)
			return dial(ctx, addr)
		}
		err := Join(t.Context(), JoinConfig{Dir: filepath.Join(t.TempDir(), "f1"), Token: token, Dial: counted})
		if err == nil || dials.Load() != 1 {
			t.Errorf("Join at %s = %v after %d connections, want an error after 1", name, err, dials.Load())
		}
	}
}

// TestTokenOutlivesItsLeader uses a token under a leader that has joined after the token was created.
func TestTokenOutlivesItsLeader(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	token := r.invite("frontend", "f1")
	r.add(1)
	r.add(2)
	r.makeFollower(r.nodes[0])
	if err := Join(t.Context(), JoinConfig{Dir: filepath.Join(t.TempDir(), "f1"), Token: token}); err != nil {
		t.Error(err)
	}
}

// TestNameIsTakenMeanwhile checks that two invitations for the same name create only one balancer.
func TestNameIsTakenMeanwhile(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	second := r.invite("balancer", "b2")
	r.add(1)
	_, err := r.sendJoin(second, nil)
	wantCode(t, "b2 again", err, codes.AlreadyExists, "remove that one first")
}

// TestJoinChecksFirst checks that invalid settings do not consume an invitation.
func TestJoinChecksFirst(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	token := r.invite("balancer", "b2")
	interrupted := t.TempDir() // holds the files of an interrupted Join
	if err := os.WriteFile(filepath.Join(interrupted, "node.key"), []byte("half"), 0o600); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, wrong := range []struct {
		what    string
		config  JoinConfig
		err     error
		wantErr string
	}{
		{"no token", JoinConfig{Dir: t.TempDir()}, ErrInvalid, "onelease cluster invite"},
		{"no directory", JoinConfig{Token: token, Address: "10.0.0.2:7660"}, ErrInvalid, "Dir"},
		{"a directory in use", JoinConfig{Dir: r.nodeDir(0), Token: token, Address: "10.0.0.2:7660"}, ErrExists, "b1"},
		{"an interrupted attempt", JoinConfig{Dir: interrupted, Token: token, Address: "10.0.0.2:7660"}, ErrExists, "interrupted"},
		{"a file", JoinConfig{Dir: file, Token: token, Address: "10.0.0.2:7660"}, nil, file},
		{"no address", JoinConfig{Dir: t.TempDir(), Token: token}, ErrInvalid, "host:port"},
		{"any address", JoinConfig{Dir: t.TempDir(), Token: token, Address: "0.0.0.0:7660"}, ErrInvalid, "name this machine"},
		{"no port", JoinConfig{Dir: t.TempDir(), Token: token, Address: "10.0.0.2"}, ErrInvalid, "host:port"},
	} {
		err := Join(t.Context(), wrong.config)
		if err == nil || (wrong.err != nil && !errors.Is(err, wrong.err)) || !strings.Contains(err.Error(), wrong.wantErr) {
			t.Errorf("%s: Join = %v, want %v containing %q", wrong.what, err, wrong.err, wrong.wantErr)
		}
	}
	if err := Join(t.Context(), JoinConfig{Dir: t.TempDir(), Token: token, Address: "127.0.0.1:1"}); err != nil {
		t.Errorf("Join after the invalid attempts = %v, want nil", err)
	}
	if _, err := Start(Config{Dir: interrupted}); err == nil || !strings.Contains(err.Error(), "onelease cluster join") {
		t.Errorf("Start after an interrupted Join = %v, want an error suggesting a new join", err)
	}
}

func TestInitChecksFirst(t *testing.T) {
	r := newRig(t)
	offline := transient(t, r.keys)
	valid := InitConfig{Dir: r.nodeDir(0), ID: "b1", Address: "10.0.0.1:7660", Keys: r.keys, Secret: r.secret}
	for _, wrong := range []struct {
		what   string
		change func(*InitConfig)
	}{
		{"no directory", func(c *InitConfig) { c.Dir = "" }},
		{"no ID", func(c *InitConfig) { c.ID = "" }},
		{"a name with a slash", func(c *InitConfig) { c.ID = "../b1" }},
		{"no keys", func(c *InitConfig) { c.Keys = nil }},
		{"transient keys", func(c *InitConfig) { c.Keys = offline }},
		{"no address", func(c *InitConfig) { c.Address = "" }},
		{"too many", func(c *InitConfig) { c.Expect = 10 }},
	} {
		c := valid
		wrong.change(&c)
		if err := Init(c); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: Init = %v, want ErrInvalid", wrong.what, err)
		}
	}
	if _, err := os.Stat(valid.Dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat of the directory after a refused Init = %v, want ErrNotExist", err)
	}
	if err := Init(valid); err != nil {
		t.Fatal(err)
	}
	before, _ := os.ReadFile(filepath.Join(valid.Dir, nodedir.FileName))
	if err := Init(valid); !errors.Is(err, ErrExists) {
		t.Errorf("second Init = %v, want ErrExists", err)
	}
	if after, _ := os.ReadFile(filepath.Join(valid.Dir, nodedir.FileName)); string(after) != string(before) || len(before) == 0 {
		t.Error("second Init changed the directory")
	}
}

// TestErrorCodes checks the texts by which all releases recognize an election.
func TestErrorCodes(t *testing.T) {
	for got, want := range map[string]string{
		noLeaderMessage: "no balancer leads now: a majority of those with a vote must be up",
		redirectSuffix:  ": ask there",
	} {
		if got != want {
			t.Errorf("error code = %q, want %q", got, want)
		}
	}
}

// TestJoinSkipsItsOwnAddress checks that a replacement does not ask the address of the balancer that it replaces.
func TestJoinSkipsItsOwnAddress(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	const own = "127.0.0.1:1"
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		if addr == own {
			t.Errorf("Join dialed its own address %s", own)
		}
		return dialTCP(ctx, addr)
	}
	token := r.invite("balancer", "b2")
	leader := token.Balancers

	token.Balancers = []string{own}
	err := Join(t.Context(), JoinConfig{Dir: filepath.Join(t.TempDir(), "b2"), Token: token, Address: own, Dial: dial})
	if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "create a new token") {
		t.Errorf("Join with only its own address = %v, want ErrInvalid and advice to create a new token", err)
	}

	token.Balancers = append(token.Balancers, leader...)
	if err := Join(t.Context(), JoinConfig{Dir: filepath.Join(t.TempDir(), "b2"), Token: token, Address: own, Dial: dial}); err != nil {
		t.Errorf("Join with its own address and the leader's = %v, want nil", err)
	}
}
