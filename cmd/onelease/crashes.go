package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/supervision"
	"github.com/onelease/onelease/monitor/crashlog"
	"github.com/onelease/onelease/operator/setup"
)

// recordCrashes makes each role keep its crashes in its directory, for onelease report. It also lets a signal end a
// role whose disk hangs.
func recordCrashes(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		if _, err := roleByName(cmd.Name()); err != nil {
			continue
		}
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			dir := stateDirOf(cmd)
			return disk.AbandonIfHung(cmd.Context(), dir, func() error {
				stop := supervision.AttendDir(dir, cmd.ErrOrStderr())
				err := run(cmd, args)
				stop() // not deferred, since a panic must not reach it
				recordFailure(cmd, dir, err)
				return err
			})
		}
	}
}

// startedKey is the annotation of a role that has started.
const startedKey = "started"

func markStarted(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[startedKey] = "yes"
	if dir := stateDirOf(cmd); dir != "" {
		crashlog.ForgetFailure(dir)
	}
}

func recordFailure(cmd *cobra.Command, dir string, err error) {
	dir = failureDir(cmd, dir)
	if err == nil || dir == "" {
		return
	}

	failure := supervision.Failure{Err: err, HasStarted: cmd.Annotations[startedKey] != ""}
	if usage, ok := errors.AsType[usageError](err); ok {
		failure.Err = usage.error
		failure.IsMistake = true
	}
	failure.Record(dir)
}

// failureDir returns the role's directory, or "" if that may be mistyped, or may have to stay empty.
func failureDir(cmd *cobra.Command, dir string) string {
	config := cmd.Flags().Lookup("config")
	hasConfig := config != nil && config.Changed
	if hasConfig && dir == "" { // the file may have a mistake
		if file, prepared, _ := setup.Prepared(); file == config.Value.String() {
			dir = prepared
		}
	}

	switch {
	case dir == "":
	case hasConfig && supervision.HasFiles(dir), hasConfig && cmd.Name() == "up" && userfile.Exists(dir):
		return dir
	case supervision.HasState(dir):
		return dir
	}
	return ""
}
