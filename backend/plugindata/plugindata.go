// Package plugindata copies a plugin's data for a release or a Backup, and keeps the releases' copies. Each step of a
// release ends with a rename, so a crash leaves one of these states:
//
//	        Begin                Commit                 Keep
//	none ---------> data.undo ------------> data.trial ------> data.before-release-TIME
//	  ^                 |
//	  `-----Restore-----'   which moves what the release has left to data.displaced-TIME
//
// Only data.undo is ever restored: no visitor has reached the release, so no visitor's write is undone.
//
// This package is unsupported: any release may change, move or delete it.
package plugindata

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/userfile"
)

// A Dir is the directory of one service. The empty Dir has no data.
type Dir string

const (
	dataName    = "data"
	undoName    = "data.undo"
	trialName   = "data.trial"
	releaseName = "data.release" // has the checksum of the program that trialName is for
	nextName    = "data.next"    // see CheckNoLink

	// A time follows these.
	partialPrefix   = "data.partial"    // being written or removed
	stagedPrefix    = "data.restoring-" // an archive that a Return has unpacked
	keptPrefix      = "data.before-release-"
	displacedPrefix = "data.displaced-"
	exitPrefix      = "data.at-exit-" // see ExpectExit
	// anyKeptPrefix also matches the copies that release 0.7 has left to the operator, which are never removed.
	anyKeptPrefix = "data.before-"
	timeLayout    = "20060102T150405.000Z"

	// keptCopies is how many copies stay, and how many displaced directories.
	keptCopies = 2
)

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

func (d Dir) has(name string) bool {
	return d != "" && userfile.Exists(d.path(name))
}

// Data returns the state directory, or "".
func (d Dir) Data() string {
	if d == "" {
		return ""
	}
	return d.path(dataName)
}

// HasFiles reports whether there is anything in the state directory, or will be after Restore or Begin.
func (d Dir) HasFiles() bool {
	if isPending := d.has(undoName) || d.has(nextName) || d.IsReturning(); isPending || !d.has(dataName) {
		return isPending
	}
	dir, err := os.Open(d.Data())
	if err != nil {
		return true
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(1)
	return len(names) > 0
}

// InSite returns the state directories in a site's directory that have files.
func InSite(siteDir string) (paths []string) {
	for _, d := range AllIn(siteDir) {
		if d.HasFiles() {
			paths = append(paths, d.Data())
		}
	}
	return paths
}

// AllIn returns the Dirs in a site's directory.
func AllIn(siteDir string) (dirs []Dir) {
	if siteDir == "" {
		return nil
	}
	entries, _ := os.ReadDir(ServicesDir(siteDir)) // only plugins create it
	for _, entry := range entries {
		dirs = append(dirs, Of(siteDir, entry.Name()))
	}
	return dirs
}

// list returns the paths of the entries with a prefix, in the order of their names.
func (d Dir) list(prefix string) (paths []string) {
	entries, _ := os.ReadDir(string(d))
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), prefix) {
			paths = append(paths, d.path(entry.Name()))
		}
	}
	return paths
}

// dated returns the paths that newPath has made, the oldest first. It omits those that the operator has renamed.
func (d Dir) dated(prefix string) []string {
	return slices.DeleteFunc(d.list(prefix), func(path string) bool { return timeOf(path, prefix).IsZero() })
}

func timeOf(path, prefix string) time.Time {
	t, _ := time.Parse(timeLayout, strings.TrimPrefix(filepath.Base(path), prefix))
	return t
}

// newPath returns an unused path that sorts last, also after the reserved ones, and even if the clock has been set back.
func (d Dir) newPath(prefix string, reserved ...string) string {
	t := time.Now().UTC()
	for _, path := range append(d.dated(prefix), reserved...) {
		if next := timeOf(path, prefix).Add(time.Millisecond); next.After(t) {
			t = next
		}
	}
	return d.path(prefix + t.Format(timeLayout))
}

// Kept returns the copies from before releases, the oldest first.
func (d Dir) Kept() []string { return slices.Concat(d.list(anyKeptPrefix), d.list(trialName)) }

// Displaced returns the directories that restores have displaced, the oldest first.
func (d Dir) Displaced() []string { return d.list(displacedPrefix) }

// copies returns all copies that the operator can return to.
func (d Dir) copies() []string { return slices.Concat(d.Kept(), d.Displaced(), d.ExitCopies()) }

