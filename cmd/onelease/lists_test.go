package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// This file compares lists of names with the places that define those names.

func TestListedCommandsAndFlagsExist(t *testing.T) {
	top := root()
	for _, path := range ownDirCommands {
		cmd, _, err := top.Find(strings.Fields(path))
		if err != nil || cmd.CommandPath() != "onelease "+path {
			t.Errorf("listed command %q does not exist", path)
		}
	}

	flags := demoCommand().Flags()
	for _, name := range nonSAMFlags {
		if flags.Lookup(name) == nil {
			t.Errorf("nonSAMFlags has the unknown flag %s", name)
		}
	}
}

// TestStateFilesMarkTheirDirectory is here because package statemark is below the packages that name the files.
func TestStateFilesMarkTheirDirectory(t *testing.T) {
	for _, name := range []string{onelease.KeysFile, ledger.SoloFile, ledger.RaftFile, routerprocess.AccessFile, ramfile.KeyName} {
		dir := t.TempDir()
		testkit.WriteFile(t, filepath.Join(dir, name), "", 0o600)
		if !statemark.IsStateDir(dir) {
			t.Errorf("a directory with %s does not count as a state directory", name)
		}
	}
}
