package roster

import "github.com/onelease/onelease/cluster/nodepb"

// HasStates reports whether a list is from a leader, and so has the state of every node.
func HasStates(list *nodepb.NodeList) bool {
	return list.GetLeader() != "" && list.GetLeader() == list.GetSource()
}

// CanVote reports whether a node is a voter that is up, and can store its vote.
func CanVote(n *nodepb.Node) bool {
	return n.GetVoter() && n.GetState() == nodepb.Node_STATE_UP && !n.GetCannotWrite()
}
