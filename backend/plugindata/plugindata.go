// Package plugindata owns the directories of services. A Store is one service's directory. Its Inventory says what the
// service's data is, and releases, backups, the placement and moves all ask that.
//
//	store := plugindata.Of(siteDir, "notes")
//	hasData := store.Inventory(scope).HasData()
//	plan, err := store.Plan(scope)
//
// Each step of a release ends with a rename, so a crash leaves one of these states:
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
	"cmp"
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
)

const (
	dataName    = "data"
	undoName    = "data.undo"
	trialName   = "data.trial"
	releaseName = "data.release" // has the checksum of the program that trialName is for, and a line with its next name
	nextName    = "data.next"    // see CheckNoLink

	// A time follows these.
	partialPrefix   = "data.partial"    // being written or removed
	stagedPrefix    = "data.restoring-" // an archive that a Return has unpacked
	keptPrefix      = "data.before-release-"
	displacedPrefix = "data.displaced-"
	exitPrefix      = "data.at-exit-"        // see ExpectExit
	outdatedPrefix  = "data.outdated-"       // a move has replaced it, and another machine had got all of its writes
	unmergedPrefix  = "data.unmerged-"       // the site has given it up, and it may have the only copy of a write
	restorePrefix   = "data.before-restore-" // a restore has replaced it, so it has the only copy of the newest writes
	// anyKeptPrefix also matches the copies that release 0.7 has left to the operator, which are never removed.
	anyKeptPrefix = "data.before-"
	timeLayout    = "20060102T150405.000Z"

	// keptCopies is how many copies stay, and how many displaced directories.
	keptCopies = 2
	// outdatedCopies is how many of those stay.
	outdatedCopies = 1
)

// list returns the paths of the entries with a prefix, in the order of their names.
func (d *Store) list(prefix string) (paths []string) {
	entries, _ := os.ReadDir(d.dir)
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), prefix) {
			paths = append(paths, d.path(entry.Name()))
		}
	}
	return paths
}

// dated returns the paths that newPath has made, the oldest first. It omits those that the operator has renamed.
func (d *Store) dated(prefix string) []string {
	return slices.DeleteFunc(d.list(prefix), func(path string) bool { return timeOf(path, prefix).IsZero() })
}

func timeOf(path, prefix string) time.Time {
	t, _ := time.Parse(timeLayout, strings.TrimPrefix(filepath.Base(path), prefix))
	return t
}

// newPath returns an unused path that sorts last, also after the reserved ones, and even if the clock has been set back.
func (d *Store) newPath(prefix string, reserved ...string) string {
	t := time.Now().UTC()
	for _, path := range append(d.dated(prefix), reserved...) {
		if next := timeOf(path, prefix).Add(time.Millisecond); next.After(t) {
			t = next
		}
	}
	return d.path(prefix + t.Format(timeLayout))
}

// listKept is like list, but includes the copy of Commit if Keep will give it that prefix.
func (d *Store) listKept(prefix string) []string {
	paths := d.list(prefix)
	if d.has(trialName) && strings.HasPrefix(filepath.Base(d.trialDestination()), prefix) {
		paths = append(paths, d.path(trialName))
	}
	return paths
}

// Kept returns the copies from before releases, the oldest first.
func (d *Store) Kept() []string {
	unmerged := d.Unmerged()
	return slices.DeleteFunc(d.listKept(anyKeptPrefix), func(path string) bool { return slices.Contains(unmerged, path) })
}

// Outdated returns the older copies that moves have replaced, the oldest first.
func (d *Store) Outdated() []string { return d.listKept(outdatedPrefix) }

// Unmerged returns the copies that may have writes which the site lacks. Onelease never deletes them.
func (d *Store) Unmerged() []string {
	isRenamed := func(path string) bool {
		return timeOf(path, restorePrefix).IsZero() && filepath.Base(path) != trialName
	}
	return slices.Concat(d.listKept(unmergedPrefix), slices.DeleteFunc(d.listKept(restorePrefix), isRenamed))
}

// Displaced returns the directories that restores have displaced, the oldest first.
func (d *Store) Displaced() []string { return d.list(displacedPrefix) }

// copies returns all copies that the operator can return to.
func (d *Store) copies() []string {
	return slices.Concat(d.Kept(), d.Displaced(), d.ExitCopies(), d.Outdated(), d.Unmerged())
}