// discard removes copies, so that a crash cannot leave a part of one under its name. Entries that cannot be removed, such as
// the files of another user, stay without blocking anything.
func (d Dir) discard(paths ...string) (err error) {
	for _, path := range paths {
		moveErr := atomicfile.Move(path, d.newPath(partialPrefix))
		if !errors.Is(moveErr, fs.ErrNotExist) { // KeepRoom may have removed it
			err = errors.Join(err, moveErr)
		}
	}
	for _, path := range d.list(partialPrefix) {
		_ = dircopy.Remove(path)
	}
	return err
}

// surplus returns the oldest paths with a prefix, so that n remain.
func (d Dir) surplus(prefix string, n int) []string {
	paths := d.dated(prefix)
	return paths[:max(0, len(paths)-n)]
}

// Restore returns to the copy of Begin, unless Commit was called. It returns the directory that has the displaced
// files, or "" if there was nothing to restore. No process may be using the data.
func (d Dir) Restore() (displaced string, err error) {
	if !d.has(undoName) {
		return "", nil
	}
	if d.HasOrphans() {
		return "", errOrphan
	}

	undo, displaced := d.path(undoName), d.newPath(displacedPrefix)
	switch {
	case !d.has(dataName) && len(namedIn(undo)) == 0: // a crash has separated the two renames
		err = atomicfile.Move(undo, d.Data())
		displaced = ""
		if all := d.dated(displacedPrefix); len(all) > 0 {
			displaced = all[len(all)-1]
		}
	case d.canRename():
		if err = atomicfile.Move(d.Data(), displaced); err == nil {
			err = atomicfile.Move(undo, d.Data())
		}
	default:
		if err = d.revert(undo, displaced, namedIn(undo)); err == nil {
			err = d.discard(undo) // it equals the data
		}
	}
	if err != nil {
		return "", fmt.Errorf("restore the data from %s: %w", undo, err)
	}
	return displaced, nil
}

// canRename reports whether the copy can simply take the place of the state directory.
func (d Dir) canRename() bool {
	data, err := filepath.EvalSymlinks(d.Data())
	_, notLink := os.Readlink(d.Data())
	hasOtherParts := len(linkedIn(d.path(undoName)))+len(namedIn(d.path(undoName))) > 0
	return err == nil && notLink != nil && !hasOtherParts && !dircopy.Scan(data).IsPinned
}

// revert returns the state directory, its linked folders and the given named paths to a copy, where they are.
func (d Dir) revert(copy, displaced string, named []string) error {
	if !d.has(dataName) {
		_ = os.Mkdir(d.Data(), 0o700) // the next step reports a failure
	}
	data, err := filepath.EvalSymlinks(d.Data())
	if err == nil {
		err = dircopy.Revert(data, copy, displaced)
	}
	for i, folder := range linkedIn(copy) {
		if err == nil {
			err = prepareFolder(folder)
		}
		if err == nil {
			err = dircopy.Revert(folder, linkedPath(copy, i), linkedPath(displaced, i))
		}
	}
	if err != nil {
		return err
	}
	return revertNamed(copy, displaced, named)
}

// prepareFolder makes sure that a folder exists where it was at its copy.
func prepareFolder(folder string) error {
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	if now, _ := filepath.EvalSymlinks(folder); now != folder { // the plugin must not direct the restore to a secret
		return fmt.Errorf("%s now leads to %s: remove that link", folder, now)
	}
	return nil
}

// Commit must succeed before the first visitor reaches the release with the given checksum.
func (d Dir) Commit(program string) error {
	err := d.keepTrial()
	if err == nil {
		err = atomicfile.Replace(d.path(releaseName), []byte(program), 0o600)
	}
	if err == nil {
		err = atomicfile.Move(d.path(undoName), d.path(trialName))
	}
	if err == nil {
		d.finishReturn()
	}
	return err
}

// Committed returns the checksum that was passed to Commit, until Keep is called.
func (d Dir) Committed() (program string) {
	if !d.has(trialName) {
		return ""
	}
	sum, _ := os.ReadFile(d.path(releaseName)) // without it, no program counts as committed
	return string(sum)
}

func (d Dir) keepTrial() error {
	if !d.has(trialName) {
		return nil
	}
	return errors.Join(atomicfile.Move(d.path(trialName), d.newPath(keptPrefix)), os.RemoveAll(d.path(releaseName)))
}

// Keep makes the copy of Commit one of the last two, and returns those that it has removed for it.
func (d Dir) Keep() (removed []string, err error) {
	if err := d.keepTrial(); err != nil {
		return nil, err
	}
	removed = d.withoutWanted(d.surplus(keptPrefix, keptCopies))
	return removed, d.discard(removed...)
}
