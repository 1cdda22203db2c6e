package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/machine/upprocess"
)

// A rolloutView is the result of "plugin reload --cluster", with a step for each backend.
type rolloutView struct {
	Service  string        `json:"service"`
	Backends []rolloutStep `json:"backends"`
	verb     reload.Verb
}

// A rolloutStep is the result of one backend.
type rolloutStep struct {
	Name        string `json:"name"`
	Destination string `json:"destination"`
	Result      string `json:"result"` // one of the step constants
	Version     string `json:"version"`
	SHA256      string `json:"sha256"`
	Error       string `json:"error"`
	Copies      string `json:"copies,omitempty"`
}

// The results of a rolloutStep.
const (
	stepReloaded = "reloaded"
	stepFailed   = "failed"
	stepStandby  = "standby" // another backend has the data
	stepAbsent   = "absent"  // the backend has no such service
	stepDown     = "down"    // the backend was not asked
	stepPending  = "pending" // an earlier backend failed
	stepSpared   = "spared"  // a rollback found that the release had not reached the backend
)

// reloadCluster applies a verb to SERVICE or DESTINATION/SERVICE on one backend after another, until one fails.
func reloadCluster(cmd *cobra.Command, access *accessFlags, asJSON jsonFlag, verb reload.Verb, name string) error {
	destination, service, qualified := strings.Cut(name, "/")
	if !qualified {
		destination, service = "", name
	}
	v := rolloutView{Service: service, verb: verb}
	err := access.commandLeader(cmd, func(ctx context.Context, leader *controlplane.Conn) error {
		list, err := leader.Nodes().List(ctx, &nodepb.ListRequest{})
		if err == nil {
			v.Backends, err = planRollout(list, destination)
		}
		return err
	})
	if err == nil && verb == reload.Rollback {
		err = v.spareUnreached(cmd, access)
	}
	if err != nil {
		return err
	}
	for i := range v.Backends {
		step := &v.Backends[i]
		if step.Result == stepPending {
			step.run(cmd, access, verb.Order(service))
		}
		if !asJSON.on {
			step.text(cmd.OutOrStdout(), service)
		}
		if step.Result == stepFailed {
			break
		}
	}
	return errors.Join(asJSON.show(cmd, v), v.err())
}

// spareUnreached marks the backends that already run the program to which another one will return. A
// rollback would take them one version further back.
func (v rolloutView) spareUnreached(cmd *cobra.Command, access *accessFlags) error {
	type program struct{ destination, sum string }
	running, earlier := make([]program, len(v.Backends)), make([]program, len(v.Backends))
	for i, step := range v.Backends {
		if step.Result != stepPending {
			continue
		}
		running[i].destination = step.Destination
		earlier[i].destination = step.Destination
		err := access.commandLeader(cmd, func(ctx context.Context, leader *controlplane.Conn) (err error) {
			running[i].sum, earlier[i].sum, err = leader.PluginPrograms(ctx, step.Destination, step.Name, v.Service)
			return err
		})
		if err != nil {
			return fmt.Errorf("backend %s: %w", step.label(), err)
		}
	}

	for i, own := range running {
		if own.sum != "" && own != earlier[i] && slices.Contains(earlier, own) {
			v.Backends[i].Result = stepSpared
		}
	}
	return nil
}

// planRollout returns a step for each backend of a Destination, or of all, ordered by name so that a
// machine's backends follow each other. Drained ones come last, since the first to create data gets the site.
func planRollout(list *nodepb.NodeList, destination string) (steps []rolloutStep, err error) {
	named := func(d *nodepb.Destination) bool { return d.GetName() == destination }
	isFirstSite := func(d *nodepb.Destination) bool { return d.GetSite() == destination }
	switch {
	case destination == "" || slices.ContainsFunc(list.GetDestinations(), named):
	case destination == upprocess.MainSite || slices.ContainsFunc(list.GetDestinations(), isFirstSite):
		destination = controlplane.FirstDestination
	default:
		return nil, fmt.Errorf("the cluster does not serve Destination %.80q: see \"onelease cluster destination list\"", destination)
	}
	for _, n := range roster.OfRole(list, pki.Backend) {
		if destination == "" || n.GetDestination() == destination {
			result := either(n.GetState() == nodepb.Node_STATE_DOWN, stepDown, stepPending)
			steps = append(steps, rolloutStep{Name: n.GetName(), Destination: n.GetDestination(), Result: result})
		}
	}
	slices.SortStableFunc(steps, func(a, b rolloutStep) int { return strings.Compare(a.Name, b.Name) })

	var inService, drained []rolloutStep
	for _, step := range steps {
		if slices.Contains(list.GetDrained(), step.Name) {
			drained = append(drained, step)
		} else {
			inService = append(inService, step)
		}
	}
	return append(inService, drained...), nil
}

