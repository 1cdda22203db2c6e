package machine

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/atomicfile"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A Destination has one policy, but each machine has tunnel settings in its file. A machine sets
// the policy when it adds a site, and when its own settings have changed since its last start. It
// does not do so at every start, or machines with different files would take turns.

// Tunnels are the settings of a Destination's policy that a machine's configuration determines. They
// mean the same as in balancer.Policy.
type Tunnels struct {
	Tunnels    uint32 `json:"tunnels"`
	Hops       int32  `json:"hops"`
	Leases     uint32 `json:"leases"`
	SelectHops bool   `json:"select_hops"`
	Gateways   uint32 `json:"gateways"`
}

func (t Tunnels) policy() ledger.Policy {
	return ledger.Policy{Tunnels: t.Tunnels, Hops: t.Hops, Leases: t.Leases, SelectHops: t.SelectHops, Gateways: t.Gateways}
}

func (t Tunnels) String() string {
	return fmt.Sprintf("hops %d, tunnels %d, leases %d, select-hops %t, gateways %d", t.Hops, t.Tunnels, t.Leases, t.SelectHops, t.Gateways)
}

// tunnelsFile holds the Tunnels of a backend's last start.
const tunnelsFile = "tunnels.json"

func recordTunnels(dir string, t Tunnels) error {
	content, err := json.Marshal(t)
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, tunnelsFile), content, 0o600)
}

// tunnelsChanged reports whether the site's settings have yet to be applied to the policy.
func (b *Backend) tunnelsChanged() bool {
	var last Tunnels
	content, err := os.ReadFile(filepath.Join(b.machine.backendDir(b.config.Name), tunnelsFile))
	return err != nil || json.Unmarshal(content, &last) != nil || last != b.config.Tunnels
}

// applyTunnels makes the site's settings its policy.
func (b *Backend) applyTunnels(ctx context.Context, leader *cluster.Conn) error {
	if err := setTunnels(ctx, leader, b.dest, b.config.Tunnels); err != nil {
		return fmt.Errorf("apply the tunnel settings of site %s: %w", b.config.Name, err)
	}
	return recordTunnels(b.machine.backendDir(b.config.Name), b.config.Tunnels)
}

// setTunnels changes the tunnel settings of a Destination's policy, and keeps the rest of it.
func setTunnels(ctx context.Context, leader *cluster.Conn, dest i2p.Destination, t Tunnels) error {
	reply, err := leader.GetPolicy(ctx, &clusterpb.GetPolicyRequest{Destination: dest.Base32()})
	if err != nil {
		return cluster.Plain(err)
	}
	p := reply.GetPolicy()
	if t == (Tunnels{p.GetTunnels(), p.GetHops(), p.GetLeases(), p.GetSelectHops(), p.GetGateways()}) {
		return nil // setting a policy restarts the Destination's balancer
	}
	p.Tunnels, p.Hops, p.Leases, p.SelectHops, p.Gateways = t.Tunnels, t.Hops, t.Leases, t.SelectHops, t.Gateways
	_, err = leader.SetPolicy(ctx, &clusterpb.SetPolicyRequest{Destination: dest.Base32(), Policy: p})
	return cluster.Plain(err)
}

// CheckTunnels returns an error if the cluster's policy differs from the site's settings on this
// machine.
func (b *Backend) CheckTunnels() error {
	p := b.machine.state().Destination(b.dest.Hash()).Policy
	if p == nil { // the cluster uses the defaults, or this balancer has yet to receive the state
		return nil
	}
	if cluster := (Tunnels{p.Tunnels, p.Hops, p.Leases, p.SelectHops, p.Gateways}); cluster != b.config.Tunnels {
		return fmt.Errorf("the cluster uses %v, but this machine is configured with %v: give all machines the same settings", cluster, b.config.Tunnels)
	}
	return nil
}
