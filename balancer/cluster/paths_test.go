package cluster

import (
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/onelease/onelease/internal/cluster/nodedir"
	"github.com/onelease/onelease/internal/cluster/nodepb"
	"github.com/onelease/onelease/internal/cluster/pki"
)

// TestOwnPathsUnderEarlierLeader gives a follower the list of a leader that passes no paths on.
func TestOwnPathsUnderEarlierLeader(t *testing.T) {
	n := &Node{info: nodedir.Info{Name: "b"}, paths: &pathWatch{reached: map[string]bool{"a": true, "c": false}}}
	received := &nodepb.NodeList{}
	for _, name := range []string{"a", "b", "c"} {
		received.Nodes = append(received.Nodes, &nodepb.Node{Role: "balancer", Name: name, Voter: true, State: nodepb.Node_STATE_UP})
	}

	nodes := n.withOwnPaths(received).GetNodes()
	if own := nodes[1].GetPaths(); !slices.Equal(own.GetReached(), []string{"a"}) || !slices.Equal(own.GetUnreached(), []string{"c"}) {
		t.Errorf("own paths = %v, want a reached and c unreached", own)
	}
	if nodes[2].GetPaths() != nil || received.Nodes[1].GetPaths() != nil {
		t.Errorf("nodes = %v, received list = %v; want no paths of other voters, and the received list unchanged", nodes, received)
	}
}

// TestProbeOfEarlierRelease probes a voter that lacks the method, and then one that is gone.
func TestProbeOfEarlierRelease(t *testing.T) {
	r := newRig(t)
	r.form(1)
	n := r.awaitLeader()
	ln := listen(t)
	earlier := grpc.NewServer(grpc.Creds(credentials.NewTLS(pki.ServerTLS(n.creds, alpnGRPC))))
	defer earlier.Stop()
	go earlier.Serve(ln)

	p := &prober{node: n, voter: voterAddress{n.Name(), ln.Addr().String()}}
	defer p.disconnect()
	r.until("a probe succeeds", func() bool { return p.probe(t.Context()) == nil })

	earlier.Stop()
	if err := p.probe(t.Context()); err == nil {
		t.Error("the probe of a stopped voter has succeeded, want an error")
	}
}
