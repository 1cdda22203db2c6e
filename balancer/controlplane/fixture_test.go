package controlplane

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
	"github.com/onelease/onelease/test/testkit"
)

// A rig is a cluster on the loopback interface. It has the default timing, since a busy machine would
// lose its leader with a faster one.
type rig struct {
	t      *testing.T
	dir    string
	keys   *i2p.Keys
	secret *keystore.Secret // if nil, nodes keep keys in memory only
	logger *slog.Logger
	policy balancer.Policy
	nodes  []*Node
}

func newRig(t *testing.T) *rig {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return &rig{t: t, dir: testkit.SocketDir(t), keys: keys, secret: testSecret(t), logger: errorLogger(t)}
}

// testSecret returns an age identity, which is much faster than a passphrase.
func testSecret(t *testing.T) *keystore.Secret {
	t.Helper()
	path := filepath.Join(t.TempDir(), "identity")
	const identity = "AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU\n"
	if err := os.WriteFile(path, []byte(identity), 0o600); err != nil {
		t.Fatal(err)
	}
	secret, err := keystore.IdentityFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return secret
}

// errorLogger returns a logger for errors only, because most tests kill nodes.
func errorLogger(t *testing.T) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
}

// listen listens on a free loopback port, which stays reserved so that a node can restart there.
func listen(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", testkit.ReserveAddr(t))
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

func (r *rig) nodeDir(i int) string { return filepath.Join(r.dir, fmt.Sprintf("b%d", i+1)) }

// form creates a cluster of n balancers and returns once all are members.
func (r *rig) form(n int) {
	r.t.Helper()
	ln := listen(r.t)
	err := Init(InitConfig{Dir: r.nodeDir(0), ID: "b1", Address: ln.Addr().String(), Keys: r.keys, Secret: r.secret})
	if err != nil {
		r.t.Fatal(err)
	}
	first := r.start(0, ln)
	if r.secret == nil {
		if err := first.Unlock(r.keys); err != nil {
			r.t.Fatal(err)
		}
	}
	r.awaitLeader()
	for i := 1; i < n; i++ {
		r.add(i)
	}
}

// add joins and starts another balancer.
func (r *rig) add(i int) {
	r.t.Helper()
	ln := listen(r.t)
	r.redeem("balancer", fmt.Sprintf("b%d", i+1), JoinConfig{Dir: r.nodeDir(i), Address: ln.Addr().String()})
	r.enter(i, ln)
}

// enter starts a balancer that has joined, and returns once all running balancers know it as a voter. The leader lists
// a vote before it has replicated that, and its death in between leaves a cluster of two without a majority.
func (r *rig) enter(i int, ln net.Listener) {
	r.t.Helper()
	r.start(i, ln)
	lacksVote := func(n *Node) bool {
		members, _ := n.store.Members()
		return n.ctx.Err() == nil && (len(members) != i+1 || !members[i].Voter)
	}
	r.until("the new balancer is a voter", func() bool { return !slices.ContainsFunc(r.nodes, lacksVote) })
}

func (r *rig) start(i int, ln net.Listener) *Node {
	r.t.Helper()
	node, err := Start(Config{Dir: r.nodeDir(i), Listener: ln, Secret: r.secret, Policy: r.policy, Logger: r.logger})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(node.Kill)
	for len(r.nodes) <= i {
		r.nodes = append(r.nodes, nil)
	}
	r.nodes[i] = node
	return node
}

// addrs returns the addresses of the running balancers.
func (r *rig) addrs() []string {
	var addrs []string
	for _, n := range r.nodes {
		if n.ctx.Err() == nil {
			addrs = append(addrs, n.Address())
		}
	}
	return addrs
}

// client returns a Client with the first balancer's certificate.
func (r *rig) client() *Client { return r.clientOf(r.nodeDir(0)) }

// clientOf returns a Client with the certificate in dir.
func (r *rig) clientOf(dir string) *Client {
	r.t.Helper()
	client, err := NewClient(dir, r.addrs()...)
	if err != nil {
		r.t.Fatal(err)
	}
	return client
}

// leaderFor connects to the leader with the certificate in dir.
func (r *rig) leaderFor(dir string) *Conn {
	r.t.Helper()
	conn, err := r.clientOf(dir).To(r.awaitLeader().Address())
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

// operator returns a Client with operator rights.
func (r *rig) operator() *Client {
	r.t.Helper()
	leader := r.awaitLeader()
	creds, err := newOperatorCreds(leader.creds.Credentials(), leader.signOperatorCert)
	if err != nil {
		r.t.Fatal(err)
	}
	return &Client{creds: pki.Static(creds), addrs: r.addrs(), dial: dialTCP}
}

// leader connects to the leader as an operator.
func (r *rig) leader() *Conn {
	r.t.Helper()
	conn, err := r.operator().To(r.awaitLeader().Address())
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

func (r *rig) invite(role, name string) *pki.Token {
	r.t.Helper()
	var reply *clusterpb.InviteReply
	r.until("the leader issues an invitation", func() (ok bool) {
		var err error
		reply, err = r.leader().Invite(r.t.Context(), &clusterpb.InviteRequest{Role: role, Name: name})
		return r.passed(err)
	})
	token, err := pki.ParseToken(reply.GetToken())
	if err != nil {
		r.t.Fatal(err)
	}
	return token
}

// passed reports whether err is nil. It returns false for a temporary error, such as a lost leader
// on a busy machine, so that the caller retries. Other errors fail the test.
func (r *rig) passed(err error) bool {
	r.t.Helper()
	if err != nil && status.Code(err) != codes.Unavailable && status.Code(err) != codes.FailedPrecondition && errors.Is(err, ErrRefused) {
		r.t.Fatal(err)
	}
	return err == nil
}

// join creates a node with the given role and name, and returns its directory.
func (r *rig) join(role, name string) string {
	r.t.Helper()
	c := JoinConfig{Dir: filepath.Join(r.t.TempDir(), name)}
	if role == string(pki.Balancer) {
		c.Address = "127.0.0.1:1"
	}
	r.redeem(role, name, c)
	return c.Dir
}

// redeem joins a node by invitation. It retries with a new invitation if an election on a busy
// machine consumed the first and lost the reply.
func (r *rig) redeem(role, name string, c JoinConfig) {
	r.t.Helper()
	r.until(role+" "+name+" has joined", func() bool {
		c.Token = r.invite(role, name)
		err := Join(r.t.Context(), c)
		return (err == nil || !strings.Contains(err.Error(), "was used")) && r.passed(err)
	})
}

// tlsOf returns the TLS configuration that the node in dir uses to connect to balancers.
func (r *rig) tlsOf(dir string) *tls.Config {
	r.t.Helper()
	files, err := pki.NewReloader(dir)
	if err != nil {
		r.t.Fatal(err)
	}
	return pki.ClientTLS(files, pki.Balancer, "")
}

// wantCode fails the test unless err has the given code and contains each of substrings.
func wantCode(t *testing.T, what string, err error, code codes.Code, substrings ...string) {
	t.Helper()
	if status.Code(err) != code {
		t.Errorf("%s: error = %v, want %v", what, err, code)
		return
	}
	for _, w := range substrings {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("%s: error = %q, want it to contain %q", what, err, w)
		}
	}
}

// awaitLeader waits for an active leader and returns it.
func (r *rig) awaitLeader() *Node {
	r.t.Helper()
	var leader *Node
	r.until("a balancer is the leader", func() bool {
		for _, n := range r.nodes {
			if b := n.Balancer(); b != nil && n.ctx.Err() == nil && b.Status().GetLeader() {
				leader = n
				return true
			}
		}
		return false
	})
	return leader
}

// makeFollower transfers leadership away from n, which may have won an election on a busy machine.
func (r *rig) makeFollower(n *Node) {
	r.t.Helper()
	r.until(n.Name()+" follows", func() bool {
		if r.awaitLeader() != n {
			return true
		}
		_, err := r.leader().Change(r.t.Context(), &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER})
		r.passed(err)
		return false
	})
}

// until polls until ok returns true.
func (r *rig) until(what string, ok func() bool) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), testkit.HangLimit)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			r.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// transient returns transient keys of the Destination.
func transient(t *testing.T, own *i2p.Keys) *i2p.Keys {
	t.Helper()
	fresh, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	offline, err := i2p.SignOffline(own, fresh.Destination.SigningKey(), time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return &i2p.Keys{Destination: own.Destination, Encryption: own.Encryption, Signing: fresh.Signing, Offline: offline}
}

// otherSecret returns a secret that cannot open files sealed by testSecret.
func otherSecret(t *testing.T) *keystore.Secret {
	t.Helper()
	path := filepath.Join(t.TempDir(), "passphrase")
	if err := os.WriteFile(path, []byte("correct horse battery staple\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	secret, err := keystore.PassphraseFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return secret
}

// lockedLeader waits for raft's leader, which may be locked.
func (r *rig) lockedLeader() *Node {
	r.t.Helper()
	var leader *Node
	r.until("a balancer is the raft leader", func() bool {
		for _, n := range r.nodes {
			if n.store.Leader().Self {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// harmlessCommand returns a command that has no effect on the test.
func harmlessCommand(r *rig) *statepb.Command {
	return ledger.RemoveDelegation(r.keys.Destination.Hash(), "nobody")
}

func TestThreeBalancersReplaceTheirLeader(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(3)
	old := r.awaitLeader()
	began := time.Now()
	old.Kill()
	next := r.awaitLeader()
	t.Logf("%s became the leader %v after %s was killed", next.Name(), time.Since(began), old.Name())
	if next == old {
		t.Error("killed balancer is still the leader")
	}
}
