package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/onelease/onelease/internal/app/deploy"
	"github.com/onelease/onelease/internal/app/rollout"
	"github.com/onelease/onelease/internal/app/upprocess"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/spf13/cobra"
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

Exit codes: 0 the revision is in force; 1 it was refused or reverted, or the outcome is not
known; 2 invalid usage, or no consent.`,
		Example: `  onelease apply --show > sites.toml
  onelease apply sites.toml
  onelease apply sites.toml --dir site-1 --yes
  onelease apply --rollback`,
		Args: f.checkArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.access.withControl(cmd, func(ctx context.Context, control string) error {
				return f.run(ctx, cmd, rollout.Client{Control: control, Progress: cmd.OutOrStdout()}, args)
			})
		},
	}
	f.access.add(cmd)
	f.access.timeout = applyTimeout

	flags := cmd.Flags()
	flags.Lookup("dir").Usage = "`directory` of onelease up"
	flags.Lookup("timeout").DefValue = applyTimeout.String()
	flags.BoolVar(&f.show, "show", false, "print the definition in force, and change nothing")
	flags.BoolVar(&f.rollback, "rollback", false, "return to the revision before the one in force")
	flags.StringArrayVar(&f.drop, "drop", nil, "`name` of a protection that may be lost, as an error gives it; repeatable")
	flags.BoolVar(&f.yes, "yes", false, "apply the changes without asking")
	return cmd
}

// applyTimeout allows for a large revision on a slow link.
const applyTimeout = 6 * time.Hour

// applyFlags holds the flags of the apply command.
type applyFlags struct {
	access              controlFlags
	drop                []string
	show, rollback, yes bool
}

func (f *applyFlags) checkArgs(cmd *cobra.Command, args []string) error {
	if f.show || f.rollback {
		return cmp.Or(atMostOne(cmd, "show", "rollback"), atMostOne(cmd, "show", "drop"), noArgs(cmd, args))
	}
	return oneArg("file")(cmd, args)
}

func (f *applyFlags) run(ctx context.Context, cmd *cobra.Command, client rollout.Client, args []string) error {
	out := cmd.OutOrStdout()
	machine, err := deploy.Ask(ctx, client)
	if err != nil {
		return err
	}
	if f.show {
		return showDefinition(cmd, machine)
	}

	var plan *rollout.Plan
	if f.rollback {
		plan, err = client.PlanRollback(ctx, machine.Record)
	} else {
		plan, err = machine.Plan(ctx, args[0])
	}
	if errors.Is(err, userfile.ErrMistake) {
		return usageError{err}
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}

	plan.Describe(out)
	if plan.Empty() {
		return nil
	}
	if err := plan.CheckLosses(f.drop); err != nil {
		return usageError{err}
	}
	if err := confirmPlan(cmd, f.yes); err != nil {
		return usageError{err}
	}

	if err := client.Deploy(ctx, plan); err != nil {
		return err
	}
	fmt.Fprintf(out, "Done: %v is in force.\n", plan.Trial.Revision)
	printAddresses(ctx, out, client.Control)
	return nil
}

func showDefinition(cmd *cobra.Command, machine deploy.Machine) error {
	text, err := machine.Definition()
	if err != nil {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "This is %v.\n", machine.Record.Confirmed)
	_, err = io.WriteString(cmd.OutOrStdout(), text)
	return err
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
