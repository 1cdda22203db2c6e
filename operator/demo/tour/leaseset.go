package tour

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/onelease/onelease/i2p"
)

// showLeaseSet comes after the release, because the first LeaseSet may have only the founder's tunnels. Like i2pd,
// the leader publishes the next one 20 s later at the earliest.
func (t *tour) showLeaseSet(ctx context.Context) error {
	signer, err := t.awaitLeaseSet(ctx)
	if err != nil {
		return err
	}
	leases := len(t.leaseSet.Leases)
	routers := len(t.cluster.machines)
	t.report.LeaseSet.Leases = leases
	t.report.LeaseSet.Routers = routers
	t.printf("The leader, %s, has signed one LeaseSet: %d tunnels of all %d routers.", signer.name, leases, routers)
	return nil
}

// awaitLeaseSet waits until the netDB has a LeaseSet that a leader was seen to sign, with tunnels of all running
// machines and no others. It returns that leader.
func (t *tour) awaitLeaseSet(ctx context.Context) (signer *machine, err error) {
	err = t.cluster.await(ctx, func(all survey) error {
		if err := t.noteSignature(all); err != nil {
			return err
		}
		if err := t.lookUp(ctx); err != nil {
			return err
		}
		signer = t.signers[t.leaseSet.Published.Unix()]
		if signer == nil {
			return errors.New("the netDB does not have the LeaseSet that was signed last")
		}
		return checkLeases(t.leaseSet.Leases, all)
	})
	return signer, err
}

// noteSignature records the leader's newest LeaseSet. It fails if the leader has signed none in its term.
func (t *tour) noteSignature(all survey) error {
	leader, err := all.leader()
	if err != nil {
		return err
	}
	signed := leader.Balancer.LeaseSet
	if signed == nil || signed.Term != leader.Balancer.Term {
		return errors.New("the leader has signed no LeaseSet")
	}
	t.signers[signed.Published.Unix()] = leader.machine
	return nil
}

// lookUp asks the netDB for the site's LeaseSet, as a visitor does. That verifies its signature.
func (t *tour) lookUp(ctx context.Context) error {
	found, err := t.network.observer.Pool.FindLeaseSet(ctx, t.site.hash)
	if err != nil {
		return err
	}
	if t.leaseSet == nil || found.Published.After(t.leaseSet.Published) {
		t.leaseSet = found
		t.report.LeaseSet.Publishes++
	}
	return nil
}

// checkLeases returns an error unless each machine has a lease, and each lease a machine.
func checkLeases(leases []i2p.Lease, all survey) error {
	unknown := slices.Clone(leases)
	for _, s := range all {
		if !slices.ContainsFunc(leases, s.hasTunnel) {
			return fmt.Errorf("the LeaseSet lists no tunnel of %s", s.machine.name)
		}
		unknown = slices.DeleteFunc(unknown, s.hasTunnel)
	}
	if len(unknown) > 0 {
		return errors.New("the LeaseSet lists a tunnel that no running machine has")
	}
	return nil
}
