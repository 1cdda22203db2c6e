// Package backupfile reads and writes the files of "onelease backup": the keys, the state, the sites' definition and
// content, and the plugins' data. It writes version 4, and reads all versions.
//
//	f, err := backupfile.Read(path)
//	defer f.Close()
//	err = f.Restore(ctx, &clustermember.Restoration{Dir: dir, Secret: passphrase})
//
// This package is unsupported: any release may change, move or delete it.
package backupfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

var errDamaged = fmt.Errorf("%w: the file was changed or truncated; use another backup", ledger.ErrCorrupt)

// Content describes what the sites served. Their settings may hold secrets.
type Content struct {
	// OwnFile is the configuration of the machine that made the backup.
	OwnFile  string           `json:"own_file,omitempty"`
	Revision rollout.Revision `json:"revision,omitzero"`
	// Manifest is that of Revision, or nil.
	Manifest *revision.Manifest `json:"manifest,omitempty"`
	// Data has the sites that had data, or may have had some. Versions before 4 have none.
	Data []SiteData `json:"data,omitempty"`
	// Gaps describes what the backup should have, but lacks.
	Gaps []string `json:"gaps,omitempty"`
	// Omitted describes what else the sites needed. The operator has chosen to keep that outside Onelease.
	Omitted []string `json:"omitted,omitempty"`
}

// SiteData says which of a site's data a backup has.
type SiteData struct {
	// Name is as in upprocess.SiteConfig, so it is empty for the main site.
	Name string `json:"name"`
	// Saved names the services that have an archive.
	Saved []string `json:"saved,omitempty"`
	// HasGap means that the site lacks data after a restore. The other fields say which, as far as that is known.
	HasGap bool `json:"has_gap,omitempty"`
	// Lacking names the services whose state directory is missing or incomplete.
	Lacking []string `json:"lacking,omitempty"`
	// Named has the paths in the settings at which services had data, by service.
	Named map[string][]string `json:"named,omitempty"`
}

// A File is a backup. One that IsLocked has nothing but the method Open.
type File struct {
	// State is a file of version 1, and Backup its decoded form.
	State  []byte
	Backup *raftstate.Backup
	Content

	first   *i2p.Keys             // the first site's, or nil
	objects func(io.Writer) error // writes the revision's stream of objects

	file    *os.File                     // nil unless Read has opened it
	locked  *io.SectionReader            // a file of version 4, until Open
	entries map[string]*io.SectionReader // of version 4, after Open
	legacy  legacyHeader                 // of versions 2 and 3
}

// New returns a File with only a state.
func New(state []byte) (*File, error) {
	f := &File{objects: func(io.Writer) error { return nil }}
	if err := f.setState(state); err != nil {
		return nil, err
	}
	return f, nil
}

func (f *File) setState(state []byte) (err error) {
	f.State = state
	f.Backup, err = raftstate.ReadBackup(bytes.NewReader(state))
	return err
}

// Read opens a backup of any version, and verifies it as far as that needs no secret. The caller must close it.
func Read(path string) (*File, error) {
	file, err := statedir.Use(path, os.Open)
	if err != nil {
		return nil, err
	}

	f, err := read(file)
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	f.file = file
	return f, nil
}

func read(file *os.File) (*File, error) {
	start, err := io.ReadAll(io.LimitReader(file, int64(len(agePrefix))))
	if err != nil {
		return nil, err
	}
	isEncrypted := string(start) == agePrefix
	if !isEncrypted && !isLegacy(start) {
		rest, err := io.ReadAll(io.LimitReader(file, maxEntrySize))
		if err != nil {
			return nil, err
		}
		return New(append(start, rest...))
	}

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("a backup with content is read twice: save it to a file first")
	}
	whole := io.NewSectionReader(file, 0, info.Size())
	if isEncrypted {
		return &File{locked: whole}, nil
	}
	return readLegacy(whole)
}

// Close releases the file that Read has opened.
func (f *File) Close() {
	if f.file != nil {
		f.file.Close()
	}
}

// IsLocked reports whether the whole file is encrypted, and Open has yet to decrypt it.
func (f *File) IsLocked() bool { return f.locked != nil }

// HasData reports whether the file's version includes the plugins' data.
func (f *File) HasData() bool { return f.IsLocked() || f.entries != nil }

// NeedsSecret reports whether a secret opens the backup, or its keys.
func (f *File) NeedsSecret() bool {
	return f.HasData() || len(f.legacy.Keys)+len(f.Backup.Origin.GetSealedKeys()) > 0
}

// Open decrypts the backup, and verifies all of it. It returns the first site's keys: those given, or else the backup's,
// or nil. Versions before 4 need only one of first and secret.
func (f *File) Open(first *i2p.Keys, secret *keystore.Secret) (*i2p.Keys, error) {
	if !f.HasData() {
		return f.openLegacy(first, secret)
	}

	if f.IsLocked() {
		if err := f.unlock(secret); err != nil {
			return nil, err
		}
	}
	if first != nil {
		return first, nil
	}
	return f.first, nil
}

func (f *File) unlock(secret *keystore.Secret) error {
	if secret == nil {
		return userfile.Mistake(errors.New("the backup is encrypted: give its passphrase with --passphrase-file, or its --identity-file"))
	}

	plain, err := secret.Decrypt(f.locked, f.locked.Size())
	switch {
	case errors.Is(err, keystore.ErrWrongSecret):
		return userfile.Mistake(fmt.Errorf("%w: give the one with which the backup was made", err))
	case errors.Is(err, keystore.ErrDamaged):
		return errDamaged
	case err != nil:
		return err
	}

	if err := f.readArchive(plain); err != nil {
		return err
	}
	f.locked = nil
	return nil
}