// discard removes copies, so that a crash cannot leave a part of one under its name. Entries that cannot be removed, such as
// the files of another user, stay without blocking anything.
func (d *Store) discard(paths ...string) (err error) {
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
func (d *Store) surplus(prefix string, n int) []string {
	paths := d.dated(prefix)
	return paths[:max(0, len(paths)-n)]
}

// Restore returns to the copy of Begin, unless Commit was called. It returns the directory that has the displaced
// files, or "" if there was nothing to restore. No process may be using the data.
func (d *Store) Restore() (displaced string, err error) {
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
func (d *Store) canRename() bool {
	data, err := filepath.EvalSymlinks(d.Data())
	_, notLink := os.Readlink(d.Data())
	hasOtherParts := len(linkedIn(d.path(undoName)))+len(namedIn(d.path(undoName))) > 0
	return err == nil && notLink != nil && !hasOtherParts && !dircopy.Scan(data).IsPinned
}

// revert returns the state directory, its linked folders and the given named paths to a copy, where they are.
func (d *Store) revert(copy, displaced string, named []string) error {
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
func (d *Store) Commit(program string) error {
	if err := d.keepTrial(); err != nil {
		return err
	}

	note := program + "\n" + filepath.Base(d.pathForReplaced())
	if err := atomicfile.Replace(d.path(releaseName), []byte(note), 0o600); err != nil {
		return err
	}
	if err := atomicfile.Move(d.path(undoName), d.path(trialName)); err != nil {
		return err
	}
	d.finishReturn()
	return nil
}

// pathForReplaced returns the path that says what the copy of Begin is, and when the site last used it.
func (d *Store) pathForReplaced() string {
	record, back := d.Record(), d.pendingReturn()
	isRestore := back != nil && back.isBegun.Load()
	switch {
	case record.GivenUp.IsZero() && !isRestore:
		return d.newPath(keptPrefix)
	case !containsFile(d.path(undoName)): // there is nothing to warn of
		return d.unusedPath(outdatedPrefix, cmp.Or(record.GivenUp, time.Now()))
	case record.GivenUp.IsZero():
		return d.newPath(restorePrefix)
	case record.IsUnmerged:
		return d.unusedPath(unmergedPrefix, record.GivenUp)
	}
	return d.unusedPath(outdatedPrefix, record.GivenUp)
}

// unusedPath returns a path for a copy with that time.
func (d *Store) unusedPath(prefix string, t time.Time) string {
	for ; ; t = t.Add(time.Millisecond) {
		if name := prefix + t.UTC().Format(timeLayout); !d.has(name) {
			return d.path(name)
		}
	}
}

// readCommit returns what Commit has noted. A note of an earlier release has no name.
func (d *Store) readCommit() (program, name string) {
	note, _ := os.ReadFile(d.path(releaseName)) // without it, no program counts as committed
	program, name, _ = strings.Cut(string(note), "\n")
	return program, name
}

// Committed returns the checksum that was passed to Commit, until Keep is called.
func (d *Store) Committed() (program string) {
	if d.has(trialName) {
		program, _ = d.readCommit()
	}
	return program
}

// trialDestination returns the path that Keep gives to the copy of Commit.
func (d *Store) trialDestination() string {
	if _, name := d.readCommit(); name != "" {
		return d.path(filepath.Base(name))
	}
	return d.newPath(keptPrefix)
}

func (d *Store) keepTrial() error {
	if !d.has(trialName) {
		return nil
	}

	path := d.trialDestination()
	if err := atomicfile.Move(d.path(trialName), path); err != nil {
		return err
	}
	if !strings.HasPrefix(filepath.Base(path), keptPrefix) {
		_ = os.Remove(path) // it fails unless the copy is empty, as on a machine that gets its first data
	}
	return os.RemoveAll(d.path(releaseName))
}

// Keep gives the copy of Commit its name, and returns the older ones that it has removed for it.
func (d *Store) Keep() (removed []string, err error) {
	if err := d.keepTrial(); err != nil {
		return nil, err
	}
	removed = d.withoutWanted(slices.Concat(d.surplus(keptPrefix, keptCopies), d.surplus(outdatedPrefix, outdatedCopies)))
	return removed, d.discard(removed...)
}
