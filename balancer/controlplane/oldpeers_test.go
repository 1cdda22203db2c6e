package controlplane

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

const oldPeerRemedy = "upgrade all machines to 0.13 first, or stop all machines"

// attachBackend opens a backend's stream to the leader, and returns a function that waits for its end.
func attachBackend(t *testing.T, conn *Conn, hello *clusterpb.BackendHello) (wait func() error) {
	stream := testkit.Must(conn.Serve(t.Context()))
	_ = stream.Send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Hello{Hello: hello}}) // Recv returns the error
	_, err := stream.Recv()
	return func() error {
		for err == nil {
			_ = stream.Send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Alive{Alive: &clusterpb.Alive{}}})
			_, err = stream.Recv()
		}
		return err
	}
}

func TestOldNodeIsRefusedUntilItsUpgrade(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	dir, other := r.join("backend", "web"), r.join("backend", "other")
	report := func(version string) {
		stream := testkit.Must(r.leaderFor(dir).Nodes().Follow(t.Context()))
		_ = stream.Send(&nodepb.Report{Version: version}) // the caller repeats it
	}
	call := func(dir string) error {
		_, err := r.leaderFor(dir).Members(t.Context(), &clusterpb.MembersRequest{})
		return err
	}
	problem := func() string {
		for _, b := range roster.OfRole(r.awaitLeader().Nodes(), pki.Backend) {
			if b.GetName() == "web" {
				return b.GetProblem()
			}
		}
		return ""
	}

	wait := attachBackend(t, r.leaderFor(dir), &clusterpb.BackendHello{Version: serveVersion, TakesChanges: true})
	report("0.12+3df6180b")
	if err := wait(); status.Code(err) != codes.Unavailable {
		t.Errorf("the old backend's stream ended with %v, want a closed connection", err)
	}
	r.until("the old backend is refused, and listed with the remedy", func() bool {
		report("0.12+3df6180b")
		return strings.Contains(problem(), oldPeerRemedy) && status.Code(call(dir)) == codes.FailedPrecondition
	})
	testkit.Check(t, call(other))

	r.until("the upgraded backend is accepted", func() bool {
		report("0.13+88b71341")
		return call(dir) == nil && !strings.Contains(problem(), oldPeerRemedy)
	})
}

func TestRefusalLapses(t *testing.T) {
	c := &contact{outdated: ErrRefused, outdatedAt: time.Now()}
	if c.refusal(c.outdatedAt.Add(roster.HeartbeatInterval)) == nil {
		t.Error("the refusal has lapsed between two reports")
	}
	if err := c.refusal(c.outdatedAt.Add(2 * roster.SilenceTimeout)); err != nil {
		t.Errorf("refusal of a node that has stopped = %v, want nil", err)
	}
}

func TestBackendWithoutReportsIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.form(1)
	wait := attachBackend(t, r.leaderFor(r.join("backend", "web")), &clusterpb.BackendHello{Version: serveVersion})
	wantCode(t, "Serve", wait(), codes.FailedPrecondition, "backend web", oldPeerRemedy)
}

func TestOnlyAnOldLeaderFailsItsFollower(t *testing.T) {
	listOf := func(leader, follower string) *nodepb.NodeList {
		return &nodepb.NodeList{Source: "a", Nodes: []*nodepb.Node{
			{Role: ledger.RoleBalancer, Name: "a", Version: leader},
			{Role: ledger.RoleBalancer, Name: "b", Version: follower},
		}}
	}
	for name, test := range map[string]struct {
		meet        func(*Node)
		wantFailure bool
	}{
		"an old leader":         {func(n *Node) { n.refuseOldLeader(listOf("0.12", "0.13")) }, true},
		"an old follower":       {func(n *Node) { n.refuseOldLeader(listOf("0.13", "0.12")) }, false},
		"a leader with no list": {func(n *Node) { n.refuseLeaderWithoutList("a", status.Error(codes.Unimplemented, "")) }, true},
		"a lost leader":         {func(n *Node) { n.refuseLeaderWithoutList("a", status.Error(codes.Unavailable, "")) }, false},
	} {
		n := &Node{failed: make(chan struct{})}
		test.meet(n)
		if err := n.Err(); (err != nil) != test.wantFailure {
			t.Errorf("with %s, Err = %v; want a failure: %t", name, err, test.wantFailure)
		}
	}
}

// TestAbsentMemberHoldsNoVersionBack restarts two of three balancers, which then do not know what the third reads.
func TestAbsentMemberHoldsNoVersionBack(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	r := newRig(t)
	r.form(3)
	for _, n := range r.nodes {
		n.Kill()
	}
	for i, n := range r.nodes[:2] {
		r.start(i, testkit.Must(net.Listen("tcp", n.Address())))
	}

	r.until("a choice is stored", func() bool {
		n := r.awaitLeader()
		_, err := n.store.Apply(t.Context(), ledger.PutChoice(n.dest.Hash(), ledger.Choice{Revision: 1, Machines: []string{"b1"}}))
		if errors.Is(err, ledger.ErrVersion) {
			t.Fatal(err)
		}
		return err == nil
	})
}
