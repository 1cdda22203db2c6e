package manage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/machine/upprocess"
)

// A Release reloads a plugin, or rolls it back, on one of a cluster's backends after another.
type Release struct {
	Service  string        `json:"service"`
	Backends []ReleaseStep `json:"backends"`
	Verb     reload.Verb   `json:"-"`

	target Target
}

// A ReleaseStep is the result of one backend.
type ReleaseStep struct {
	Name        string `json:"name"`
	Destination string `json:"destination"`
	Result      string `json:"result"` // one of the Step constants
	Version     string `json:"version"`
	SHA256      string `json:"sha256"`
	Error       string `json:"error"`
	Copies      string `json:"copies,omitempty"`
}

// The results of a ReleaseStep.
const (
	StepReloaded = "reloaded"
	StepFailed   = "failed"
	StepStandby  = "standby" // another backend has the data
	StepAbsent   = "absent"  // the backend has no such service
	StepDown     = "down"    // the backend was not asked
	StepPending  = "pending" // an earlier backend failed
	StepSpared   = "spared"  // a rollback found that the release had not reached the backend
)

// Label names the step's backend in messages.
func (s ReleaseStep) Label() string {
	if s.Destination == controlplane.FirstDestination {
		return s.Name
	}
	return s.Name + " of " + s.Destination
}

// PlanRelease returns the Release that applies a verb to SERVICE or DESTINATION/SERVICE. It changes nothing.
func (t Target) PlanRelease(ctx context.Context, verb reload.Verb, name string) (*Release, error) {
	destination, service, qualified := strings.Cut(name, "/")
	if !qualified {
		destination, service = "", name
	}
	list, err := t.nodes(ctx)
	if err != nil {
		return nil, err
	}
	steps, err := planSteps(list, destination)
	if err != nil {
		return nil, err
	}

	r := &Release{Service: service, Backends: steps, Verb: verb, target: t}
	if verb == reload.Rollback {
		return r, r.spareUnreached(ctx)
	}
	return r, nil
}

// planSteps returns a step for each backend of a Destination, or of all, ordered by name so that a
// machine's backends follow each other. Drained ones come last, since the first to create data gets the site.
func planSteps(list *nodepb.NodeList, destination string) (steps []ReleaseStep, err error) {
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
			result := StepPending
			if n.GetState() == nodepb.Node_STATE_DOWN {
				result = StepDown
			}
			steps = append(steps, ReleaseStep{Name: n.GetName(), Destination: n.GetDestination(), Result: result})
		}
	}
	slices.SortStableFunc(steps, func(a, b ReleaseStep) int { return strings.Compare(a.Name, b.Name) })

	var inService, drained []ReleaseStep
	for _, step := range steps {
		if slices.Contains(list.GetDrained(), step.Name) {
			drained = append(drained, step)
		} else {
			inService = append(inService, step)
		}
	}
	return append(inService, drained...), nil
}

// spareUnreached marks the backends that already run the program to which another one will return. A
// rollback would take them one version further back.
func (r *Release) spareUnreached(ctx context.Context) error {
	type program struct{ destination, sum string }
	running, earlier := make([]program, len(r.Backends)), make([]program, len(r.Backends))
	for i, step := range r.Backends {
		if step.Result != StepPending {
			continue
		}
		running[i].destination = step.Destination
		earlier[i].destination = step.Destination
		err := r.target.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) (err error) {
			running[i].sum, earlier[i].sum, err = leader.PluginPrograms(ctx, step.Destination, step.Name, r.Service)
			return err
		})
		if err != nil {
			return fmt.Errorf("backend %s: %w", step.Label(), err)
		}
	}

	for i, own := range running {
		if own.sum != "" && own != earlier[i] && slices.Contains(earlier, own) {
			r.Backends[i].Result = StepSpared
		}
	}
	return nil
}

// A PauseWatcher runs beside one step, until stop is called. It may call pauses, which returns what the step's
// backend is waiting for while its visitors wait.
type PauseWatcher func(ctx context.Context, pauses func(context.Context) []string) (stop func())

// Run takes the steps until one fails, and calls finished after each. Err returns the result.
func (r *Release) Run(ctx context.Context, watch PauseWatcher, finished func(ReleaseStep)) {
	for i := range r.Backends {
		step := &r.Backends[i]
		if step.Result == StepPending {
			step.run(ctx, r.target, r.Verb.Order(r.Service), watch)
		}
		finished(*step)
		if step.Result == StepFailed {
			return
		}
	}
}

// run reloads the service on the step's backend. Each step finds the leader again, and has its own
// timeout.
func (s *ReleaseStep) run(ctx context.Context, t Target, service string, watch PauseWatcher) {
	var r controlplane.ReloadResult
	err := t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) (err error) {
		defer watch(ctx, func(ctx context.Context) []string { return s.pauses(ctx, leader) })()
		r, err = leader.ReloadPlugin(ctx, s.Destination, s.Name, service)
		return err
	})
	s.Version = r.Version
	s.SHA256 = r.SHA256
	s.Error = r.Error
	s.Copies = r.Copies
	switch {
	case err != nil:
		s.Result = StepFailed
		s.Error = err.Error()
	case r.Error != "":
		s.Result = StepFailed
	case r.Absent:
		s.Result = StepAbsent
	case r.StandsBy != "":
		s.Result = StepStandby
	default:
		s.Result = StepReloaded
	}
}

// pauses returns what the step's backend is waiting for while its visitors wait.
func (s *ReleaseStep) pauses(ctx context.Context, leader *controlplane.Conn) (lines []string) {
	list, _ := leader.Nodes().List(ctx, &nodepb.ListRequest{}) // the step's own request reports errors
	isPaused := slices.ContainsFunc(list.GetDestinations(), func(d *nodepb.Destination) bool {
		return d.GetName() == s.Destination && slices.Contains(d.GetPausedBackends(), s.Name)
	})
	for _, n := range roster.OfRole(list, pki.Backend) {
		problem := n.GetProblem()
		if isPaused && n.GetName() == s.Name && n.GetDestination() == s.Destination && problem != "" {
			lines = append(lines, "backend "+s.Label()+": "+problem)
		}
	}
	return lines
}

// With returns the steps with the given result.
func (r *Release) With(result string) []ReleaseStep {
	return slices.DeleteFunc(slices.Clone(r.Backends), func(s ReleaseStep) bool { return s.Result != result })
}

// Err returns an error unless every backend that may have the service has reloaded it.
func (r *Release) Err() error {
	if failed := r.With(StepFailed); len(failed) > 0 {
		return fmt.Errorf("stopped at backend %s, with %s left: %s", failed[0].Label(), quantity.Of(uint32(len(r.With(StepPending))), "backend"), failed[0].Error)
	}
	if down := r.With(StepDown); len(down) > 0 {
		return fmt.Errorf("backend %s is down: repeat the command when it is back, or remove it from the cluster", down[0].Label())
	}
	if len(r.With(StepReloaded)) == 0 && len(r.With(StepSpared)) > 0 {
		return errors.New("the backends disagree on which version is the earlier one: roll back each without --cluster")
	}
	if len(r.With(StepReloaded)) == 0 && len(r.With(StepStandby)) > 0 {
		return errors.New("no backend runs the service: see onelease status")
	}
	if len(r.With(StepReloaded)) == 0 {
		return fmt.Errorf("no backend has a service %q: see onelease status on their machines", r.Service)
	}
	return nil
}
