package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/deploy"
)

func applyCommand() *cobra.Command {
	var f applyFlags
	cmd := &cobra.Command{
		Use:   "apply FILE [--dir DIR]",
		Short: "Deploy settings, static files and plugins to all machines",
		Long: `Apply deploys the sites in FILE, with the directories and plugins that it names, as a numbered
revision. Run it on any machine of "onelease up". It changes those that have follow-revisions
in their own file, as "onelease setup" proposes.

FILE has the syntax of that file, without the keys of one machine, such as dir, cluster and the
routers. Paths are relative to it. The machine's own file is accepted too.

  [[site]]
  name = "blog"
  [[site.service]]
  builtin = "site"
  settings = { root = "public" }

Each machine checks the revision first, and one refusal changes nothing. Apply then shows the
plan, and asks. The machines adopt it one at a time, and a failure reverts all of them. Once it
has begun, a deployment ends in one revision even if this command is interrupted.
See docs/deploying.md.

Exit codes: 0 the revision is in force; 1 it was refused or reverted, its one-at-a-time does not
protect the site yet, or the outcome is not known; 2 invalid usage, or no consent. With --dry-run:
0 nothing would change; 3 something would; 1 it would be refused. A dry run starts no service, so
the trial may still fail.`,
		Example: `  onelease apply --show > sites.toml
  onelease apply sites.toml
  onelease apply sites.toml --dir site-1 --yes
  onelease apply sites.toml --dry-run
  onelease apply --rollback
  onelease apply --list
  onelease apply --revision 3`,
		Args: f.checkArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.access.withControl(cmd, func(ctx context.Context, control string) error {
				return f.run(ctx, cmd, rollout.Client{Control: control, Progress: cmd.OutOrStdout()}, args)
			})
		},
	}
	f.access.add(cmd)
	f.access.setTimeout(cmd, applyTimeout)

	flags := cmd.Flags()
	flags.Lookup("dir").Usage = "`directory` of onelease up"
	flags.BoolVar(&f.show, "show", false, "print the definition in force, and change nothing")
	flags.BoolVar(&f.rollback, "rollback", false, "return to the revision before the one in force, or end a trial that is in progress")
	flags.BoolVar(&f.list, "list", false, "list the stored revisions, and change nothing")
	flags.Uint64Var(&f.revision, "revision", 0, "return to the stored revision with this `number`; 0 is each machine's own file")
	flags.BoolVar(&f.dryRun, "dry-run", false, "show the plan, and change nothing")
	flags.StringArrayVar(&f.drop, "drop", nil, "`name` of a loss to accept, as an error gives it; repeatable")
	flags.BoolVar(&f.yes, "yes", false, "apply the changes without asking")
	return cmd
}

// applyTimeout allows for a large revision on a slow link.
const applyTimeout = 6 * time.Hour

// applyFlags holds the flags of the apply command.
type applyFlags struct {
	access                            controlFlags
	drop                              []string
	revision                          uint64
	show, list, rollback, dryRun, yes bool
}

func (f *applyFlags) checkArgs(cmd *cobra.Command, args []string) error {
	if err := atMostOne(cmd, "show", "list", "rollback", "revision"); err != nil {
		return err
	}
	for _, modifier := range []string{"drop", "dry-run"} {
		if err := atMostOne(cmd, "show", "list", modifier); err != nil {
			return err
		}
	}

	returns := f.rollback || cmd.Flags().Changed("revision")
	if f.show || f.list || returns {
		return noArgs(cmd, args)
	}
	return oneArg("file")(cmd, args)
}

// errChanges is the result of a dry run whose plan changes something.
var errChanges = errors.New("the plan has changes")

func (f *applyFlags) plan(ctx context.Context, cmd *cobra.Command, client rollout.Client, machine deploy.Machine, args []string) (*rollout.Plan, error) {
	switch {
	case f.rollback:
		return client.PlanRollback(ctx, machine.Record)
	case cmd.Flags().Changed("revision"):
		return client.PlanReturn(ctx, machine.Record, f.revision)
	}
	return machine.Plan(ctx, args[0])
}

func (f *applyFlags) run(ctx context.Context, cmd *cobra.Command, client rollout.Client, args []string) error {
	out := cmd.OutOrStdout()
	if f.list {
		return listRevisions(ctx, out, client)
	}
	machine, err := deploy.Ask(ctx, client)
	if err != nil {
		return err
	}
	if f.show {
		return showDefinition(cmd, machine)
	}
	if f.rollback && machine.Record.Trial.ID != 0 {
		return f.endTrial(ctx, cmd, client, machine.Record)
	}

	plan, err := f.plan(ctx, cmd, client, machine, args)
	if errors.Is(err, userfile.ErrMistake) {
		return usageError{err}
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}

	plan.Describe(out)
	err = plan.CheckLosses(f.drop)
	if plan.Empty() && err == nil {
		return client.Conclude(ctx, plan)
	}
	if f.dryRun {
		return cmp.Or(err, errChanges)
	}
	if err != nil {
		return usageError{err}
	}
	if err := confirmPlan(cmd, f.yes); err != nil {
		return usageError{err}
	}

	if err := client.Deploy(ctx, plan); err != nil {
		return err
	}
	if err := client.Conclude(ctx, plan); err != nil {
		return err
	}
	printAddresses(ctx, out, client.Control)
	return nil
}

// endTrial reverts the deployment that is in progress.
func (f *applyFlags) endTrial(ctx context.Context, cmd *cobra.Command, client rollout.Client, r rollout.Record) error {
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "End the trial of %v, and stay with %v.\n", r.Trial.Revision, r.Confirmed)
	if f.dryRun {
		return errChanges
	}
	if err := confirmPlan(cmd, f.yes); err != nil {
		return usageError{err}
	}
	if err := client.EndTrial(ctx, r); err != nil {
		return err
	}
	fmt.Fprintf(out, "Done: %v is in force.\n", r.Confirmed)
	return nil
}

func showDefinition(cmd *cobra.Command, machine deploy.Machine) error {
	text, err := machine.Definition()
	if err != nil {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "This is %v.\n", machine.Record.Confirmed)
	_, err = io.WriteString(unescaped(cmd.OutOrStdout()), text)
	return err
}

func listRevisions(ctx context.Context, out io.Writer, client rollout.Client) error {
	all, err := client.History(ctx)
	if err != nil {
		return err
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "REVISION\tSTATE\tMADE\tFROM")
	for _, r := range all {
		made := "-"
		from := either(r.Digest.IsZero(), "each machine's own file", "-")
		if file := r.Origin.File; file.Path != "" {
			made = r.Origin.At.UTC().Format("2006-01-02 15:04Z")
			from = strings.TrimPrefix(file.Machine+":"+file.Path, ":")
		}
		fmt.Fprintf(table, "%d\t%s\t%s\t%s\n", r.Number, either(r.InForce, "in force", "stored"), made, from)
	}
	return table.Flush()
}

// printAddresses lists the sites, which may be new or have become private.
func printAddresses(ctx context.Context, out io.Writer, control string) {
	status, _ := upprocess.Ask(ctx, control) // the deployment has succeeded regardless
	if len(status.Sites) == 0 && status.Destination != "" {
		fmt.Fprintf(out, "  %s  %s\n", status.Destination, upprocess.MainSite)
	}
	for _, site := range status.Sites {
		fmt.Fprintf(out, "  %s  %s%s\n", site.Destination, site.Name, either(site.Ready, "", " (not ready yet: see onelease status)"))
	}
}
