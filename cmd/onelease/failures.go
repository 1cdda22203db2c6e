package main

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/monitor/crashlog"
	"github.com/onelease/onelease/operator/setup"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file records why a role has exited with an error, for onelease report.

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

// recordFailure does nothing for a process that has found another in its directory.
func recordFailure(cmd *cobra.Command, dir string, err error) {
	dir = failureDir(cmd, dir)
	if err == nil || dir == "" || errors.Is(err, dirlock.ErrLocked) || errors.Is(err, ledger.ErrLocked) {
		return
	}
	event := either(cmd.Annotations[startedKey] == "", crashlog.CannotStart, crashlog.Stopped)
	_ = crashlog.RecordFailure(dir, event, failureReason(err)) // it would only distract from err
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

	isIn := func(name string) bool { return userfile.Exists(filepath.Join(dir, name)) }
	switch {
	case dir == "":
	case hasConfig && hasFiles(dir), hasConfig && cmd.Name() == "up" && isIn("."):
		return dir
	case slices.ContainsFunc([]string{nodedir.FileName, ledger.SoloFile, sitestate.SitesName, onelease.KeysFile}, isIn):
		return dir
	}
	return ""
}

// failureReasons are the kinds of errors, the most specific first.
var failureReasons = []struct {
	text  string
	kinds []error
}{
	{"an address is in use", []error{syscall.EADDRINUSE}},
	{"an address is not this machine's", []error{syscall.EADDRNOTAVAIL}},
	{"the disk is full or read-only", []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS}},
	{"a secret file is open to other users", []error{userfile.ErrPermissions}},
	{"permission is denied", []error{fs.ErrPermission}},
	{"the passphrase is wrong", []error{keystore.ErrWrongSecret}},
	{"the stored state is damaged", []error{ledger.ErrCorrupt, keystore.ErrDamaged, nodedir.ErrInvalid}},
	{"the stored state is from a later release", []error{ledger.ErrVersion}},
	{"a certificate or token is refused", []error{pki.ErrInvalid, pki.ErrNoIdentity, pki.ErrCluster, pki.ErrUntrusted}},
	{"a plugin is refused", []error{plugin.ErrSettings, plugin.ErrVersion, catalog.ErrNotFound, catalog.ErrUnsafe, catalog.ErrChecksum, catalog.ErrInvalid}},
	{"a file is missing", []error{fs.ErrNotExist}},
}

func failureReason(err error) string {
	var usage usageError
	isUsage := errors.As(err, &usage)
	if isUsage {
		err = usage.error
	}
	for _, reason := range failureReasons {
		if slices.ContainsFunc(reason.kinds, func(kind error) bool { return errors.Is(err, kind) }) {
			return reason.text
		}
	}
	return either(isUsage, "the configuration is refused", "other")
}
