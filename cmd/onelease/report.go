package main

import (
	"context"
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/operator/manage"
)

func reportCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "report [--dir DIR]",
		Short: "Print what a bug report needs, without identifying the site or the machine",
		Long: `Report prints versions, the results of checks, rounded counters and recent events of the process
that runs in --dir, as JSON, where that process has crashed, and why it cannot start. It has no
address, port, hash, name, path or time of day. Attach it to a bug report instead of the status,
the doctor's output or the log, which name your site.

Once the process has served 50 visitors, the report also has coarse quantiles of their round
trips. In a cluster, each machine reports the visitors that it has served.`,
		Example: "  onelease report --dir site-1 > report.json",
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := requireFlag(cmd, "dir", "name the directory of the running process"); err != nil {
				return err
			}
			if err := needExistingDir(cmd, dir); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), requestTimeout)
			defer cancel()
			report, err := manage.BugReport(ctx, dir)
			if err != nil {
				return err
			}

			encoder := json.NewEncoder(unescaped(cmd.OutOrStdout()))
			encoder.SetIndent("", "  ")
			return encoder.Encode(report)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "`directory` of onelease up, or of another role")
	return cmd
}
