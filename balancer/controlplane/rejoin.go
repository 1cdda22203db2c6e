package controlplane

import (
	"context"
	"time"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/revoke"
)

// isRejoin reports whether Dir belongs to the node that the token invites, and the cluster no longer
// accepts its certificate. Join then replaces only the credentials, so that a frontend keeps its
// router's identity and its fencing tokens. A removed balancer's Raft state cannot be used again.
func (c *JoinConfig) isRejoin(ctx context.Context) bool {
	info, err := nodedir.Read(c.Dir)
	if invited := c.Token.Node; err != nil || invited.Role == pki.Balancer || info.Cluster != invited.Cluster || info.Role != string(invited.Role) || info.Name != invited.Name {
		return false
	}
	creds, err := pki.Load(c.Dir)
	if err != nil || time.Now().After(creds.Expires()) {
		return true
	}
	client := &Client{creds: pki.Static(creds), dial: c.Dial}
	for _, addr := range c.Token.Balancers {
		if _, err := client.membersAt(ctx, addr); err == nil || revoke.IsRemoval(err) {
			return err != nil
		}
	}
	return false
}
