package main

import (
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/manpage"
	"github.com/onelease/onelease/internal/release"
)

// envEpoch is the environment variable that holds the build date, in seconds since 1970. See
// https://reproducible-builds.org/specs/source-date-epoch/.
const envEpoch = "SOURCE_DATE_EPOCH"

// manCommand returns a hidden command that is used to build packages.
func manCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "man DIR",
		Short: "Write man pages of all commands into a directory",
		Long: `Man writes a page for each command into an existing directory: onelease.1,
onelease-sam.1 and so on, with the texts of --help. Their date is taken from ` + envEpoch + `,
in seconds since 1970, if that is set.`,
		Example: `  onelease man /usr/local/share/man/man1`,
		Hidden:  true,
		Args:    oneArg("directory"),
		RunE: func(cmd *cobra.Command, args []string) error {
			date, err := sourceDate()
			if err != nil {
				return wrongUse(cmd, err)
			}
			return manpage.Write(args[0], cmd.Root(), manpage.Header{Date: date, Source: "Onelease " + release.Current.Version})
		},
	}
}

// sourceDate returns the date in envEpoch, or the current time if it is not set.
func sourceDate() (time.Time, error) {
	text, ok := os.LookupEnv(envEpoch)
	if !ok {
		return time.Now().UTC(), nil
	}
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("%s is %q: want seconds since 1970", envEpoch, text)
	}
	return time.Unix(seconds, 0).UTC(), nil
}
