package plugindata

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
)

// The state directory of replicated data is a checkout, which the next one overwrites. This file keeps whatever else is
// there: an operator's change, or data from before the replication.

// checkoutName is a file that exists once the state directory has been a checkout. It has inUse, the fingerprint of the
// files as Onelease has left them, or restoredPrefix and the name of a group.
const checkoutName = "checkout"

const (
	inUse          = "in use"
	restoredPrefix = "restored instead of "
)

func (d *Store) checkoutState() string {
	state, _ := os.ReadFile(d.path(checkoutName)) // without it, the files are kept
	return string(state)
}

func (d *Store) setCheckoutState(state string) error {
	return atomicfile.Replace(d.path(checkoutName), []byte(state), 0o600)
}

// IsCheckout reports whether the state directory has been a checkout.
func (d *Store) IsCheckout() bool { return d.has(checkoutName) }

// AdoptCheckout records that a group has all of the files.
func (d *Store) AdoptCheckout() error { return d.setCheckoutState(inUse) }

// ForgetCheckout records that the state directory belongs to no group any more.
func (d *Store) ForgetCheckout() error { return atomicfile.RemoveIfExists(d.path(checkoutName)) }

// SetRestored records that a restore has put the files there, to take the place of a group.
func (d *Store) SetRestored(group string) error { return d.setCheckoutState(restoredPrefix + group) }

// IsRestored reports whether SetRestored was called for a group, and no checkout has followed.
func (d *Store) IsRestored(group string) bool { return d.checkoutState() == restoredPrefix+group }

// BeginCheckout returns the state directory without links, which no process may be using, and which the caller may then
// overwrite. kept is the copy of any files that no group has had.
func (d *Store) BeginCheckout(ctx context.Context) (dir, kept string, err error) {
	if err := d.AbortReceiving(); err != nil {
		return "", "", err
	}
	if !d.isDisposable() {
		kept, err = d.keepState(ctx)
		if err != nil {
			return "", "", fmt.Errorf("keep the files in %s: %w", d.Data(), err)
		}
	}

	if err := errors.Join(os.MkdirAll(d.Data(), 0o700), d.ForgetData(), d.AdoptCheckout()); err != nil {
		return "", kept, err
	}
	dir, err = filepath.EvalSymlinks(d.Data())
	return dir, kept, err
}

// EndCheckout records the files as they are, once no process uses them.
func (d *Store) EndCheckout() error {
	if d.checkoutState() != inUse {
		return nil
	}
	if err := d.AbortReceiving(); err != nil { // undoing a crashed release later would look like an edit
		return err
	}
	return d.setCheckoutState(d.fingerprint())
}

// isDisposable reports whether the files can have no write that the site has confirmed and lacks, nor an operator's.
func (d *Store) isDisposable() bool {
	state, record := d.checkoutState(), d.Record()
	switch {
	case state == inUse, !containsFile(d.Data()):
		return true
	case state == "":
		return !record.GivenUp.IsZero() && !record.IsUnmerged
	}
	return state == d.fingerprint()
}

// fingerprint changes with any edit of the files, and survives cp -a.
func (d *Store) fingerprint() string {
	hash := sha256.New()
	_ = fs.WalkDir(os.DirFS(d.Data()), ".", func(name string, entry fs.DirEntry, err error) error {
		fmt.Fprintf(hash, "%q %t\n", name, err == nil)
		if err != nil || entry.IsDir() {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			fmt.Fprintln(hash, info.Mode(), info.Size(), info.ModTime().UnixNano())
		}
		return nil
	})
	return fmt.Sprintf("%x", hash.Sum(nil))
}

// keepState makes the files an unmerged copy.
func (d *Store) keepState(ctx context.Context) (string, error) {
	if d.canRename() {
		path := d.unusedPath(unmergedPrefix, time.Now())
		return path, atomicfile.Move(d.Data(), path)
	}
	return d.KeepUnmerged(func(dir string) error { return dircopy.New(ctx, nil).Copy(dir, d.Data()+"/.") })
}

// KeepUnmerged lets write create a directory, and adds that to the Unmerged copies.
func (d *Store) KeepUnmerged(write func(dir string) error) (path string, err error) {
	path = d.unusedPath(unmergedPrefix, time.Now())
	incomplete := d.path(".incomplete-copy")
	_ = dircopy.Remove(incomplete) // write fails too
	defer dircopy.Remove(incomplete)

	if err := write(incomplete); err != nil {
		return "", err
	}
	if err := dircopy.Sync(incomplete); err != nil {
		return "", err
	}
	return path, atomicfile.Move(incomplete, path)
}
