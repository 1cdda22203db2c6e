package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/operator/manage"
)

// releaseTimeout lets a reload wait for a plugin that migrates its data.
const releaseTimeout = 15 * time.Minute

func pluginReloadCommand() *cobra.Command {
	return replaceCommand(reload.Reload, backendprocess.Reload, &cobra.Command{
		Use:   "reload NAME --dir DIR",
		Short: "Replace a running plugin without interrupting service",
		Long: `Reload makes the process that runs with --dir restart a plugin, with its current program and
settings. The new process starts beside the old one, and gets new streams once it has
served a page. If it is still healthy after 5 s, the old one finishes its streams and exits.
Otherwise the old one keeps serving, also across restarts, and the command reports why. A
process that may have data, or keeps a file locked, is stopped first, while new streams wait.

NAME is the service's name in "onelease status". A plugin that "onelease apply" has deployed
keeps the program and settings of its revision. SIGHUP reloads all changed plugins, and
reports to the log.

--cluster reloads the plugin on all backends of a cluster, one at a time, and stops at the
first failure. --dir is then the directory of an operator or a balancer, and --timeout
applies to each backend. SITE/NAME selects one Destination. Nothing is copied: first move
the new program to the service's path on each machine.

Exit codes: 0 the new process took over, with --cluster everywhere; 1 it did not; 2 invalid
usage.`,
		Example: `  mv site-1.3 /srv/site && onelease plugin reload site --dir /var/lib/onelease/backend-1
  onelease plugin reload site --cluster --dir /var/lib/onelease/b1`,
	})
}

func pluginRollbackCommand() *cobra.Command {
	return replaceCommand(reload.Rollback, backendprocess.Rollback, &cobra.Command{
		Use:   "rollback NAME --dir DIR",
		Short: "Return a plugin to its last confirmed version",
		Long: `Rollback runs the last confirmed version before the configured one, from the copy in --dir.
It replaces the process as "onelease plugin reload" does, and takes the same arguments. That
version stays, also across restarts, until "onelease plugin reload" or another program
at the service's path. The plugin's data is not rolled back: "onelease plugin restore" with
--rollback does both.

Exit codes: 0 the earlier version runs, with --cluster everywhere; 1 it does not; 2 invalid
usage.`,
		Example: `  onelease plugin rollback site --cluster --dir /var/lib/onelease/b1`,
	})
}

// replaceCommand completes a command that replaces a plugin's process: by a verb in a cluster, and otherwise
// by a request to the control socket.
func replaceCommand(verb reload.Verb, request func(ctx context.Context, control, service string) (serviceset.ServiceStatus, error), cmd *cobra.Command) *cobra.Command {
	var (
		access     controlFlags
		asJSON     jsonFlag
		everywhere bool
	)
	cmd.Args = oneArg("service's name")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case everywhere && access.control != "":
			return wrongUse(cmd, errors.New("--cluster cannot be combined with --control: give the --dir of an operator or a balancer"))
		case everywhere:
			return reloadCluster(cmd, &accessFlags{dir: access.dir, timeout: access.timeout}, asJSON, verb, args[0])
		}
		return access.withControl(cmd, func(ctx context.Context, control string) error {
			notes := cmd.OutOrStdout()
			if asJSON.on {
				notes = cmd.ErrOrStderr()
			}
			defer nameNewCopies(ctx, notes, control)()
			checkDrained := manage.WatchDrainedData(ctx, control)
			stopNotices := announceSlowStops(ctx, cmd.ErrOrStderr(), control)
			status, err := request(ctx, control, args[0])
			stopNotices()
			if err == nil {
				err = checkDrained()
			}
			if err != nil {
				return err
			}
			return asJSON.show(cmd, reloadedView(status))
		})
	}
	cmd.Flags().BoolVar(&everywhere, "cluster", false, "apply to all backends of the cluster, one at a time")
	access.add(cmd)
	access.setTimeout(cmd, releaseTimeout)
	asJSON.add(cmd)
	return cmd
}

// A reloadedView is a service's status after a reload.
type reloadedView serviceset.ServiceStatus

func (v reloadedView) text(w io.Writer) {
	if v.StandsBy != "" {
		fmt.Fprintf(w, "Installed %s. It stays stopped, since %s.\n", v.Name, v.StandsBy)
		return
	}
	if len(v.Instances) == 0 {
		fmt.Fprintf(w, "Reloaded %s.\n", v.Name)
		return
	}
	current := v.Instances[0]
	fmt.Fprintf(w, "Reloaded %s: version %s, process %d, has taken over.\n", v.Name, cmp.Or(current.Version, "unknown"), current.PID)
	for _, old := range v.Instances[1:] {
		fmt.Fprintf(w, "Process %d finishes %s and exits.\n", old.PID, quantity.Of(old.Traffic.StreamsOpen, "stream"))
	}
}

var _ view = reloadedView{}
