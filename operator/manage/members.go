package manage

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p"
)

// Members returns the cluster's balancers as the first one that responds sees them, and the names of those that are
// known to be locked. It needs no leader.
func (t Target) Members(ctx context.Context) (members *clusterpb.MembersReply, locked []string, err error) {
	client, err := t.Client()
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()

	members, err = client.Members(ctx)
	if err != nil {
		return nil, nil, explainUnreachable(err)
	}
	upkeep(ctx, client)

	list, _ := client.Nodes(ctx) // the members are shown without it
	for _, b := range roster.OfRole(list, pki.Balancer) {
		if b.GetLocked() {
			locked = append(locked, b.GetName())
		}
	}
	return members, locked, nil
}

// A Removal describes what to remove from a cluster.
type Removal struct {
	Name string
	// Role selects one node. Without it, Name is a machine, a balancer or a frontend.
	Role pki.Role
	// Force removes it even if no reachable majority remains, and DropData even if it has a site's data.
	Force, DropData bool
}

var removalKinds = map[pki.Role]clusterpb.ChangeRequest_Kind{
	pki.Balancer: clusterpb.ChangeRequest_KIND_REMOVE,
	pki.Frontend: clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND,
	pki.Backend:  clusterpb.ChangeRequest_KIND_REMOVE_BACKEND,
	pki.Guest:    clusterpb.ChangeRequest_KIND_REMOVE_GUEST,
	pki.Operator: clusterpb.ChangeRequest_KIND_REMOVE_OPERATOR,
}

// Remove removes one node, or all nodes of a machine, and returns them.
func (t Target) Remove(ctx context.Context, r Removal) (removed []*nodepb.Node, err error) {
	err = t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) (err error) {
		role := r.Role
		if role == "" {
			role, err = findRole(ctx, leader, r.Name)
			if err != nil {
				return err
			}
		}

		if r.Role == "" && role != pki.Frontend {
			reply, err := leader.Nodes().RemoveMachine(ctx, &nodepb.RemoveMachineRequest{Name: r.Name, Force: r.Force, DropData: r.DropData})
			if status.Code(err) == codes.NotFound {
				return fmt.Errorf("no balancer or frontend is named %q: give --role if it is a backend, a guest or an operator", r.Name)
			}
			removed = reply.GetRemoved()
			return err
		}

		removed = []*nodepb.Node{{Role: string(role), Name: r.Name}}
		_, err = leader.Change(ctx, &clusterpb.ChangeRequest{
			Kind:        removalKinds[role],
			Id:          r.Name,
			Force:       r.Force,
			Destination: t.Destination,
			DropData:    r.DropData,
		})
		return err
	})
	return removed, err
}

// findRole asks the leader whether a name is that of a balancer or else of a frontend. It returns ""
// if it is neither.
func findRole(ctx context.Context, leader *controlplane.Conn, name string) (pki.Role, error) {
	members, err := leader.Members(ctx, &clusterpb.MembersRequest{})
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(members.GetMembers(), func(m *clusterpb.Member) bool { return m.GetId() == name }) {
		return pki.Balancer, nil
	}
	site, err := leader.Control.GetStatus(ctx, &controlpb.StatusRequest{})
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(site.GetFrontends(), func(f *controlpb.FrontendStatus) bool { return f.GetName() == name }) {
		return pki.Frontend, nil
	}
	return "", nil
}

// Unlock sends the keys to each of Balancers, and calls unlocked for it. Without Balancers it sends them to the
// balancer in Dir.
func (t Target) Unlock(ctx context.Context, keys *i2p.Keys, unlocked func(addr string)) error {
	client, err := t.Client()
	if err != nil {
		return err
	}
	if len(t.Balancers) == 0 {
		if err := controlplane.UnlockHere(ctx, t.Dir, keys); err != nil {
			return fmt.Errorf("unlock: %w", err)
		}
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	for _, addr := range t.Balancers {
		if err := unlockOne(ctx, client, addr, keys); err != nil {
			return fmt.Errorf("balancer %s: %w", addr, err)
		}
		unlocked(addr)
	}
	return nil
}

func unlockOne(ctx context.Context, client *controlplane.Client, addr string, keys *i2p.Keys) error {
	conn, err := client.To(addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Unlock(ctx, &clusterpb.UnlockRequest{PrivateKeys: keys.Bytes()})
	return controlplane.Plain(err)
}
