package controlplane

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/backend/delegate"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// unlock unlocks n, using the first balancer's certificate.
func (r *rig) unlock(n *Node, keys []byte) error {
	r.t.Helper()
	conn, err := r.client().To(n.Address())
	if err != nil {
		r.t.Fatal(err)
	}
	defer conn.Close()
	_, err = conn.Unlock(r.t.Context(), &clusterpb.UnlockRequest{PrivateKeys: keys})
	return err
}

// lockAll removes the keys from the nodes' memory.
func (r *rig) lockAll() {
	for _, n := range r.nodes {
		n.memory.Lock()
	}
}

// TestLocked checks that locked balancers vote and report why they do not serve, and that one leads
// and serves once it is unlocked.
func TestLocked(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.secret = nil
	r.form(3)
	frontend := r.join("frontend", "f1")
	r.lockAll()
	var leader *Node
	r.until("a locked node is the leader", func() bool {
		for _, n := range r.nodes {
			if n.store.Leader().Self && n.Balancer() == nil {
				leader = n
				return true
			}
		}
		return false
	})
	conn, err := r.clientOf(frontend).To(leader.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, _, err = attach(t.Context(), conn.Control, "f1")
	wantCode(t, "attach while all are locked", err, codes.Unavailable, leader.Name(), "onelease cluster unlock")
	_, err = conn.Members(t.Context(), &clusterpb.MembersRequest{})
	if err != nil {
		t.Errorf("Members while all are locked = %v, want nil", err)
	}

	follower := r.nodes[0]
	if follower == leader {
		follower = r.nodes[1]
	}
	for _, wrong := range []struct {
		what    string
		keys    []byte
		wantErr string
	}{
		{"no keys", nil, ""},
		{"noise", bytes.Repeat([]byte{0xa5}, 700), ""},
		{"another Destination's keys", testkit.Keys(t).Bytes(), "this cluster serves " + r.keys.Destination.Base32()},
		{"transient keys", transient(t, r.keys).Bytes(), "use the Destination's master key"},
	} {
		wantCode(t, wrong.what, r.unlock(follower, wrong.keys), codes.InvalidArgument, wrong.wantErr)
	}
	if _, ok := follower.memory.Keys(); ok {
		t.Fatal("balancer was unlocked by the wrong keys")
	}
	if err := r.unlock(follower, r.keys.Bytes()); err != nil {
		t.Fatal(err)
	}
	if got := r.awaitLeader(); got != follower {
		t.Errorf("leader = %s, want the unlocked %s", got.Name(), follower.Name())
	}
	if _, first, err := attach(t.Context(), r.leaderFor(frontend).Control, "f1"); err != nil || first.GetWelcome() == nil {
		t.Errorf("attach after Unlock = %v, %v; want Welcome", first, err)
	}
	if reply, err := r.client().Members(t.Context()); err != nil || !reply.GetUnlocked() || reply.GetOffice() != "leads" {
		t.Errorf("Members: unlocked = %v, office = %q, error %v; want an unlocked leader", reply.GetUnlocked(), reply.GetOffice(), err)
	}
}

// TestLockedLeaderStays checks that two locked nodes do not transfer leadership back and forth.
func TestLockedLeaderStays(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.secret = nil
	r.form(2)
	r.lockAll()
	term := func() uint64 {
		result, err := r.lockedLeader().store.Apply(t.Context(), harmlessCommand(r))
		if err != nil {
			t.Logf("Apply failed, probably during an election: %v", err) // happens on a busy machine
		}
		return result.Term
	}
	r.until("leadership is stable for two check intervals", func() bool {
		before := term()
		timer := time.NewTimer(2*checkInterval + checkInterval/2)
		defer timer.Stop()
		<-timer.C
		return before > 0 && term() == before
	})
}

func TestKeysAtRest(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	r.nodes[0].Kill()
	path := filepath.Join(r.nodeDir(0), keysName)
	sealed, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	put := func(content []byte) {
		t.Helper()
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	start := func(secret *keystore.Secret) error {
		node, err := Start(Config{Dir: r.nodeDir(0), Listener: listen(t), Secret: secret, Logger: r.logger})
		if err == nil {
			node.Kill()
		}
		return err
	}
	if err := start(otherSecret(t)); !errors.Is(err, keystore.ErrWrongSecret) || !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), "battery") {
		t.Errorf("Start with the wrong secret = %v, want ErrWrongSecret naming the file but not the secret", err)
	}
	tampered := bytes.Clone(sealed)
	tampered[len(tampered)-1] ^= 1
	put(tampered)
	if err := start(r.secret); !errors.Is(err, keystore.ErrDamaged) || !strings.Contains(err.Error(), "from another balancer") {
		t.Errorf("Start with a modified key file = %v, want ErrDamaged with a hint", err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if err := keystore.Create(path, testkit.Keys(t), r.secret); err != nil {
		t.Fatal(err)
	}
	if err := start(r.secret); !errors.Is(err, keystore.ErrDestination) || !strings.Contains(err.Error(), path) {
		t.Errorf("Start with another Destination's keys = %v, want ErrDestination naming the file", err)
	}
	put(sealed)
	if err := start(r.secret); err != nil {
		t.Errorf("Start with the original key file = %v, want nil", err)
	}
}

// A bufferLog is a concurrency-safe buffer for log output.
type bufferLog struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *bufferLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *bufferLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// encodingsOf returns the common text encodings of secret.
func encodingsOf(secret []byte) []string {
	return []string{
		string(secret), hex.EncodeToString(secret), strings.ToUpper(hex.EncodeToString(secret)),
		strings.TrimRight(base64.RawStdEncoding.EncodeToString(secret), "="), base64.RawURLEncoding.EncodeToString(secret),
		i2p.Base64.EncodeToString(secret), fmt.Sprint(secret), strings.Trim(fmt.Sprintf("%q", secret), `"`),
	}
}

// TestSecretsStaySecret checks that no key or token appears in logs, errors, or the replies of
// Members and GetStatus, while a cluster is formed, unlocked, and changes its leader.
func TestSecretsStaySecret(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	var log bufferLog
	r := newRig(t)
	r.secret = nil
	r.logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	r.form(3)
	token := r.invite("frontend", "f1")
	seen := []string{fmt.Sprintf("%v %+v %#v", token, token, token)}
	record := func(m proto.Message, err error) { seen = append(seen, prototext.Format(m), fmt.Sprint(err)) }
	corrupt := r.keys.Bytes()
	corrupt[len(corrupt)-1] ^= 1
	seen = append(seen, fmt.Sprint(r.unlock(r.nodes[1], corrupt)), fmt.Sprint(r.unlock(r.nodes[1], r.keys.Bytes())), fmt.Sprint(r.unlock(r.nodes[2], r.keys.Bytes())))
	dir := filepath.Join(t.TempDir(), "f1")
	for range 2 { // the second attempt reuses the token
		seen = append(seen, fmt.Sprint(Join(t.Context(), JoinConfig{Dir: dir, Token: token})))
		_, err := r.sendJoin(token, nil)
		seen = append(seen, fmt.Sprint(err))
	}
	if _, _, err := attach(t.Context(), r.leaderFor(dir).Control, "f1"); err != nil {
		t.Fatal(err)
	}
	r.awaitLeader().Kill()
	next := r.leaderFor(dir)
	record(next.Members(t.Context(), &clusterpb.MembersRequest{}))
	record(next.Control.GetStatus(t.Context(), &controlpb.StatusRequest{}))
	for _, n := range r.nodes {
		n.Kill()
	}
	all := log.String() + strings.Join(seen, "\n")
	if !strings.Contains(all, "unlocked") || !strings.Contains(all, "this balancer leads") {
		t.Fatal("log lacks the expected events, so the test checks nothing")
	}
	epoch, err := r.keys.EpochKey(0)
	if err != nil {
		t.Fatal(err)
	}
	seal := sealedkeys.CASeal(r.keys)
	secrets := map[string][]byte{
		"the signing key": r.keys.Signing, "the epoch's key": epoch.Bytes(), "the token's secret": token.Secret(),
		"the token": []byte(token.Text()), "the seal of the CA's key": seal[:],
	}
	for name, secret := range secrets {
		for _, form := range encodingsOf(secret) {
			if strings.Contains(all, form) {
				t.Errorf("%s was leaked", name)
			}
		}
	}
}

// backend runs a backend's delegation client for the duration of body.
func (r *rig) backend(dir string, handOver bool, body func(c *delegate.Client)) {
	r.t.Helper()
	c, err := delegate.New(delegate.Config{
		Name: "w1", Balancers: r.addrs(), TLS: r.tlsOf(dir), HandOver: handOver, Logger: r.logger,
	})
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := c.Run(ctx); err != nil {
			r.t.Errorf("Run: %v", err)
		}
	})
	defer running.Wait()
	defer cancel()
	body(c)
}