// run reloads the service on the step's backend. Each step finds the leader again, and has its own
// timeout.
func (s *rolloutStep) run(cmd *cobra.Command, access *accessFlags, service string) {
	var r controlplane.ReloadResult
	err := access.commandLeader(cmd, func(ctx context.Context, leader *controlplane.Conn) (err error) {
		defer announce(ctx, cmd.ErrOrStderr(), func(ctx context.Context) []string { return s.pauses(ctx, leader) })()
		r, err = leader.ReloadPlugin(ctx, s.Destination, s.Name, service)
		return err
	})
	s.Version = r.Version
	s.SHA256 = r.SHA256
	s.Error = r.Error
	s.Copies = r.Copies
	switch {
	case err != nil:
		s.Result = stepFailed
		s.Error = err.Error()
	case r.Error != "":
		s.Result = stepFailed
	case r.Absent:
		s.Result = stepAbsent
	case r.StandsBy != "":
		s.Result = stepStandby
	default:
		s.Result = stepReloaded
	}
}

// pauses returns what the step's backend is waiting for while its visitors wait.
func (s *rolloutStep) pauses(ctx context.Context, leader *controlplane.Conn) (lines []string) {
	list, _ := leader.Nodes().List(ctx, &nodepb.ListRequest{}) // the step's own request reports errors
	isPaused := slices.ContainsFunc(list.GetDestinations(), func(d *nodepb.Destination) bool {
		return d.GetName() == s.Destination && slices.Contains(d.GetPausedBackends(), s.Name)
	})
	for _, n := range roster.OfRole(list, pki.Backend) {
		problem := n.GetProblem()
		if isPaused && n.GetName() == s.Name && n.GetDestination() == s.Destination && problem != "" {
			lines = append(lines, "backend "+s.label()+": "+problem)
		}
	}
	return lines
}

func (s rolloutStep) label() string {
	return s.Name + either(s.Destination == controlplane.FirstDestination, "", " of "+s.Destination)
}

func (s rolloutStep) text(w io.Writer, service string) {
	fmt.Fprintf(w, "backend %s: %s\n", s.label(), map[string]string{
		stepReloaded: fmt.Sprintf("reloaded, version %s, SHA-256 %.16s", cmp.Or(s.Version, "unknown"), s.SHA256),
		stepFailed:   "FAILED",
		stepStandby:  fmt.Sprintf("stands by without the data, SHA-256 %.16s", s.SHA256),
		stepAbsent:   "skipped, has no service " + service,
		stepSpared:   "skipped, runs the earlier version",
		stepDown:     "skipped, is down",
	}[s.Result])
	if s.Copies != "" {
		fmt.Fprintf(w, "backend %s: %s\n", s.label(), s.Copies)
	}
}

// with returns the steps with the given result.
func (v rolloutView) with(result string) []rolloutStep {
	return slices.DeleteFunc(slices.Clone(v.Backends), func(s rolloutStep) bool { return s.Result != result })
}

// text writes the summary. The steps are written as they finish.
func (v rolloutView) text(w io.Writer) {
	done := v.with(stepReloaded)
	fmt.Fprintf(w, "%s %s on %s.\n", either(v.verb == reload.Rollback, "Rolled back", "Reloaded"), v.Service, quantity.Of(len(done), "backend"))
	differs := func(s rolloutStep) bool { return len(done) > 0 && s.SHA256 != done[0].SHA256 }
	switch {
	case slices.ContainsFunc(done, differs):
		fmt.Fprintln(w, "Their programs differ. Unless that is intended, put the same program at the service's path on each machine, and reload again.")
	case slices.ContainsFunc(v.with(stepStandby), differs):
		fmt.Fprintln(w, "A backend that stands by has another program. The site can move there once the running one is at the service's path.")
	}
}

// err returns an error unless every backend that may have the service has reloaded it.
func (v rolloutView) err() error {
	if failed := v.with(stepFailed); len(failed) > 0 {
		return fmt.Errorf("stopped at backend %s, with %s left: %s", failed[0].label(), quantity.Of(uint32(len(v.with(stepPending))), "backend"), failed[0].Error)
	}
	if down := v.with(stepDown); len(down) > 0 {
		return fmt.Errorf("backend %s is down: repeat the command when it is back, or remove it from the cluster", down[0].label())
	}
	if len(v.with(stepReloaded)) == 0 && len(v.with(stepSpared)) > 0 {
		return errors.New("the backends disagree on which version is the earlier one: roll back each without --cluster")
	}
	if len(v.with(stepReloaded)) == 0 && len(v.with(stepStandby)) > 0 {
		return errors.New("no backend runs the service: see onelease status")
	}
	if len(v.with(stepReloaded)) == 0 {
		return fmt.Errorf("no backend has a service %q: see onelease status on their machines", v.Service)
	}
	return nil
}

var _ view = rolloutView{}
