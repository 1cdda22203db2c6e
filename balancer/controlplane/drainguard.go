package controlplane

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file refuses a drain or a removal that would stop a site, or leave its data behind.

// site returns the name by which a machine's operator knows the Destination.
func (d *destination) site() string {
	if d.name == FirstDestination {
		return cmp.Or(d.node.info.FirstSite, d.name)
	}
	return d.name
}

// hasLiveData reports whether the named backend is chosen, and has data.
func hasLiveData(c ledger.Choice, backend string) bool {
	return c.HasData() && !c.Lost && c.Chosen == backend
}

// mayHavePart reports whether the named backend may have data of a site for which none is chosen.
func (d *destination) mayHavePart(backend string) bool {
	e := d.owners.facts()
	if e.Choice.Chosen != "" {
		return false
	}
	isUnreported := e.Choice.IsUnsettled() && slices.Contains(e.Unreported(), backend)
	return isUnreported || slices.Contains(e.Holders(), backend)
}

// mayBeConnected reports whether the named backend is connected, or may have yet to find a new leader.
func (d *destination) mayBeConnected(backend string) bool {
	isLeaderNew, _ := d.owners.areNew()
	return isLeaderNew || d.owners.isConnected(backend)
}

// mayBeRunning is like mayBeConnected, but asks the balancer of a machine, whose site may be starting.
func (d *destination) mayBeRunning(list *nodepb.NodeList, backend string) bool {
	for _, b := range roster.OfRole(list, pki.Balancer) {
		if d.node.runsMachine() && b.GetName() == backend {
			return b.GetState() == nodepb.Node_STATE_UP || d.owners.isConnected(backend)
		}
	}
	return d.mayBeConnected(backend)
}

// checkDrain returns an error that names each site which needs the backend. It ignores those in carried.
func (n *Node) checkDrain(list *nodepb.NodeList, name string, dropData bool, carried []carriage) error {
	if slices.Contains(list.GetDrained(), name) {
		return nil
	}

	var obstacles []error
	for _, own := range roster.OfRole(list, pki.Backend) {
		isCarried := func(c carriage) bool { return c.dest.name == own.GetDestination() }
		if own.GetName() != name || slices.ContainsFunc(carried, isCarried) {
			continue
		}
		d, err := n.lookup(own.GetDestination())
		if err == nil {
			err = d.checkReplaceable(list, own, dropData)
		}
		if err != nil {
			obstacles = append(obstacles, err)
		}
	}
	if len(obstacles) > 0 {
		return status.Errorf(codes.FailedPrecondition, "cannot drain %s: %s", name, joinErrors(obstacles))
	}
	return nil
}

// checkReplaceable returns an error unless the Destination does as well without one of its backends.
func (d *destination) checkReplaceable(list *nodepb.NodeList, own *nodepb.Node, dropData bool) error {
	name := own.GetName()
	choice := d.issued().Choice
	switch {
	case hasLiveData(choice, name):
		return fmt.Errorf("only it has the data of site %s, which has not been carried: repeat the command", d.site())
	case choice.Chosen != "" && hasLiveData(choice, choice.Chosen):
		return nil
	case !dropData && d.mayHavePart(name) && d.mayBeRunning(list, name):
		const format = "visitors would miss its part of the data of site %s, which is split: " +
			"first follow the check replication of onelease status, or add --drop data"
		return fmt.Errorf(format, d.site())
	case own.GetState() != nodepb.Node_STATE_UP:
		return nil
	}

	replaces := func(b *nodepb.Node) bool {
		inService := b.GetState() == nodepb.Node_STATE_UP && !slices.Contains(list.GetDrained(), b.GetName())
		worksAsWell := b.GetProblem() == "" || own.GetProblem() != ""
		return b != own && b.GetDestination() == own.GetDestination() && inService && worksAsWell && d.owners.mayServe(b.GetName())
	}
	switch {
	case slices.ContainsFunc(roster.OfRole(list, pki.Backend), replaces):
		return nil
	case len(choice.Machines) > 0:
		const format = "no other machine is in service and healthy for site %s, whose one-at-a-time lists %s: see \"onelease status\""
		return fmt.Errorf(format, d.site(), strings.Join(choice.Machines, ", "))
	}
	return fmt.Errorf("no other machine is in service and healthy for site %s: see \"onelease status\"", d.site())
}

// mayHaveData reports whether the named backend has the Destination's data, may get it back, or may have a part of it.
func (d *destination) mayHaveData(backend string) bool {
	choice := d.issued().Choice
	mayGetItBack := choice.Missing && choice.Chosen == backend
	return hasLiveData(choice, backend) || mayGetItBack || d.mayHavePart(backend)
}

func removalRefusal(name string, sites ...string) error {
	const format = "cannot remove %s: it is running, and has data of site %s: " +
		"first run \"onelease drain %[1]s\", which moves that; to give the data up, add --drop data"
	return status.Errorf(codes.FailedPrecondition, format, name, strings.Join(sites, ", "))
}

// checkBackendRemoval refuses to remove a backend that is running, and has data.
func (d *destination) checkBackendRemoval(name string) error {
	if d.mayHaveData(name) && d.mayBeConnected(name) {
		return removalRefusal(name, d.site())
	}
	return nil
}

// lossTimeout is how long the leader may take to notice that a machine has just stopped.
const lossTimeout = roster.BalancerSilence + time.Second

// checkMachineRemoval is like checkBackendRemoval, for all backends of a machine.
func (n *Node) checkMachineRemoval(ctx context.Context, name string) error {
	deadline := time.Now().Add(lossTimeout)
	for {
		sites := n.sitesWithDataOn(name)
		if len(sites) == 0 {
			return nil
		}
		if time.Now().After(deadline) || !retry.Sleep(ctx, recheckInterval) {
			return removalRefusal(name, sites...)
		}
	}
}

// sitesWithDataOn returns the names of the sites that have data on a running backend of a machine.
func (n *Node) sitesWithDataOn(machine string) (sites []string) {
	list, _ := n.nodes.compile(true)
	machines := append(roster.Names(roster.OfRole(list, pki.Balancer)), machine)
	for _, d := range n.destinations() {
		keepsData := func(b *nodepb.Node) bool {
			name := b.GetName()
			isOwn := b.GetDestination() == d.name && roster.MachineOf(name, machines) == machine
			return isOwn && d.mayHaveData(name) && d.mayBeRunning(list, name)
		}
		if slices.ContainsFunc(roster.OfRole(list, pki.Backend), keepsData) {
			sites = append(sites, d.site())
		}
	}
	return sites
}
