package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/supervision"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/manage"
)

func reloadCommand() *cobra.Command {
	var access controlFlags
	cmd := &cobra.Command{
		Use:   "reload [--dir DIR]",
		Short: "Make a running process read its configuration again",
		Long: `Reload does what SIGHUP does, waits for the result, and returns it. If the configuration is
invalid, or has a change that needs a restart, nothing changes and the command fails.

The packaged units run this command for "systemctl reload". To change all machines of a cluster,
see "onelease apply".

Exit codes: 0 the configuration is in force; 1 it is not, or it has put a site's data on a drained
machine; 2 invalid usage.`,
		Example: `  onelease reload --dir site-1`,
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			reload := func(ctx context.Context, control string) error {
				defer nameNewCopies(ctx, cmd.OutOrStdout(), control)()
				defer announceSlowStops(ctx, cmd.ErrOrStderr(), control)()
				checkDrained := manage.WatchDrainedData(ctx, control)
				if err := backendprocess.Command(ctx, control, http.MethodPost, admin.ReloadPath, new(struct{})); err != nil {
					return err
				}
				if err := checkDrained(); err != nil {
					return err
				}
				_, err := fmt.Fprintln(cmd.OutOrStdout(), "Reloaded.")
				return err
			}

			isExecReload := os.Getenv("MAINPID") != "" && supervision.UnitSocket() != ""
			if !isExecReload {
				return access.withControl(cmd, reload)
			}
			err := reload(cmd.Context(), supervision.UnitSocket())
			if err != nil && cmd.Context().Err() != nil {
				// A stop has canceled the reload, as systemctl reports. An error would leave the stopped unit failed.
				_, err = fmt.Fprintln(cmd.OutOrStdout(), "The unit is stopping, so its reload was canceled.")
				return err
			}
			if errors.Is(err, backendprocess.ErrNotRunning) {
				return fmt.Errorf("the unit's process does not listen on %s: restart the unit", supervision.UnitSocket())
			}
			return err
		},
	}
	access.add(cmd)
	access.setTimeout(cmd, releaseTimeout)
	cmd.Flags().Lookup("dir").Usage = "`directory` of the running process"
	return cmd
}

// nameNewCopies returns a function that prints the checks of plugins' data that have changed in the meantime.
func nameNewCopies(ctx context.Context, out io.Writer, control string) (print func()) {
	before := manage.ChecksOfKind(ctx, control, "data")
	return func() {
		for _, c := range manage.ChecksOfKind(ctx, control, "data") {
			if !slices.ContainsFunc(before, func(old admin.Check) bool { return old.Text == c.Text }) {
				fmt.Fprintf(out, "%s: %s\n", c.Name, c.Text)
			}
		}
	}
}
