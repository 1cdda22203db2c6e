package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/onelease/onelease/internal/app/setup"
	"github.com/onelease/onelease/internal/app/statedir"
)

var (
	// ownDirCommands run in, create or overwrite their directory, so they never default to setup's.
	ownDirCommands = []string{"up", "balancer", "frontend", "backend", "router", "sam", "simnet", "cluster init", "cluster join", "config import", "restore", "cluster restore"}
	// subjectFlags say what a command is about, so that it needs no default.
	subjectFlags = []string{"dir", "control", "admin", "config", "router", "console", "keys", "proxy"}
)

// addStateDirs gives all commands with --dir their default, and makes them act as the directory's owner.
func addStateDirs(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addStateDirs(sub)
	}
	run, dir := cmd.RunE, cmd.Flags().Lookup("dir")
	if run == nil || dir == nil {
		return
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := defaultToSetup(cmd); err != nil {
			return usageError{err}
		}
		path := stateDirOf(cmd)
		if _, err := os.Stat(path + "/."); errors.Is(err, fs.ErrPermission) {
			return usageError{fmt.Errorf("%s: permission denied: run this command with sudo, or as the directory's owner", path)}
		}
		leave, err := statedir.Enter(path, usesOperatorFiles(cmd))
		if err != nil {
			return fmt.Errorf("act as the owner of %s: %w", path, err)
		}
		return errors.Join(run(cmd, args), leave())
	}
}

// stateDirOf returns --dir, or else the directory that --config names.
func stateDirOf(cmd *cobra.Command) string {
	if config := cmd.Flags().Lookup("config"); config != nil && config.Changed && !cmd.Flags().Changed("dir") {
		dir, _ := statedir.InConfig(config.Value.String()) // the command reports an error
		return dir
	}
	return cmd.Flags().Lookup("dir").Value.String()
}

// defaultToSetup points a command without a subject at the sites that onelease setup has prepared.
func defaultToSetup(cmd *cobra.Command) error {
	flags, name := cmd.Flags(), strings.TrimPrefix(cmd.CommandPath(), "onelease ")
	hasSubject := slices.ContainsFunc(subjectFlags, flags.Changed) || (name == "doctor" && flags.Changed("site"))
	if hasSubject || slices.Contains(ownDirCommands, name) {
		return nil
	}

	config, dir, err := setup.Prepared()
	switch {
	case err != nil && name == "lookup": // it also works without a directory
		return nil
	case err != nil || dir == "":
		return err
	case name == "doctor":
		return errors.Join(flags.Set("config", config), flags.Set("dir", dir))
	}
	return flags.Set("dir", dir)
}

// usesOperatorFiles reports whether a command may open files outside its directory.
func usesOperatorFiles(cmd *cobra.Command) bool {
	flags := cmd.Flags()
	uses := strings.Contains(cmd.Use, "FILE") || flags.Lookup("config") != nil || flags.Changed("router")
	flags.Visit(func(f *pflag.Flag) {
		value, _ := pflag.UnquoteUsage(f)
		uses = uses || (f.Name != "dir" && slices.Contains(pathValues, value))
	})
	return uses
}
