package clustermember

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A Destination has one policy, but each machine has tunnel settings in its file. A machine sets
// the policy while that has no tunnel settings, and when its own settings have changed since its last
// start. It does not do so at every start, or machines with different files would take turns.
// A machine keeps a minimum length under any policy: see Tunnels.minHops.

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
	return ledger.Policy{
		Tunnels:    t.Tunnels,
		Hops:       t.Hops,
		Leases:     t.Leases,
		SelectHops: t.SelectHops,
		Gateways:   t.Gateways,
	}
}

// tunnelsOf returns the tunnel settings in a policy, which may be nil.
func tunnelsOf(p *ledger.Policy) Tunnels {
	if p == nil {
		return Tunnels{}
	}
	return Tunnels{p.Tunnels, p.Hops, p.Leases, p.SelectHops, p.Gateways}
}

// withDefaults replaces the unset values by those that the leader uses.
func (t Tunnels) withDefaults(oneleaseRouters bool) Tunnels {
	tunnels := balancer.Policy{}.TunnelSpec().Outbound.Quantity
	if oneleaseRouters {
		tunnels = mimic.Tunnels
	}
	t.Tunnels = cmp.Or(t.Tunnels, uint32(tunnels))
	t.Hops = cmp.Or(t.Hops, defaultHops)
	return t
}

const defaultHops = 3

// minHops returns the length below which a machine with these settings does not follow the policy.
func (t Tunnels) minHops() int32 { return min(cmp.Or(t.Hops, defaultHops), defaultHops) }

// minHops implements frontend.Config.MinHops. A router also serves the sites that this machine's
// configuration lacks, which get the highest minimum of the others.
func (m *Machine) minHops(destination string) int {
	name := cmp.Or(destination, m.info.FirstSite, MainSite)
	m.mu.Lock()
	defer m.mu.Unlock()
	if t, configured := m.sites[name]; configured {
		return int(t.minHops())
	}
	var highest int32
	for _, t := range m.sites {
		highest = max(highest, t.minHops())
	}
	return int(highest)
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

// tunnelsChanged reports whether the site's settings have changed since they were last applied.
func (b *Backend) tunnelsChanged() bool {
	var last Tunnels
	content, err := os.ReadFile(filepath.Join(b.machine.backendDir(b.config.Name), tunnelsFile))
	return err != nil || json.Unmarshal(content, &last) != nil || last != b.config.Tunnels
}

// policyTunnels returns the tunnel settings in the local copy of the site's policy.
func (b *Backend) policyTunnels() Tunnels {
	return tunnelsOf(b.machine.state().Destination(b.dest.Hash()).Policy)
}

// tunnelsPending reports whether the site's settings have yet to be applied to the policy.
func (b *Backend) tunnelsPending() bool { return b.tunnelsChanged() || b.policyTunnels() == Tunnels{} }

// applyTunnels makes the site's settings its policy, if they are pending.
func (b *Backend) applyTunnels(ctx context.Context, leader *controlplane.Conn) error {
	if err := setTunnels(ctx, leader, b.dest, b.config.Tunnels, b.tunnelsChanged()); err != nil {
		return fmt.Errorf("apply the tunnel settings of site %s: %w", b.config.Name, err)
	}
	return recordTunnels(b.machine.backendDir(b.config.Name), b.config.Tunnels)
}

// setTunnels changes the tunnel settings of a Destination's policy, and keeps the rest of it. Unless
// replace is set, it changes only a policy that has no tunnel settings.
func setTunnels(ctx context.Context, leader *controlplane.Conn, dest i2p.Destination, t Tunnels, replace bool) error {
	reply, err := leader.GetPolicy(ctx, &clusterpb.GetPolicyRequest{Destination: dest.Base32()})
	if err != nil {
		return controlplane.Plain(err)
	}
	p := reply.GetPolicy()
	current := Tunnels{p.GetTunnels(), p.GetHops(), p.GetLeases(), p.GetSelectHops(), p.GetGateways()}
	if current == t {
		return nil // setting a policy restarts the Destination's balancer
	}
	if !replace && current != (Tunnels{}) {
		return nil
	}
	p.Tunnels = t.Tunnels
	p.Hops = t.Hops
	p.Leases = t.Leases
	p.SelectHops = t.SelectHops
	p.Gateways = t.Gateways
	_, err = leader.SetPolicy(ctx, &clusterpb.SetPolicyRequest{Destination: dest.Base32(), Policy: p})
	return controlplane.Plain(err)
}

// Tunnels returns the settings with which this machine's routers build the site's tunnels. It
// returns false if the machine has yet to receive the cluster's state.
func (b *Backend) Tunnels() (Tunnels, bool) {
	t := b.policyTunnels().withDefaults(b.machine.cfg.OwnRouters)
	if t.Hops < 0 && b.machine.cfg.OwnRouters { // they never use zero hops
		t.Hops = defaultHops
	}
	t.Hops = max(t.Hops, b.config.Tunnels.minHops())
	return t, b.machine.state().Generation != 0
}

// CheckTunnels returns an error if the cluster's policy differs from the site's settings on this
// machine.
func (b *Backend) CheckTunnels() error {
	oneleaseRouters := b.machine.cfg.OwnRouters
	policy := b.policyTunnels().withDefaults(oneleaseRouters)
	configured := b.config.Tunnels.withDefaults(oneleaseRouters)
	switch inForce, known := b.Tunnels(); {
	case !known:
		return errors.New("unknown until this machine has received the cluster's state")
	case policy == configured:
		return nil
	case inForce.Hops != policy.Hops:
		return fmt.Errorf("the cluster uses %v, but this machine keeps %d hops, since it is configured with %v: give all machines the same settings",
			policy, inForce.Hops, configured)
	}
	return fmt.Errorf("the cluster uses %v, but this machine is configured with %v: give all machines the same settings", policy, configured)
}
