package clustermember

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// The machine that has generated a site's keys has a plain copy in the site's directory, which must go when the
// operator confirms the deletion of the keys. A key file that the cluster has not served since it was put there may be
// the only one.

// copyMark, beside a key file, has the address of that file's keys once the cluster has them.
const copyMark = "destination.copy"

// A keyCopy is a key file in a site's directory.
type keyCopy struct {
	dir  string
	hash i2p.Hash
}

func (c keyCopy) markPath() string { return filepath.Join(c.dir, copyMark) }

func (c keyCopy) mark() error {
	if !userfile.Exists(filepath.Join(c.dir, assembly.KeysFile)) {
		return nil
	}
	return atomicfile.Replace(c.markPath(), []byte(c.hash.Base32()), 0o600)
}

func (c keyCopy) isMarked() bool {
	address, _ := os.ReadFile(c.markPath())
	return string(address) == c.hash.Base32()
}

// keyCopies returns the plain keys of all sites but the first.
func (m *Machine) keyCopies() []keyCopy {
	return slices.DeleteFunc(m.plainKeys(), func(c keyCopy) bool { return c.hash == m.first.Destination.Hash() })
}

// plainKeys returns the key files in the directories of all sites.
func (m *Machine) plainKeys() (all []keyCopy) {
	dirs := []string{m.cfg.Dir}
	entries, _ := os.ReadDir(SiteDir(m.cfg.Dir, "")) // there may be none
	for _, entry := range entries {
		dirs = append(dirs, SiteDir(m.cfg.Dir, entry.Name()))
	}

	for _, dir := range dirs {
		keys, err := i2p.ReadKeyFile(filepath.Join(dir, assembly.KeysFile))
		if err == nil {
			all = append(all, keyCopy{dir, keys.Destination.Hash()})
		}
	}
	return all
}

// warnOfPlainKeys names the key files that defeat the machine's passphrase. It omits a file whose keys the cluster
// has not stored, since that may be the only one.
func (m *Machine) warnOfPlainKeys() {
	if m.cfg.Secret == nil {
		return
	}
	var files []string
	for _, path := range slices.Compact(m.firstKeysPlaces()) {
		if m.hasFirstKeys(path) {
			files = append(files, path)
		}
	}
	for _, c := range m.keyCopies() {
		if c.isMarked() {
			files = append(files, filepath.Join(c.dir, assembly.KeysFile))
		}
	}

	for _, path := range files {
		m.log.Warn("key file is not encrypted, although the machine has a passphrase", "file", path, "hint", "move it off this machine")
	}
}

// tendKeyCopies marks the copies of the cluster's keys, and deletes those whose Destination has been removed with an
// erasure. Only the leader can confirm a removal.
func (m *Machine) tendKeyCopies(ctx context.Context) (err error) {
	m.copiesMu.Lock()
	defer m.copiesMu.Unlock()
	var suspects []keyCopy
	for _, c := range m.keyCopies() {
		state := m.state()
		d := state.Destinations[c.hash]
		switch isMarked := c.isMarked(); {
		case d.Name != "" && !isMarked:
			err = errors.Join(err, c.mark())
		case d.Name == "" && isMarked && sealedkeys.IsErased(state, c.hash):
			suspects = append(suspects, c)
		}
	}
	if len(suspects) == 0 {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return errors.Join(err, m.command(ctx, func(leader *controlplane.Conn) error {
		served, err := leader.Destinations(ctx)
		if err != nil {
			return err
		}
		for _, c := range suspects {
			if !slices.ContainsFunc(served, func(d *clusterpb.Destination) bool { return d.GetAddress() == c.hash.Base32() }) {
				err = errors.Join(err, m.deleteCopy(c))
			}
		}
		return err
	}))
}

func (m *Machine) deleteCopy(c keyCopy) error {
	path := filepath.Join(c.dir, assembly.KeysFile)
	if err := atomicfile.Remove(path); err != nil {
		return err
	}
	m.log.Info("keys of a removed Destination deleted", "file", path)
	return atomicfile.Remove(c.markPath())
}

// LacksFirstKeys reports whether a start would not find the first Destination's keys, if the configuration
// named only these key files.
func (m *Machine) LacksFirstKeys(files []string) bool {
	return m.cfg.Secret == nil && !slices.ContainsFunc(append(m.firstKeysPlaces(), files...), m.hasFirstKeys)
}

// firstKeysPlaces returns the files in the machine's directory in which a start looks for the first Destination's keys.
func (m *Machine) firstKeysPlaces() []string {
	return []string{m.firstKeysFile(), filepath.Join(SiteDir(m.cfg.Dir, MainSite), assembly.KeysFile)}
}

func (m *Machine) hasFirstKeys(path string) bool {
	keys, err := i2p.ReadKeyFile(path)
	return err == nil && keys.Destination.Hash() == m.first.Destination.Hash()
}

func (m *Machine) firstKeysFile() string { return FirstKeysFile(m.cfg.Dir, m.info.FirstSite) }

// KeepFirstKeys stores the first Destination's keys where a joining machine does, if LacksFirstKeys. It does not do so
// earlier, since an operator may keep their file on another disk on purpose.
func (m *Machine) KeepFirstKeys(files []string) error {
	if !m.LacksFirstKeys(files) {
		return nil
	}
	path := m.firstKeysFile()
	if userfile.Exists(path) {
		return userfile.Mistake(errors.New(path + " does not have the first site's keys, which belong there: move it away"))
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	m.log.Warn("storing the first site's keys, which encrypt all others", "file", path)
	return i2p.WriteKeyFile(path, m.first, i2p.KeyBinary)
}
