package controlplane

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

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// leavesNothing runs test and checks that all its goroutines exit.
func leavesNothing(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	before := runtime.NumGoroutine()
	if !t.Run("run", test) {
		return
	}
	limit := time.After(testkit.HangLimit)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for runtime.NumGoroutine() > before {
		select {
		case <-tick.C:
		case <-limit:
			var stacks strings.Builder
			_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1)
			t.Fatalf("%d goroutines, want at most %d:\n%s", runtime.NumGoroutine(), before, stacks.String())
		}
	}
}

// checkFree fails the test unless addr is free to listen on.
func checkFree(t *testing.T, addr string) {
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
			checkFree(t, n.Address())
		}
		for _, n := range r.nodes {
			n.Kill() // a second call does nothing
			if err := n.Close(); err != nil {
				t.Errorf("Close after Kill: %v", err)
			}
		}
	})
}

// TestCloseHandsOver checks that another balancer is already the leader when Close returns, without
// an election.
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
	t.Error("no balancer is the leader when Close returns")
}

// TestStartRefuses checks that Start refuses a directory that is in use or belongs to another node,
// and leaks nothing.
func TestStartRefuses(t *testing.T) {
	t.Parallel()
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
		wantErr   string
	}{
		{"a directory in use", r.nodeDir(0), ledger.ErrLocked, "stop the program"},
		{"the state of another node", mixed(r.nodeDir(0), r.nodeDir(1)), raftstate.ErrNotMember, `"b2", not "b1"`},
		{"the state of another cluster", mixed(r.nodeDir(0), other.nodeDir(0)), raftstate.ErrNotMember, "state of cluster"},
		{"a frontend's directory", frontend, ErrInvalid, "directory of a frontend"},
		{"a directory without the CA's key", keyless, fs.ErrNotExist, "no ca.key.sealed"},
		{"no directory", "", ErrInvalid, "Dir"},
		{"an empty directory", t.TempDir(), nil, "onelease cluster init"},
	} {
		leavesNothing(t, func(t *testing.T) {
			ln := listen(t)
			defer ln.Close() // some refusals come before the listener is used
			node, err := Start(Config{Dir: wrong.dir, Listener: ln, Secret: r.secret, Logger: r.logger})
			if err == nil {
				node.Kill()
			}
			if err == nil || (wrong.err != nil && !errors.Is(err, wrong.err)) || !strings.Contains(err.Error(), wrong.wantErr) {
				t.Errorf("Start on %s = %v, want %v containing %s", wrong.what, err, wrong.err, wrong.wantErr)
			}
		})
	}
	if got := r.awaitTerm(); got == 0 {
		t.Error("the running balancer can no longer commit")
	}
}

// awaitTerm restarts the second of two nodes, so that they can commit, and returns the term of a
// commit.
func (r *rig) awaitTerm() uint64 {
	r.t.Helper()
	ln, err := net.Listen("tcp", r.nodes[1].Address())
	if err != nil {
		r.t.Fatal(err)
	}
	r.start(1, ln)
	var term uint64
	r.until("the leader commits", func() bool {
		result, err := r.awaitLeader().store.Apply(r.t.Context(), harmlessCommand(r))
		if errors.Is(err, ledger.ErrUncertain) || errors.Is(err, ledger.ErrNotLeader) {
			return false // the leader's lease expired before the second node responded
		}
		if err != nil {
			r.t.Fatal(err)
		}
		term = result.Term
		return true
	})
	return term
}

