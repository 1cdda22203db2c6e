package cluster

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/lib/accept"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// leavesNothing runs a test and waits until its goroutines are gone.
func leavesNothing(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	before := runtime.NumGoroutine()
	if !t.Run("run", test) {
		return
	}
	limit := time.After(time.Minute)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for runtime.NumGoroutine() > before {
		select {
		case <-tick.C:
		case <-limit:
			var stacks strings.Builder
			_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1)
			t.Fatalf("%d goroutines, there were %d:\n%s", runtime.NumGoroutine(), before, stacks.String())
		}
	}
}

// free fails the test unless addr is free to listen on.
func free(t *testing.T, addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Errorf("the port is not free: %v", err)
		return
	}
	ln.Close()
}

func TestKillLeavesNothing(t *testing.T) {
	leavesNothing(t, func(t *testing.T) {
		r := newRig(t)
		r.form(3)
		if _, _, err := attach(t.Context(), r.leaderFor(r.join("frontend", "f1")).Control, "f1"); err != nil {
			t.Fatal(err)
		}
		silent, err := net.Dial("tcp", r.nodes[0].Address())
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		for _, n := range r.nodes {
			n.Kill()
			free(t, n.Address())
		}
		for _, n := range r.nodes {
			n.Kill() // a second call does nothing
			if err := n.Close(); err != nil {
				t.Errorf("Close after Kill: %v", err)
			}
		}
	})
}

// When Close returns, another balancer leads already, without an election.
func TestCloseHandsOver(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(3)
	old := r.awaitLeader()
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	for _, n := range r.nodes {
		if n != old && n.store.Leader().Self {
			return
		}
	}
	t.Error("nobody leads when Close returns")
}

