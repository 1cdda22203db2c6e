package controlplane

import (
	"crypto/x509"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/release"
)

// This file refuses the peers that release.CheckPeer finds too old. The side that has the leader keeps serving:
// a follower of an old leader fails, and a leader refuses the calls of an old node. Only a running peer's own
// report counts, since the stored versions are outdated after all machines were upgraded together.

// oldestStateVersion is the state version that every accepted peer reads.
const oldestStateVersion = 8

// refuseOldLeader makes this balancer fail if list is from a leader that is too old.
func (n *Node) refuseOldLeader(list *nodepb.NodeList) {
	for _, b := range roster.OfRole(list, pki.Balancer) {
		if b.GetName() != list.GetSource() {
			continue
		}
		if err := release.CheckPeer("the leader "+b.GetName(), b.GetVersion()); err != nil {
			n.fail(err)
		}
	}
}

// refuseLeaderWithoutList makes this balancer fail if err, from roster.Follow, means that the leader has no node list.
func (n *Node) refuseLeaderWithoutList(leader string, err error) {
	if status.Code(err) == codes.Unimplemented {
		n.fail(release.Outdated("the leader " + leader))
	}
}

// refuseOldNode records whether the version in a node's report is too old. If it newly is, the node loses its connections.
func (n *Node) refuseOldNode(id pki.Identity, version string) {
	err := release.CheckPeer(string(id.Role)+" "+id.Name, version)
	if wasRefused := n.nodes.setOutdated(id, err); err == nil || wasRefused {
		return
	}

	n.cfg.Logger.Error("node refused", "err", err)
	n.nodes.wakeUp()
	n.port.closeRefused(func(cert *x509.Certificate) error {
		holder, _ := pki.IdentityOf(cert) // the handshake has checked it
		return n.nodes.refusal(holder)
	}, time.Now())
}

// checkRelease refuses the calls of a node that is too old. It may still report, and so end that after its upgrade.
func (n *Node) checkRelease(id pki.Identity, method string) error {
	if err := n.nodes.refusal(id); err != nil && method != nodepb.Nodes_Follow_FullMethodName {
		return status.Error(codes.FailedPrecondition, err.Error()) // with PermissionDenied, it would believe that it was removed
	}
	return nil
}

// checkHello refuses a backend that may be too old to report its version, since that would ignore permits.
func checkHello(id pki.Identity, hello *clusterpb.BackendHello) error {
	if !hello.GetTakesChanges() {
		return status.Error(codes.FailedPrecondition, release.Outdated("backend "+id.Name).Error())
	}
	return nil
}

// setOutdated replaces a node's refusal, and reports whether it had one.
func (l *nodeList) setOutdated(id pki.Identity, err error) (wasRefused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.contacts[nodeID(id)]
	if c == nil {
		return false
	}

	now := time.Now()
	wasRefused = c.refusal(now) != nil
	c.outdated = err
	c.outdatedAt = now
	return wasRefused
}

func (l *nodeList) refusal(id pki.Identity) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.contacts[nodeID(id)].refusal(time.Now())
}

// refusal returns why the node is too old, or nil. That lapses when its reports stop, since its next process
// may have to make other calls before it reports.
func (c *contact) refusal(now time.Time) error {
	if c == nil || now.Sub(c.outdatedAt) > roster.SilenceTimeout {
		return nil
	}
	return c.outdated
}
