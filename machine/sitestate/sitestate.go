// Package sitestate finds what a directory of "onelease up" has stored about a Destination, under whichever
// name, and carries its protections to where the Destination is served next.
//
//	stored, err := sitestate.Find(dir, keys.Destination.Hash())
//	err = stored.AddTo(ctx, leader, keys)
//
// DESIGN.md lists the paths that a site can take, and gives the reasons.
//
// This package is unsupported: any release may change, move or delete it.
package sitestate

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// The subdirectories of a process's directory that hold state.
const (
	SitesName = "sites"
	RaftName  = "raft"
)

// Stored is what one directory has about a Destination. The zero value means that it has nothing.
type Stored struct {
	// Dir is a site's directory, or that of a cluster's machine.
	Dir string
	// Destination's Blocks are those that have not expired.
	ledger.Destination

	shared bool // Dir also has the state of another Destination
}

// Protected reports whether the Destination is private, or has blocked visitors.
func (s Stored) Protected() bool { return s.Private() || len(s.Blocks) > 0 }

// Settings returns the Destination's privacy settings, which need its keys.
func (s Stored) Settings(keys *i2p.Keys) (privacy.Settings, error) {
	state := ledger.New()
	state.Destinations[keys.Destination.Hash()] = s.Destination
	return privacy.Read(keys, state)
}

// Find returns the newest state of a Destination in a process's directory. The process may be running,
// and may be a machine of a cluster.
func Find(dir string, hash i2p.Hash) (Stored, error) {
	state, err := ReadCluster(dir)
	if err != nil {
		return Stored{}, err
	}
	if d, known := state.Destinations[hash]; known {
		d.Blocks = admission.Blocks(d.Blocks).Current()
		return Stored{Dir: dir, Destination: d}, nil
	}
	return FindSingle(dir, hash)
}

// readAttempts allows for a running balancer that writes while its state is copied.
const readAttempts = 3

// ReadCluster returns the cluster's state in a balancer's directory, or an empty one if there has never been one.
func ReadCluster(dir string) (state *ledger.State, err error) {
	info, _ := nodedir.Read(dir) // the state can be read without it
	path := filepath.Join(dir, RaftName, ledger.RaftFile)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) && info.NeedsState() {
		return nil, pki.Damaged(fmt.Errorf("%s is missing: %w", path, ledger.ErrCorrupt), info.Name)
	}
	if !userfile.Exists(path) {
		return ledger.New(), nil
	}

	for range readAttempts {
		state, err = raftstate.ReadState(filepath.Dir(path))
		if err == nil {
			return state, nil
		}
	}
	if errors.Is(err, ledger.ErrCorrupt) {
		err = pki.Damaged(err, info.Name)
	}
	return nil, err
}

// FindSingle is like Find, but ignores a cluster's state. If it cannot read some sites, it returns the
// newest state among the others together with the error.
func FindSingle(dir string, hash i2p.Hash) (Stored, error) {
	all, err := findAll(dir, hash)
	if len(all) == 0 {
		return Stored{}, err
	}
	return slices.MaxFunc(all, func(a, b Stored) int { return cmp.Compare(a.LastPublished, b.LastPublished) }), err
}

// FindBeside is like Find for the directory that holds a key file, followed by Latest. keyFile may be "".
func FindBeside(keyFile string, hash i2p.Hash) (Stored, error) {
	if keyFile == "" {
		return Stored{}, nil
	}
	stored, err := Find(ProcessDir(filepath.Dir(keyFile)), hash)
	if err != nil {
		return stored, fmt.Errorf("%w; to start without the protections that are stored there, copy the key file elsewhere", err)
	}
	return stored.Latest(hash)
}

// ProcessDir returns the process's directory that a site's directory is in.
func ProcessDir(siteDir string) string {
	if parent := filepath.Dir(siteDir); filepath.Base(parent) == SitesName {
		return filepath.Dir(parent)
	}
	return siteDir
}

// siteDirs returns the directories in which a process may have sites.
func siteDirs(dir string) []string {
	dirs := []string{dir}
	entries, _ := os.ReadDir(filepath.Join(dir, SitesName)) // a process without a [[site]] has none
	for _, entry := range entries {
		dirs = append(dirs, filepath.Join(dir, SitesName, entry.Name()))
	}
	return dirs
}

// Inspect returns the first damage in the states, blocks and key files of a process's sites.
func Inspect(dir string) error {
	for _, siteDir := range siteDirs(dir) {
		if !hasSingleState(siteDir) {
			continue
		}
		_, stateErr := solo.Read(siteDir)
		_, blocksErr := assembly.ReadBlocks(siteDir)
		_, keysErr := i2p.ReadKeyFile(filepath.Join(siteDir, assembly.KeysFile))
		if errors.Is(keysErr, fs.ErrNotExist) { // the configuration may name another file
			keysErr = nil
		}
		if stateErr != nil {
			return stateErr
		}
		if blocksErr != nil {
			return blocksErr
		}
		if err := assembly.ExplainKeys(keysErr); err != nil {
			return err
		}
	}
	return nil
}

// hasSingleState reports whether a site's directory has a state, or has lost it. In a cluster the mark means nothing,
// since a conversion by an earlier release leaves it behind.
func hasSingleState(dir string) bool {
	if userfile.Exists(filepath.Join(dir, ledger.SoloFile)) {
		return true
	}
	return statemark.Has(dir) && !userfile.Exists(filepath.Join(ProcessDir(dir), nodedir.FileName))
}

func findAll(dir string, hash i2p.Hash) (all []Stored, err error) {
	for _, siteDir := range siteDirs(dir) {
		stored, readErr := readSite(siteDir, hash)
		if readErr != nil {
			err = errors.Join(err, fmt.Errorf("look for earlier state of %s: %w: repair %s, or move it away", hash.Base32(), readErr, siteDir))
		} else if stored.Dir != "" {
			all = append(all, stored)
		}
	}
	return all, err
}

// readSite reads the directory of a site without a cluster.
func readSite(dir string, hash i2p.Hash) (Stored, error) {
	if !hasSingleState(dir) {
		return Stored{}, nil
	}
	state, err := solo.Read(dir)
	if err != nil {
		return Stored{}, err
	}
	d, known := state.Destinations[hash]
	if !known {
		return Stored{shared: len(state.Destinations) > 0}, nil
	}

	blocks, err := assembly.ReadBlocks(dir)
	d.Blocks = blocks.Current()
	return Stored{Dir: dir, Destination: d, shared: len(state.Destinations) > 1}, err
}

// Discard deletes a Destination's states in a machine's directory, once the cluster's state has replaced
// them. It keeps the one in the directory except, and those that it cannot read.
func Discard(dir string, hash i2p.Hash, except string) (err error) {
	all, _ := findAll(dir, hash)
	for _, stored := range all {
		if !stored.shared && stored.Dir != except {
			err = errors.Join(err, Remove(stored.Dir))
		}
	}
	return err
}

// Remove deletes the state in a site's directory, if there is one.
func Remove(dir string) error {
	if err := statemark.Clear(dir); err != nil {
		return err
	}
	return atomicfile.RemoveIfExists(filepath.Join(dir, ledger.SoloFile))
}