// Start refuses a directory that is in use or belongs to another node, and leaves nothing behind.
func TestStartRefuses(t *testing.T) {
	r := newRig(t)
	r.form(2)
	other := newRig(t)
	other.form(1)
	frontend := r.join("frontend", "f1")
	r.nodes[1].Kill()
	other.nodes[0].Kill()
	mixed := func(dir, stateOf string) string {
		copied := copyDir(t, dir)
		for _, err := range []error{
			os.RemoveAll(filepath.Join(copied, stateName)),
			os.CopyFS(filepath.Join(copied, stateName), os.DirFS(filepath.Join(stateOf, stateName))),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		return copied
	}
	keyless := copyDir(t, r.nodeDir(0))
	if err := os.Remove(filepath.Join(keyless, "ca.key.sealed")); err != nil {
		t.Fatal(err)
	}
	for _, wrong := range []struct {
		what, dir string
		err       error
		says      string
	}{
		{"one that is open", r.nodeDir(0), ledger.ErrLocked, "stop the program"},
		{"the state of another node", mixed(r.nodeDir(0), r.nodeDir(1)), raftstate.ErrNotMember, `"b2", not "b1"`},
		{"the state of another cluster", mixed(r.nodeDir(0), other.nodeDir(0)), raftstate.ErrNotMember, "state of cluster"},
		{"a frontend's", frontend, ErrInvalid, "directory of a frontend"},
		{"one without the CA's key", keyless, fs.ErrNotExist, "no ca.key.sealed"},
		{"none", "", ErrInvalid, "Dir"},
		{"an empty one", t.TempDir(), nil, "onelease cluster init"},
	} {
		leavesNothing(t, func(t *testing.T) {
			ln := listen(t)
			defer ln.Close() // some refusals come before the listener is used
			node, err := Start(Config{Dir: wrong.dir, Listener: ln, Secret: r.secret, Logger: r.logger})
			if err == nil {
				node.Kill()
			}
			if err == nil || wrong.err != nil && !errors.Is(err, wrong.err) || !strings.Contains(err.Error(), wrong.says) {
				t.Errorf("Start on %s: %v, want %v that says %s", wrong.what, err, wrong.err, wrong.says)
			}
		})
	}
	if got := r.awaitTerm(); got == 0 {
		t.Error("the open one does not work any more")
	}
}

// awaitTerm starts the second node of two again, so that they can commit, and
// returns the term in which they do.
func (r *rig) awaitTerm() uint64 {
	r.t.Helper()
	ln, err := net.Listen("tcp", r.nodes[1].Address())
	if err != nil {
		r.t.Fatal(err)
	}
	r.start(1, ln)
	result, err := r.awaitLeader().store.Apply(r.t.Context(), touch(r))
	if err != nil {
		r.t.Fatal(err)
	}
	return result.Term
}

// Silent connections do not block other clients.
func TestFlood(t *testing.T) {
	r := newRig(t)
	r.form(1)
	frontend := r.clientOf(r.join("frontend", "f1"))
	for i := range 1000 {
		conn, err := net.Dial("tcp", r.nodes[0].Address())
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
		defer conn.Close()
	}
	began := time.Now()
	conn, err := frontend.To(r.nodes[0].Address())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, _, err := attach(t.Context(), conn.Control, "f1"); err != nil {
		t.Fatal(err)
	}
	took := time.Since(began)
	t.Logf("attached in %v behind 1,000 silent connections", took)
	if took > handshakeTimeout { // for which each silent one could hold it up
		t.Errorf("attached after %v", took)
	}
	if n := r.nodes[0].port.unauthenticated.Len(); n > accept.MaxUnauthenticated {
		t.Errorf("%d strangers are let wait, want up to %d", n, accept.MaxUnauthenticated)
	}
}

// A cluster that has worked once goes on with fewer voters than expected.
func TestExpect(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ln := listen(t)
	err := Init(InitConfig{Dir: r.nodeDir(0), ID: "b1", Address: ln.Addr().String(), Keys: r.keys, Secret: r.secret, Expect: 2})
	if err != nil {
		t.Fatal(err)
	}
	first := r.start(0, ln)
	r.until("it waits", func() bool { return strings.Contains(first.activity(), "waiting for 2") })
	r.lockedLeader()
	operator, err := r.client().Commander(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := operator.To(first.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var reply *clusterpb.InviteReply
	r.until("an invitation", func() bool {
		reply, err = conn.Invite(t.Context(), &clusterpb.InviteRequest{Role: "balancer", Name: "b2"})
		return r.passed(err)
	})
	token, err := pki.ParseToken(reply.GetToken())
	if err != nil {
		t.Fatal(err)
	}
	if ln, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	if err := Join(t.Context(), JoinConfig{Dir: r.nodeDir(1), Address: ln.Addr().String(), Token: token}); err != nil {
		t.Fatal(err)
	}
	r.enter(1, ln)
	r.awaitLeader()
	r.remove(clusterpb.ChangeRequest_KIND_REMOVE, "b2", false)
	r.nodes[1].Kill()
	address := first.Address()
	first.Kill()
	if ln, err = net.Listen("tcp", address); err != nil {
		t.Fatal(err)
	}
	r.start(0, ln)
	r.awaitLeader()
}

// A follower that was away while the members changed joins them again, though it does not know
// the leader.
func TestBackAfterTheMembersChanged(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(3)
	r.follow(r.nodes[2])
	away := r.nodes[2].Address()
	r.nodes[2].Kill()
	r.add(3)
	transfer := &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER, Id: "b4"}
	if _, err := r.leader().Change(t.Context(), transfer); err != nil {
		t.Fatal(err)
	}
	r.until("b4 leads", func() bool { return r.awaitLeader() == r.nodes[3] })
	ln, err := net.Listen("tcp", away)
	if err != nil {
		t.Fatal(err)
	}
	back := r.start(2, ln)
	r.until("b3 knows b4", func() bool { return back.isMember("b4") && back.store.Leader().ID == "b4" })
}

// patience is how long a change of the leader may take on a busy machine. It is a second otherwise.
const patience = 10 * time.Second

// The leadership is handed over, and then the new leader dies. The frontends go on with the next
// leader, no router loses its session, and the LeaseSets stay in order.
func TestLeaderChanges(t *testing.T) {
	s := newSite(t)
	before := max(s.term("a"), s.term("b"))
	conn := s.rig.leader()
	began := time.Now()
	reply, err := conn.Change(t.Context(), &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER})
	if err != nil {
		t.Fatal(err)
	}
	handed := time.Since(began)
	first, both := s.awaitLater(began, before)
	t.Logf("handed over to %s: known after %v, first LeaseSet after %v, both members' after %v", reply.GetLeader(), handed, first, both)
	if both > patience {
		t.Errorf("a planned change took %v", both)
	}

	before = max(s.term("a"), s.term("b"))
	s.until("the tap has come over", func() bool { return s.tap.last().term >= before })
	old := s.awaitLeader()
	began = time.Now()
	old.Kill()
	first, both = s.awaitLater(began, before)
	t.Logf("leader killed: first LeaseSet of the next after %v, both members' after %v", first, both)
	if first > patience {
		t.Errorf("no LeaseSet for %v after the leader's death", first)
	}
	s.until("the tap has come over", func() bool { return s.tap.last().term > before })
	s.checkSessions()
	s.checkOrder(3)
}

// Close of the leader is like a transfer for the frontends.
func TestFrontendsOutliveClose(t *testing.T) {
	s := newSite(t)
	before := max(s.term("a"), s.term("b"))
	old := s.awaitLeader()
	began := time.Now()
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	first, both := s.awaitLater(began, before)
	t.Logf("leader closed: first LeaseSet of the next after %v, both members' after %v", first, both)
	s.checkSessions()
}

// The policy and drains stay in force under the next leader.
func TestPolicyAndDrainOutliveTheLeader(t *testing.T) {
	s := newSite(t)
	policy := &clusterpb.Policy{OwnLifeMs: 200_000}
	if _, err := s.rig.leader().SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: policy}); err != nil {
		t.Fatal(err)
	}
	longer := func() bool { l := s.tap.last().life; return l > 150*time.Second && l < 210*time.Second }
	s.until("LeaseSets live longer", longer)
	_, err := s.rig.leader().SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{Rotation: "daily"}})
	wantCode(t, "a policy that cannot be", err, codes.InvalidArgument, "Rotation", "after-hello")
	_, err = s.rig.leader().SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{OwnLifeMs: -1}})
	wantCode(t, "a time below 0", err, codes.InvalidArgument)

	for _, wrong := range []struct {
		frontend string
		code     codes.Code
	}{{"c", codes.NotFound}, {"publisher", codes.FailedPrecondition}} {
		_, err := s.rig.leader().Drain(t.Context(), &clusterpb.DrainRequest{Frontend: wrong.frontend})
		wantCode(t, "drain "+wrong.frontend, err, wrong.code)
	}
	s.until("it can be drained", func() bool {
		_, err := s.rig.leader().Drain(t.Context(), &clusterpb.DrainRequest{Frontend: "a"})
		return err == nil
	})
	s.until("a drains", func() bool { return s.routers["a"].Status().Draining })

	before, count := max(s.term("a"), s.term("b")), len(s.tap.all())
	s.awaitLeader().Kill()
	s.awaitLater(time.Now(), before)
	s.until("the tap has come over", func() bool { return len(s.tap.all()) > count && s.tap.last().term > before })
	if !longer() {
		t.Errorf("under the next leader a LeaseSet lives %v", s.tap.last().life)
	}
	if !s.drains("a") || s.drains("b") || !s.routers["a"].Status().Draining {
		t.Errorf("under the next leader a drains %v, b %v; a's frontend %v", s.drains("a"), s.drains("b"), s.routers["a"].Status().Draining)
	}
	if _, err := s.rig.leader().Drain(t.Context(), &clusterpb.DrainRequest{Frontend: "a", Off: true}); err != nil {
		t.Fatal(err)
	}
	s.until("a drains no more", func() bool { return !s.routers["a"].Status().Draining })
	s.checkSessions()
}

