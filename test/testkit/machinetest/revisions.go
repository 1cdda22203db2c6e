package machinetest

import (
	"context"
	"io"

	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/deploy"
)

// An Apply is one run of "onelease apply --yes".
type Apply struct {
	// File is the definition, or empty for --rollback.
	File string
	Drop []string
	// Out receives what the command prints.
	Out io.Writer
}

// Run runs the command with a machine's Dir. It may run beside the test's goroutine.
func (a Apply) Run(ctx context.Context, dir string) error {
	client := rollout.Client{Control: backendprocess.ControlPath(dir), Progress: a.Out}
	machine, err := deploy.Ask(ctx, client)
	if err != nil {
		return err
	}

	var plan *rollout.Plan
	if a.File == "" {
		plan, err = client.PlanRollback(ctx, machine.Record)
	} else {
		plan, err = machine.Plan(ctx, a.File)
	}
	if err != nil {
		return err
	}

	plan.Describe(a.Out)
	if err := plan.CheckLosses(a.Drop); err != nil {
		return err
	}
	if !plan.Empty() {
		if err := client.Deploy(ctx, plan); err != nil {
			return err
		}
	}
	return client.Conclude(ctx, plan)
}

// Revision returns the number of the revision that the running machine serves.
func (m *Machine) Revision() uint64 {
	return m.process.Load().Watch().Status.(upprocess.Status).Revision
}

// Setting returns a setting of the first service that the running machine has for a site, or nil.
func (m *Machine) Setting(s *Site, key string) any {
	for _, running := range m.process.Load().Sites() {
		if running.Name() == s.Name {
			return running.Services()[0].Settings[key]
		}
	}
	return nil
}

// FillRevisions makes the writes of revisions fail, as SetDiskFull does for Raft.
func (m *Machine) FillRevisions() (free func()) { return fill(rollout.Dir(m.Dir)) }

// KeyFile returns the path of the site's keys.
func (s *Site) KeyFile() string { return s.keyFile }
