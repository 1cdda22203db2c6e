package controlplane

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A mark refuses only earlier certificates, but a machine issues its own: when they have expired, for a
// new router or site, and for each command. A removed machine therefore also gets a ban, which refuses
// all certificates with its name until that name joins with a token.

func (n *Node) balancerIdentity(name string) pki.Identity {
	return pki.Identity{Cluster: n.info.Cluster, Role: pki.Balancer, Name: name}
}

func (n *Node) banRecord(machine string) ledger.Invite {
	return ledger.Ban(n.balancerIdentity(machine).String(), machine)
}

// ban records the removal of a machine. It takes effect once the machine's balancer is not a member.
func (n *Node) ban(ctx context.Context, machine string) error {
	_, err := n.store.Apply(ctx, ledger.PutInvite(n.banRecord(machine), time.Now()))
	return err
}

// lacksBan reports whether a machine's balancer was removed without a ban.
func (n *Node) lacksBan(machine string) bool {
	invites := n.store.State().Invites
	_, marked := invites[markID(n.balancerIdentity(machine))]
	_, banned := invites[n.banRecord(machine).ID]
	return marked && !banned
}

// banOf returns the ID of the ban that refuses a node, or "". Frontends and backends belong to machines
// as in roster.MachineOf. A machine's commands use an operator's certificate with the machine's name.
func (n *Node) banOf(id pki.Identity) string {
	if id.Role == pki.Guest {
		return ""
	}

	candidates := []string{id.Name}
	if id.Role == pki.Frontend || id.Role == pki.Backend {
		for dot := strings.LastIndexByte(id.Name, '.'); dot >= 0; dot = strings.LastIndexByte(id.Name[:dot], '.') {
			candidates = append(candidates, id.Name[:dot])
		}
	}

	invites := n.store.State().Invites
	for i, machine := range candidates {
		ban, banned := invites[n.banRecord(machine).ID]
		if banned && !slices.ContainsFunc(candidates[:i+1], n.isMember) {
			return ban.ID
		}
	}
	return ""
}

// liftBan ends the ban of a balancer that has redeemed a token.
func (n *Node) liftBan(ctx context.Context, id pki.Identity) error {
	ban := n.banOf(id)
	if ban == "" {
		return nil
	}

	_, err := n.store.Apply(ctx, ledger.RemoveInvite(ban))
	if errors.Is(err, ledger.ErrUnknownInvite) {
		return nil // another node of that machine has joined meanwhile
	}
	return grpcError(err)
}

// bannedBackends returns the revocations with which frontends and owners refuse the backends of a
// banned machine. only is as for revocations.
func (n *Node) bannedBackends(machine string, only *destination) (all []*controlpb.Revocation) {
	if n.isMember(machine) {
		return nil
	}

	scopes := []string{""}
	for _, hash := range n.store.State().Added() {
		scopes = append(scopes, hash.Base32())
	}
	if only != nil {
		scopes = []string{only.scope()}
	}

	for _, scope := range scopes {
		name := pki.Identity{Name: machine, Destination: scope}.FullName()
		all = append(all, &controlpb.Revocation{Role: string(pki.Backend), Name: name, Before: math.MaxInt64})
	}
	return all
}