// drains reports whether the leader shows the frontend as drained.
func (s *site) drains(name string) bool {
	s.t.Helper()
	reply, err := s.rig.leader().Control.GetStatus(s.t.Context(), &controlpb.StatusRequest{})
	if err != nil {
		s.t.Fatal(err)
	}
	for _, f := range reply.GetFrontends() {
		if f.GetName() == name {
			return f.GetDraining()
		}
	}
	s.t.Fatalf("the leader does not know %s", name)
	return false
}

// A leader hands over if all its frontends are away for too long, and waits longer each time. It
// stays if one is attached or none is known.
func TestIsolatedLeaderHandsOver(t *testing.T) {
	began := time.Now()
	l := newIsolation()
	left := func(from, to time.Duration, known, attached int) (at []time.Duration) {
		for d := from; d < to; d += time.Second {
			if l.exceeded(known, attached, began.Add(d)) {
				at = append(at, d)
			}
		}
		return at
	}
	if at := left(0, time.Hour, 0, 0); at != nil {
		t.Errorf("none is known: it hands over after %v", at)
	}
	if at := left(0, time.Hour, 2, 1); at != nil {
		t.Errorf("one is there: it hands over after %v", at)
	}
	at := left(0, time.Hour, 2, 0)
	if len(at) < 5 || len(at) > 20 || at[0] < isolationTimeout || at[0] > 2*isolationTimeout {
		t.Errorf("all are away: it hands over after %v", at)
	}
	left(0, time.Second, 2, 2)
	if at := left(0, 2*isolationTimeout, 2, 0); len(at) != 1 {
		t.Errorf("away again: it hands over after %v", at)
	}
}

func TestNoRotationWithAStandbyRouter(t *testing.T) {
	frontends := func(roles ledger.Roles) *ledger.State {
		return &ledger.State{Frontends: map[string]ledger.Frontend{"r": {Name: "r", Roles: roles}}}
	}
	refuge, member := frontends(ledger.Roles{Refuge: true}), frontends(ledger.Roles{Member: true})
	for _, c := range []struct {
		state    *ledger.State
		rotation string
		ok       bool
	}{{refuge, "", true}, {refuge, "never", true}, {refuge, "at-once", false}, {member, "at-once", true}} {
		if err := checkFrontends(c.state, ledger.Policy{Rotation: c.rotation}); (err == nil) != c.ok {
			t.Errorf("refuge %v, rotation %q: %v", c.state == refuge, c.rotation, err)
		}
	}
}
