package ledger

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/statepb"
)

// NodesVersion is the first version with a node list.
const NodesVersion = 5

const (
	// MaxNodes limits the node list.
	MaxNodes = MaxAttachments + 2*MaxFrontends
	// maxAddressLength allows for the longest host name and a port.
	maxAddressLength = 260
)

// A NodeID identifies an entry of the node list.
type NodeID struct {
	// Role is RoleBalancer, RoleFrontend or RoleBackend.
	Role string
	Name string
	// Destination is the added Destination of a backend, and zero otherwise.
	Destination i2p.Hash
}

// A Node is an entry of the node list. Raft's configuration, and not this list, determines which
// balancers are members.
type Node struct {
	NodeID
	// Address is the host:port at which other nodes reach the node; empty if there is none.
	Address string
	// Version is the version of the node's program, up to MaxNameLength characters; empty if
	// unknown.
	Version string
	// OwnRouter means that a frontend's router is an Onelease router, and Edge that it was behind
	// an edge when it was last seen.
	OwnRouter, Edge bool
}

// PutNode returns the command that adds a node to the list, or replaces its entry. It fails with
// ErrUnknownDestination for a backend of a Destination that has been removed.
func PutNode(n Node) *statepb.Command {
	return &statepb.Command{Version: NodesVersion, Op: &statepb.Command_PutNode{PutNode: nodeToPB(n)}}
}

// RemoveNode returns the command that removes a node from the list, if it is listed.
func RemoveNode(id NodeID) *statepb.Command {
	return &statepb.Command{Version: NodesVersion, Op: &statepb.Command_RemoveNode{RemoveNode: nodeToPB(Node{NodeID: id})}}
}

// Compare orders nodes by role, name and Destination.
func (id NodeID) Compare(other NodeID) int {
	return cmp.Or(strings.Compare(id.Role, other.Role), strings.Compare(id.Name, other.Name), bytes.Compare(id.Destination[:], other.Destination[:]))
}

func (s *State) putNode(pb *statepb.Node) error {
	n := nodeFromPB(pb)
	if !s.hasDestinationOf(n.NodeID) {
		return fmt.Errorf("backend %q of %v: %w", n.Name, n.Destination, ErrUnknownDestination)
	}
	if _, listed := s.Nodes[n.NodeID]; !listed && len(s.Nodes) >= MaxNodes {
		return fmt.Errorf("%s %q: the limit of %d nodes is reached: %w", n.Role, n.Name, MaxNodes, ErrInvalid)
	}
	nodes := make(map[NodeID]Node, len(s.Nodes)+1)
	maps.Copy(nodes, s.Nodes)
	nodes[n.NodeID], s.Nodes = n, nodes
	return nil
}

// keepNodes removes the nodes for which keep returns false.
func (s *State) keepNodes(keep func(NodeID) bool) {
	s.Nodes = maps.Clone(s.Nodes)
	if maps.DeleteFunc(s.Nodes, func(id NodeID, _ Node) bool { return !keep(id) }); len(s.Nodes) == 0 {
		s.Nodes = nil
	}
}

// hasDestinationOf reports whether the cluster serves the Destination that a node belongs to.
func (s *State) hasDestinationOf(id NodeID) bool {
	return id.Destination == i2p.Hash{} || s.Destinations[id.Destination].Name != ""
}

func (s *State) nodesToPB() (all []*statepb.Node) {
	for _, id := range slices.SortedFunc(maps.Keys(s.Nodes), NodeID.Compare) {
		all = append(all, nodeToPB(s.Nodes[id]))
	}
	return all
}

func (s *State) restoreNodes(all []*statepb.Node) error {
	if len(all) > MaxNodes {
		return fmt.Errorf("snapshot has %d nodes, want at most %d: %w", len(all), MaxNodes, ErrInvalid)
	}
	for _, pb := range all {
		if err := validNode(s.Version, pb); err != nil {
			return err
		}
		n := nodeFromPB(pb)
		if !s.hasDestinationOf(n.NodeID) {
			return fmt.Errorf("backend %q belongs to unknown Destination %v: %w", n.Name, n.Destination, ErrInvalid)
		}
		if s.Nodes == nil {
			s.Nodes = map[NodeID]Node{}
		}
		s.Nodes[n.NodeID] = n
	}
	return nil
}

func validNode(version uint32, n *statepb.Node) error {
	role, hash := n.GetRole(), n.GetDestinationHash()
	switch {
	case version < NodesVersion:
		return fmt.Errorf("node list in version %d, want version %d: %w", version, NodesVersion, ErrInvalid)
	case role != RoleBalancer && role != RoleFrontend && role != RoleBackend:
		return fmt.Errorf("node of role %.80q: want %s, %s or %s: %w", role, RoleBalancer, RoleFrontend, RoleBackend, ErrInvalid)
	case len(hash) > 0 && (role != RoleBackend || len(hash) != i2p.HashSize):
		return fmt.Errorf("%s with a Destination hash of %d bytes: want a backend and %d bytes: %w", role, len(hash), i2p.HashSize, ErrInvalid)
	}
	if err := ValidName(role, n.GetName()); err != nil {
		return err
	}
	if err := validWord("address", n.GetAddress(), maxAddressLength); err != nil {
		return err
	}
	return validWord("version", n.GetVersion(), MaxNameLength)
}

func validWord(field, text string, limit int) error {
	if len(text) > limit || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("%s %.80q: want up to %d printable ASCII characters without spaces: %w", field, text, limit, ErrInvalid)
	}
	return nil
}

func nodeToPB(n Node) *statepb.Node {
	pb := &statepb.Node{
		Role:      n.Role,
		Name:      n.Name,
		Address:   n.Address,
		Version:   n.Version,
		OwnRouter: n.OwnRouter,
		Edge:      n.Edge,
	}
	if n.Destination != (i2p.Hash{}) {
		pb.DestinationHash = n.Destination[:]
	}
	return pb
}

func nodeFromPB(pb *statepb.Node) Node {
	n := Node{
		NodeID:    NodeID{Role: pb.GetRole(), Name: pb.GetName()},
		Address:   pb.GetAddress(),
		Version:   pb.GetVersion(),
		OwnRouter: pb.GetOwnRouter(),
		Edge:      pb.GetEdge(),
	}
	copy(n.Destination[:], pb.GetDestinationHash())
	return n
}