// TestExpect checks that a cluster waits for the expected number of voters only until it has worked
// once.
func TestExpect(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ln := listen(t)
	err := Init(InitConfig{Dir: r.nodeDir(0), ID: "b1", Address: ln.Addr().String(), Keys: r.keys, Secret: r.secret, Expect: 2})
	if err != nil {
		t.Fatal(err)
	}
	first := r.start(0, ln)
	r.until("the balancer waits for a second voter", func() bool { return strings.Contains(first.activity(), "waiting for 2") })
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
	r.until("the waiting balancer issues an invitation", func() bool {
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

// TestBackAfterTheMembersChanged checks that a follower that was down during a membership change
// rejoins, although it does not know the new leader.
func TestBackAfterTheMembersChanged(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	r.makeFollower(r.nodes[2])
	addr := r.nodes[2].Address()
	r.nodes[2].Kill()
	r.add(3)
	transfer := &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER, Id: "b4"}
	if _, err := r.leader().Change(t.Context(), transfer); err != nil {
		t.Fatal(err)
	}
	r.until("b4 leads", func() bool { return r.awaitLeader() == r.nodes[3] })
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	restarted := r.start(2, ln)
	r.until("b3 knows b4", func() bool { return restarted.isMember("b4") && restarted.store.Leader().ID == "b4" })
}

// TestLeaderChanges transfers leadership and then kills the new leader. It checks that the
// frontends continue with each new leader, that no router loses its session, and that LeaseSets
// stay in order. TestNextLeaderSignsPromptly, in test/roles, checks in virtual time how long that takes.
func TestLeaderChanges(t *testing.T) {
	switches.SkipUnlessSlow(t)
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
	t.Logf("transferred to %s after %v; first LeaseSet after %v, both routers' after %v", reply.GetLeader(), handed, first, both)

	before = max(s.term("a"), s.term("b"))
	s.until("the tap is attached to the new leader", func() bool { return s.tap.last().term >= before })
	old := s.awaitLeader()
	began = time.Now()
	old.Kill()
	first, both = s.awaitLater(began, before)
	t.Logf("leader killed: next leader's first LeaseSet after %v, both routers' after %v", first, both)
	s.until("the tap is attached to the new leader", func() bool { return s.tap.last().term > before })
	s.checkSessions()
	s.checkOrder(3)
}

// TestFrontendsOutliveClose checks that closing the leader affects the frontends like a leadership
// transfer.
func TestFrontendsOutliveClose(t *testing.T) {
	switches.SkipUnlessSlow(t)
	s := newSite(t)
	before := max(s.term("a"), s.term("b"))
	old := s.awaitLeader()
	began := time.Now()
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	first, both := s.awaitLater(began, before)
	t.Logf("leader closed: next leader's first LeaseSet after %v, both routers' after %v", first, both)
	s.checkSessions()
}

// TestPolicyAndDrainOutliveTheLeader checks that the policy and drains stay in force under the next
// leader.
func TestPolicyAndDrainOutliveTheLeader(t *testing.T) {
	switches.SkipUnlessSlow(t)
	s := newSite(t)
	policy := &clusterpb.Policy{OwnLifeMs: 200_000}
	if _, err := s.rig.leader().SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: policy}); err != nil {
		t.Fatal(err)
	}
	longer := func() bool { l := s.tap.last().lifetime; return l > 150*time.Second && l < 210*time.Second }
	s.until("LeaseSets have the longer lifetime", longer)
	_, err := s.rig.leader().SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{Rotation: "daily"}})
	wantCode(t, "an invalid policy", err, codes.InvalidArgument, "Rotation", "after-hello")
	_, err = s.rig.leader().SetPolicy(t.Context(), &clusterpb.SetPolicyRequest{Policy: &clusterpb.Policy{OwnLifeMs: -1}})
	wantCode(t, "a negative duration", err, codes.InvalidArgument)

	for _, wrong := range []struct {
		frontend string
		code     codes.Code
	}{{"c", codes.NotFound}, {"publisher", codes.FailedPrecondition}} {
		_, err := s.rig.leader().Drain(t.Context(), &clusterpb.DrainRequest{Frontend: wrong.frontend})
		wantCode(t, "drain "+wrong.frontend, err, wrong.code)
	}
	s.until("frontend a can be drained", func() bool {
		_, err := s.rig.leader().Drain(t.Context(), &clusterpb.DrainRequest{Frontend: "a"})
		return err == nil
	})
	s.until("frontend a is draining", func() bool { return s.routers["a"].Status().Draining })

	before, count := max(s.term("a"), s.term("b")), len(s.tap.all())
	s.awaitLeader().Kill()
	s.awaitLater(time.Now(), before)
	s.until("the tap is attached to the new leader", func() bool { return len(s.tap.all()) > count && s.tap.last().term > before })
	if !longer() {
		t.Errorf("LeaseSet lifetime under the next leader = %v, want about 200s", s.tap.last().lifetime)
	}
	if !s.drains("a") || s.drains("b") || !s.routers["a"].Status().Draining {
		t.Errorf("draining under the next leader: a = %v, b = %v, a's frontend = %v; want true, false, true", s.drains("a"), s.drains("b"), s.routers["a"].Status().Draining)
	}
	if _, err := s.rig.leader().Drain(t.Context(), &clusterpb.DrainRequest{Frontend: "a", Off: true}); err != nil {
		t.Fatal(err)
	}
	s.until("frontend a has stopped draining", func() bool { return !s.routers["a"].Status().Draining })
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

// TestIsolatedLeaderHandsOver checks that a leader transfers leadership, with backoff, if all its
// frontends stay detached for too long, but not if one is attached or none is known.
func TestIsolatedLeaderHandsOver(t *testing.T) {
	began := time.Now()
	l := newIsolation()
	transfers := func(from, to time.Duration, known, attached int) (at []time.Duration) {
		for d := from; d < to; d += time.Second {
			if l.exceeded(known, attached, began.Add(d)) {
				at = append(at, d)
			}
		}
		return at
	}
	if at := transfers(0, time.Hour, 0, 0); at != nil {
		t.Errorf("no frontends known: transfers at %v, want none", at)
	}
	if at := transfers(0, time.Hour, 2, 1); at != nil {
		t.Errorf("one frontend attached: transfers at %v, want none", at)
	}
	at := transfers(0, time.Hour, 2, 0)
	if len(at) < 5 || len(at) > 20 || at[0] < isolationTimeout || at[0] > 2*isolationTimeout {
		t.Errorf("all frontends detached: transfers at %v, want 5 to 20, starting after isolationTimeout", at)
	}
	transfers(0, time.Second, 2, 2)
	if at := transfers(0, 2*isolationTimeout, 2, 0); len(at) != 1 {
		t.Errorf("detached again after an attach: transfers at %v, want one", at)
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
			t.Errorf("checkFrontends with standby router %v and rotation %q = %v, want valid = %v", c.state == refuge, c.rotation, err, c.ok)
		}
	}
}
