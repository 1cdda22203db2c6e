package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/setup"
)

var (
	// ownDirCommands run in, create or overwrite their directory, so they never default to setup's.
	ownDirCommands = []string{"up", "balancer", "frontend", "backend", "router", "sam", "simnet", "cluster init", "cluster join", "config import", "restore"}
	// subjectFlags say what a command is about, so that it needs no default.
	subjectFlags = []string{"dir", "control", "admin", "config", "router", "console", "keys", "proxy"}
)

// addStateDirs gives all commands with --dir their default, and makes them act as the directory's owner.
func addStateDirs(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addStateDirs(sub)
	}
	run := cmd.RunE
	if run == nil {
		return
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkLinks(cmd, args); err != nil {
			return usageError{err}
		}
		isAboutFile := commandName(cmd) == "key export" && len(args) > 0
		if cmd.Flags().Lookup("dir") == nil || isAboutFile {
			return run(cmd, args)
		}
		if err := defaultToSetup(cmd); err != nil {
			return usageError{err}
		}
		path := stateDirOf(cmd)
		if _, err := os.Stat(path + "/."); errors.Is(err, fs.ErrPermission) {
			return usageError{fmt.Errorf("%s: permission denied: run this command with sudo, or as the directory's owner", path)}
		}
		if slices.Contains(roleNames(), commandName(cmd)) {
			if err := becomeOwner(cmd, path); err != nil {
				return err
			}
			return run(cmd, args)
		}

		leave, err := enter(cmd, path, usesOperatorFiles(cmd, args))
		if err != nil {
			return err
		}
		err = run(cmd, args)
		if os.Getuid() != os.Geteuid() && errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("%w (root acts as the owner of %s)", err, path)
		}
		return errors.Join(err, leave())
	}
}

func commandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), "onelease ")
}

// enter is statedir.Enter, but gives up root's rights instead of failing for a link in the directory.
func enter(cmd *cobra.Command, dir string, keepRights bool) (leave func() error, err error) {
	leave, err = statedir.Enter(dir, keepRights)
	if link := err; keepRights && errors.Is(err, statedir.ErrLink) {
		leave, err = statedir.Enter(dir, false)
		if err == nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "onelease: warning: this command has only the rights of the directory's owner: %v\n", link)
		}
	}
	return leave, ownerError(dir, err)
}

// becomeOwner makes a role that root has started continue as the owner of its directory.
func becomeOwner(cmd *cobra.Command, dir string) error {
	owner, err := statedir.Become(dir)
	if owner != "" && err == nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "onelease: running as user %s, who owns %s and must be able to open all that the settings name\n", owner, dir)
	}
	return ownerError(dir, err)
}

// secureDirs covers the directories that only a role's configuration reveals: that of its predecessor, and its
// own if the file is a pipe.
func secureDirs(cmd *cobra.Command, config any) error {
	fields := reflect.ValueOf(config).Elem()
	if err := becomeOwner(cmd, fields.FieldByName("Dir").String()); err != nil {
		return err
	}
	replaces := fields.FieldByName("Replaces")
	if !replaces.IsValid() || replaces.String() == "" {
		return nil
	}
	return ownerError(replaces.String(), statedir.CheckLinks(replaces.String()))
}

func ownerError(dir string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, statedir.ErrLink):
		return usageError{err}
	}
	return fmt.Errorf("act as the owner of %s: %w", dir, err)
}

// checkLinks refuses to follow another user's link, as root, in a path on the command line or in setup's directory.
func checkLinks(cmd *cobra.Command, args []string) (err error) {
	if commandName(cmd) == "setup" {
		_, dir, _ := setup.Prepared() // the command reports an error
		err = statedir.CheckLinks(cmp.Or(dir, statedir.Packaged+"/site"))
	}
	if strings.Contains(cmd.Use, "NAME FILE") {
		args = args[1:]
	}
	if strings.Contains(cmd.Use, "FILE") {
		for _, path := range args {
			if err := statedir.CheckPath(path); err != nil {
				return err
			}
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		kind, _ := pflag.UnquoteUsage(f)
		values := []string{f.Value.String()}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values = list.GetSlice()
		}
		for _, value := range values {
			if strings.HasPrefix(kind, "name=") {
				_, value, _ = strings.Cut(value, "=")
			}
			if path, isSocket := strings.CutPrefix(value, admin.Unix); isSocket || slices.Contains(pathValues, kind) {
				if err == nil {
					err = statedir.CheckPath(path)
				}
			}
		}
	})
	return err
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
	flags := cmd.Flags()
	name := commandName(cmd)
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

// usesOperatorFiles reports whether a command opens more files outside its directory than it could pass to
// statedir.Use. None of these commands writes to the directory.
func usesOperatorFiles(cmd *cobra.Command, args []string) bool {
	switch commandName(cmd) {
	case "doctor", "config import", "cluster destination add":
		return true
	case "apply":
		return len(args) > 0
	case "lookup":
		return cmd.Flags().Changed("router") || cmd.Flags().Changed("client-key")
	}
	return false
}
