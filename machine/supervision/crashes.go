package supervision

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/monitor/crashlog"
	"github.com/onelease/onelease/raftstate/ledger"
)

// dirPollInterval is how often a role at its first start is checked for having made its directory.
const dirPollInterval = time.Second

// AttendDir keeps the cleaner of /tmp out of a role's directory, and starts the crash log there, once the directory
// has files. It writes a warning to stderr if it cannot.
func AttendDir(dir string, stderr io.Writer) (stop func()) {
	return onceInUse(dir, func() func() { return attend(dir, stderr) })
}

func attend(dir string, stderr io.Writer) (stop func()) {
	release := tempdir.Keep(dir)
	stopLog, err := crashlog.Start(dir)
	if err == nil {
		return func() {
			stopLog()
			release()
		}
	}
	if !errors.Is(err, dirlock.ErrLocked) { // the role reports that
		fmt.Fprintln(stderr, "onelease: warning: cannot record crashes for onelease report:", err)
	}
	return release
}

// onceInUse calls start once dir has files. It never makes or fills a directory itself, since
// the role may refuse its settings, or need an empty one.
func onceInUse(dir string, start func() (stop func())) (stop func()) {
	if HasFiles(dir) {
		return start()
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for !HasFiles(dir) {
			if !retry.Sleep(ctx, dirPollInterval) {
				return
			}
		}
		stop := start()
		<-ctx.Done()
		stop()
	}()
	return func() {
		cancel()
		<-done
	}
}

// HasFiles reports whether dir is a directory that is not empty.
func HasFiles(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return len(entries) > 0
}

// HasState reports whether a role has used dir.
func HasState(dir string) bool {
	isIn := func(name string) bool { return userfile.Exists(filepath.Join(dir, name)) }
	return slices.ContainsFunc([]string{nodedir.FileName, ledger.SoloFile, sitestate.SitesName, assembly.KeysFile}, isIn)
}

// A Failure is the exit of a role with an error.
type Failure struct {
	Err        error
	HasStarted bool
	IsMistake  bool // the operator must correct the flags or the configuration
}

// Record stores the kind of failure in dir, for "onelease report". It does nothing for a process that has found
// another in its directory.
func (f Failure) Record(dir string) {
	if errors.Is(f.Err, dirlock.ErrLocked) || errors.Is(f.Err, ledger.ErrLocked) {
		return
	}
	event := crashlog.CannotStart
	if f.HasStarted {
		event = crashlog.Stopped
	}
	_ = crashlog.RecordFailure(dir, event, f.reason()) // it would only distract from the failure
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

func (f Failure) reason() string {
	for _, reason := range failureReasons {
		if slices.ContainsFunc(reason.kinds, func(kind error) bool { return errors.Is(f.Err, kind) }) {
			return reason.text
		}
	}
	if f.IsMistake {
		return "the configuration is refused"
	}
	return "other"
}
