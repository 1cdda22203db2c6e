// Package keyfile finds, checks and derives the keys that an operator's commands work on. Package i2p has the files' formats.
//
//	master, err := keyfile.ReadMaster("site.dat")
//	keys, err := keyfile.Transient(master, i2p.SigEd25519, time.Now().Add(90*24*time.Hour))
//
// This package is unsupported: any release may change, move or delete it.
package keyfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Read reads the Destination's keys, and refuses a file that other users may read.
func Read(path string) (*i2p.Keys, error) {
	return statedir.Use(path, func(path string) (*i2p.Keys, error) {
		keys, err := i2p.ReadKeyFile(path)
		if err != nil {
			return nil, err
		}
		return keys, i2p.CheckKeyFile(path)
	})
}

// ReadMaster reads a key file that holds a master key, which can sign transient keys.
func ReadMaster(path string) (*i2p.Keys, error) {
	keys, err := Read(path)
	if err == nil && keys.Offline != nil {
		err = fmt.Errorf("key file %s has a transient key, which cannot sign another: give the file with the master key", path)
	}
	return keys, err
}

// CheckCreatable returns an error if path exists or its directory is not writable. Callers use it
// before slow work, whose result would be lost if the file could not be created.
func CheckCreatable(path string) error {
	if userfile.Exists(path) {
		return fmt.Errorf("%s already exists: choose another name, or move that file first", path)
	}
	probe, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return fmt.Errorf("the directory is not writable: %w", err)
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// Transient generates transient keys and signs them with master.
func Transient(master *i2p.Keys, kind i2p.SigType, expires time.Time) (*i2p.Keys, error) {
	transient, err := i2p.GenerateKeysOf(kind)
	if err != nil {
		return nil, err
	}
	offline, err := i2p.SignOffline(master, transient.Destination.SigningKey(), expires)
	if err != nil {
		return nil, err
	}
	return &i2p.Keys{
		Destination: master.Destination,
		Encryption:  master.Encryption,
		Signing:     transient.Signing,
		Offline:     offline,
	}, nil
}

// Rotate generates the keys that replace the old ones in path.
func Rotate(path string, old *i2p.Keys, masterFile string, kind i2p.SigType, expires time.Time) (*i2p.Keys, error) {
	if old.Offline == nil {
		return nil, fmt.Errorf("%s has a master key, which defines the address and cannot be replaced; create a transient key with onelease key offline", path)
	}
	master, err := ReadMaster(masterFile)
	if err != nil {
		return nil, err
	}
	if !sameDestination(master, old) {
		return nil, fmt.Errorf("%s belongs to %s, and %s to %s: give the master key of the same Destination", path, old, masterFile, master)
	}
	return Transient(master, kind, expires)
}

// sameDestination reports whether a and b belong to the same Destination.
func sameDestination(a, b *i2p.Keys) bool {
	return bytes.Equal(a.Destination.Bytes(), b.Destination.Bytes())
}

// CheckUnprotected refuses a key file beside which its site has protections that a new cluster would lack.
func CheckUnprotected(file string, keys *i2p.Keys) error {
	former, err := statedir.Use(file, func(file string) (sitestate.Stored, error) {
		return sitestate.FindBeside(file, keys.Destination.Hash())
	})
	if err != nil || !former.Protected() {
		return err
	}
	return fmt.Errorf("--keys: the site in %s is private or has blocked visitors, and a new cluster would serve it to everybody: "+
		"convert that directory with \"onelease up --cluster\", or start without those protections from a copy: onelease key export FILE --drop private --output NEW", former.Dir)
}

// OfSite returns the keys of a site in the directory of a machine or a balancer. It calls secret if they are encrypted.
// The context limits a request to the process there, which need not run.
func OfSite(ctx context.Context, dir, site string, secret func() (*keystore.Secret, error)) (*i2p.Keys, error) {
	paths, _ := upprocess.AskPaths(ctx, backendprocess.ControlPath(dir)) // only keys outside the directory need the process
	if _, err := nodedir.Read(dir); errors.Is(err, fs.ErrNotExist) {
		return readSingle(dir, site, paths)
	}

	export := clustermember.Export{Dir: dir, Files: paths.Keys, Read: Read, Secret: secret}
	return export.Keys(site)
}

// readSingle returns the keys of a site without a cluster.
func readSingle(dir, site string, paths upprocess.Paths) (*i2p.Keys, error) {
	if path := paths.SiteKeys[site]; path != "" {
		return Read(path)
	}

	dirs := []string{clustermember.SiteDir(dir, site)}
	if site == upprocess.MainSite {
		dirs = append([]string{dir}, dirs...)
	}
	for _, siteDir := range dirs {
		if path := filepath.Join(siteDir, assembly.KeysFile); ledger.ValidName("site", site) == nil && userfile.Exists(path) {
			return Read(path)
		}
	}
	return nil, userfile.Mistake(fmt.Errorf("%s has no keys of a site %.80q: check the name; a site with the setting keys has them in that file", dir, site))
}