// awaitDelegation waits for a valid delegation and returns its key.
func (r *rig) awaitDelegation(c *delegate.Client) string {
	r.t.Helper()
	r.until("the backend has a delegation", func() bool { return c.Origin() != nil })
	origin := c.Origin()
	if origin.Destination != r.keys.Destination || origin.Offline == nil {
		r.t.Fatalf("Origin = %+v, want a delegation for the cluster's Destination", origin)
	}
	if err := origin.Offline.Verify(r.keys.Destination); err != nil {
		r.t.Error(err)
	}
	known := r.awaitLeader().store.State().Destination(r.keys.Destination.Hash()).Delegations["w1"]
	if string(known.Key) != string(origin.Offline.Key.Key) || int64(known.Expires) != origin.Offline.Expires.Unix() {
		r.t.Errorf("state has key %x until %d, backend has %x until %d; want them equal", known.Key, known.Expires, origin.Offline.Key.Key, origin.Offline.Expires.Unix())
	}
	return string(origin.Offline.Key.Key)
}

// TestDelegateOverLeaders checks that a backend gets a delegation, and another from the next
// leader, even if it asks during the election.
func TestDelegateOverLeaders(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	dir := r.join("backend", "w1")
	var first, second string
	r.backend(dir, false, func(c *delegate.Client) { first = r.awaitDelegation(c) })
	r.awaitLeader().Kill()
	r.backend(dir, false, func(c *delegate.Client) { second = r.awaitDelegation(c) })
	if first == second {
		t.Error("both delegations have the same transient key")
	}
}

func TestHandOver(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	dir := r.join("backend", "w1")
	r.backend(dir, true, func(c *delegate.Client) {
		r.until("the handover is refused", func() bool { return strings.Contains(c.Status().Error, "hand_over_keys") })
		if c.Origin() != nil {
			t.Error("backend has the key although the handover was refused")
		}
	})
	policy := &clusterpb.Policy{HandOverKeys: true}
	if _, err := r.leader().SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: policy}); err != nil {
		t.Fatal(err)
	}
	r.until("the policy is in force", func() bool {
		var handed bool
		r.backend(dir, true, func(c *delegate.Client) {
			r.until("the balancer replies", func() bool { return c.Origin() != nil || c.Status().Error != "" })
			handed = c.Status().HandedOver
		})
		return handed
	})
}
