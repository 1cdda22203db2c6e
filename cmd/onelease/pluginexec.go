package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/backendprocess"
)

// An exitStatus is the code of a program that has run for the command, and has printed its own errors.
type exitStatus int

func (s exitStatus) Error() string { return fmt.Sprint("exit status ", int(s)) }

func pluginExecCommand() *cobra.Command {
	var access controlFlags
	cmd := &cobra.Command{
		Use:   "exec NAME --dir DIR -- COMMAND [ARGUMENT...]",
		Short: "Run a server's own tool on a plugin's live data",
		Long: `Exec runs a command beside a plugin, with its user, variables, limits and confinement, and in
its state directory. The command gets this one's input and output. NAME is the service's name
in "onelease status", or SITE/NAME.

No shell reads the arguments. Onelease replaces ${STATE_DIRECTORY} in them, and for a service
with the key command also its other variables, such as ${FILES}. Put those in single quotes.

Run it on the machine that has the site's data; any other names that one. It is refused during
a release, a move or a backup. When the plugin stops, as for one of those, the command gets
SIGTERM, and 10 s to exit. So it does when you press Ctrl-C.

Exit codes: that of the command; 1 if it was refused, or terminated because the plugin stopped; 2
invalid usage.`,
		Example: `  onelease plugin exec git -- gitea admin user list
  onelease plugin exec blog -- python3 '${FILES}/manage.py' createsuperuser`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 1 || len(args) < 2 {
				return wrongUse(cmd, errors.New("want the service's name, then --, and then a command"))
			}
			return nil
		},
	}

	stdio := [3]*os.File{os.Stdin, os.Stdout, os.Stderr}
	cmd.PreRun = func(*cobra.Command, []string) { unixsock.SharePipes(stdio) } // in RunE, root acts as the directory's owner

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		defer cancelOnHangup(cmd)()

		control, err := access.socket(cmd)
		if err != nil {
			return err
		}

		code, err := backendprocess.Exec(cmd.Context(), control, args[0], args[1:], stdio)
		if err == nil && code != 0 {
			return exitStatus(code)
		}
		return err
	}

	access.addPlace(cmd)
	return cmd
}
