package controlplane

import (
	"context"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/retry"
)

// If only the link between the leader and the chosen machine has failed, that machine is not cut off from the
// majority, and the live copy must stay. A balancer that reaches both therefore takes the leadership.

const (
	mediationTimeout = 5 * time.Second
	// mediationInterval keeps the chosen backends of several sites from passing the leadership around.
	mediationInterval = 30 * time.Second
)

// noteStranded is called by a follower for a backend that cannot reach the leader at that address.
func (n *Node) noteStranded(ctx context.Context, leader string) {
	backend, _, _ := caller(ctx)
	d, err := n.lookupCaller(ctx)
	if err != nil || d.issued().Choice.Chosen != backend.Name {
		return
	}
	select {
	case n.stranded <- leader:
	default:
	}
}

// mediate acts on noteStranded until the balancer stops.
func (n *Node) mediate() {
	for {
		select {
		case <-n.ctx.Done():
			return
		case leader := <-n.stranded:
			if err := n.requestLeadership(leader); err != nil {
				n.cfg.Logger.Debug("cannot take over the leadership", "err", err) // the leader may be dead
				continue
			}
			n.cfg.Logger.Warn("leadership taken over, because a chosen machine could not reach the leader", "former", leader)
			retry.Sleep(n.ctx, mediationInterval)
		}
	}
}

func (n *Node) requestLeadership(leader string) error {
	creds, err := newOperatorCreds(n.creds.Credentials(), n.signOperatorCert)
	if err != nil {
		return err
	}
	operator := &Client{creds: pki.Static(creds), addrs: []string{leader}, dial: n.cfg.Dial}
	conn, err := operator.To(leader)
	if err != nil {
		return err
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(n.ctx, mediationTimeout)
	defer cancel()
	_, err = conn.Change(ctx, &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER, Id: n.Name()})
	return err
}
