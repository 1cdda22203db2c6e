package ledger_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
	"github.com/onelease/onelease/test/testkit"
)

var (
	shopHash    = i2p.Hash{2}
	edgeNode    = ledger.Node{NodeID: ledger.NodeID{Role: ledger.RoleFrontend, Name: "m1.edge"}, Address: "10.0.0.1:7660", Version: "v1.0.0", OwnRouter: true, Edge: true}
	shopBackend = ledger.Node{NodeID: ledger.NodeID{Role: ledger.RoleBackend, Name: "m1", Destination: shopHash}}
)

func checkNodes(t *testing.T, when string, s *ledger.State, nodes ...ledger.Node) {
	t.Helper()
	want := map[ledger.NodeID]ledger.Node{}
	for _, n := range nodes {
		want[n.NodeID] = n
	}
	if !maps.Equal(s.Nodes, want) {
		t.Errorf("nodes %s = %v, want %v", when, s.Nodes, want)
	}
	if decoded := testkit.Must(ledger.Decode(testkit.Must(s.Encode()))); !maps.Equal(decoded.Nodes, want) {
		t.Errorf("nodes in the snapshot %s = %v, want %v", when, decoded.Nodes, want)
	}
}

func TestNodeList(t *testing.T) {
	s := applyAll(t, ledger.AddDestination(shopHash, "shop"), ledger.PutNode(edgeNode), ledger.PutNode(shopBackend))
	after := func(cmd *statepb.Command) *ledger.State {
		next, _, err := s.Apply(1, cmd)
		testkit.Check(t, err)
		return next
	}
	moved := edgeNode
	moved.Address = "10.0.0.2:7660"
	checkNodes(t, "after a change", after(ledger.PutNode(moved)), moved, shopBackend)
	checkNodes(t, "after a removal", after(ledger.RemoveNode(edgeNode.NodeID)), shopBackend)
	checkNodes(t, "after a Destination's removal", after(ledger.RemoveDestination(shopHash)), edgeNode)
	checkNodes(t, "in the earlier state", s, edgeNode, shopBackend)
	checkNodes(t, "after a restore", ledger.New().Restored(s, time.Now()), edgeNode)
	checkNodes(t, "after a restore on new machines", s.RestoredAlone(time.Now()))
}

func TestInvalidNodes(t *testing.T) {
	edit := func(change func(*statepb.Command, *statepb.Node)) *statepb.Command {
		cmd := ledger.PutNode(edgeNode)
		change(cmd, cmd.GetPutNode())
		return cmd
	}
	for _, cmd := range []*statepb.Command{
		edit(func(c *statepb.Command, _ *statepb.Node) { c.Version = 4 }),
		edit(func(_ *statepb.Command, n *statepb.Node) { n.Role = ledger.RoleOperator }),
		edit(func(_ *statepb.Command, n *statepb.Node) { n.Name = "" }),
		edit(func(_ *statepb.Command, n *statepb.Node) { n.Address = "a\nb" }),
		edit(func(_ *statepb.Command, n *statepb.Node) { n.Version = strings.Repeat("1", 65) }),
		edit(func(_ *statepb.Command, n *statepb.Node) { n.DestinationHash = shopHash[:] }),
	} {
		checkRefused(t, ledger.New(), 1, cmd, ledger.ErrInvalid)
	}
	checkRefused(t, ledger.New(), 1, ledger.PutNode(shopBackend), ledger.ErrUnknownDestination)

	full := applyAll(t, ledger.PutNode(edgeNode))
	for i := 1; i < ledger.MaxNodes; i++ {
		id := ledger.NodeID{Role: ledger.RoleBackend, Name: fmt.Sprint(i)}
		full.Nodes[id] = ledger.Node{NodeID: id}
	}
	checkRefused(t, full, 1, ledger.PutNode(ledger.Node{NodeID: ledger.NodeID{Role: ledger.RoleBackend, Name: "more"}}), ledger.ErrInvalid)
}
