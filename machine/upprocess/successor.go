package upprocess

import (
	"slices"

	"github.com/onelease/onelease/cluster/nodepb"
)

// mayDrain reports whether a stopping site may wait for its streams without turning visitors away. If the
// whole process stops, that wait would delay the return of every site, so each needs a successor.
func (p *Process) mayDrain(stopping *Site) bool {
	if p.ctx.Err() == nil {
		wasRemoved := !stopping.restarts.Load()
		return wasRemoved || p.hasSuccessor(stopping)
	}

	succeeded := false
	for _, s := range p.Sites() {
		switch {
		case p.hasSuccessor(s):
			succeeded = true
		case s.wasServing(), p.chosenFor(s.Name()) != "": // a live copy is awaited, however it fares
			return false
		}
	}
	return succeeded
}

// wasServing reports whether this process could serve the site when it was first asked during its stop.
// A site that is down everywhere is no reason to cut the streams of the others.
func (s *Site) wasServing() bool {
	s.servingOnce.Do(func() {
		healthy := s.member == nil || s.member.Host().Health() == nil
		s.serving = healthy && !s.stopped()
	})
	return s.serving
}

// hasSuccessor reports whether another process takes the site's new visitors.
func (p *Process) hasSuccessor(s *Site) bool {
	if s.member == nil {
		return s.retirement.status() != nil
	}
	if duty := s.member.Host().Duty(); duty.OneAtATime { // a stop does not move the live copy
		// The duty begins before the leader's status shows a new choice, but ends during the stop.
		isChosen := duty.Chosen || s.member.Leader().GetChoice().GetChosen() == p.machine.Name()
		return !isChosen
	}

	return slices.ContainsFunc(p.backendsOf(s), func(n *nodepb.Node) bool {
		works := n.GetState() == nodepb.Node_STATE_UP && n.GetProblem() == ""
		return works && n.GetName() != p.machine.Name()
	})
}

// backendsOf returns the cluster's nodes that serve a site, whether or not they are up.
func (p *Process) backendsOf(s *Site) []*nodepb.Node {
	list := p.machine.Node().Nodes()
	for _, d := range list.GetDestinations() {
		if d.GetAddress() == s.b32 {
			return slices.DeleteFunc(slices.Clone(list.GetNodes()), func(n *nodepb.Node) bool { return n.GetDestination() != d.GetName() })
		}
	}
	return nil
}

// chosenFor returns the machine that has a site's live copy, or "". The site need not be running.
func (p *Process) chosenFor(site string) string {
	if p.machine == nil {
		return ""
	}
	return p.machine.Chosen(site)
}
