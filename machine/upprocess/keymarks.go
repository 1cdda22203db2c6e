package upprocess

import (
	"errors"
	"fmt"
	"os"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/namedpath"
	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/machine/sitestate"
)

// This file foresees the refusal of a private site whose key file cannot be marked. It writes nothing in the directory.

// CheckKeyMarks returns an error if a site of c, or of the revision in force, has a key file that needs the mark and cannot get it.
func (c Config) CheckKeyMarks() error {
	inForce, _ := c.InForce() // Check reports the error
	return errors.Join(inForce.unmarkableKeys()...)
}

// unmarkableKeys returns the refusal of each site that is private only according to its state, and whose key file
// the process cannot change.
func (c *Config) unmarkableKeys() (refusals []error) {
	for _, s := range c.sites() {
		if s.Keys == "" || s.Private != "" || c.Dir == "" {
			continue
		}
		keys, err := readRegularKeyFile(s.Keys)
		if err != nil || c.canMark(s.Keys, keys) { // the start reports the error
			continue
		}

		stored, _ := sitestate.Find(c.Dir, keys.Destination.Hash()) // likewise
		if err := privacy.CheckRecorded(keys, blind.Auth(stored.Privacy.Auth), ""); err != nil {
			refusals = append(refusals, fmt.Errorf("site %s: cannot write %s: %w", s.Called(), s.Keys, err))
		}
	}
	return refusals
}

// readRegularKeyFile leaves a pipe's content to the start.
func readRegularKeyFile(path string) (*i2p.Keys, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, i2p.ErrUnsupported
	}
	return i2p.ReadKeyFile(path)
}

// canMark reports whether i2p.MarkKeyFile would succeed in the process, whose user owns the directory.
func (c *Config) canMark(path string, keys *i2p.Keys) bool {
	resolved, err := namedpath.Resolve(path)
	if err != nil || !namedpath.IsWritable(resolved) || !i2p.HasPlainKeys(path, keys) {
		return false
	}

	isPackaged := namedpath.IsBelow(c.Dir, statedir.Packaged)
	if isPackaged && !namedpath.IsBelow(resolved, statedir.Packaged) { // the unit sees all else read-only
		packaged, _ := namedpath.Resolve(statedir.Packaged) // it may be a link to a volume
		if !namedpath.IsBelow(resolved, packaged) {
			return false
		}
	}
	if confine.IsOwn(c.Dir) {
		return true
	}

	// The caller is root, who can write more than that user.
	info, err := os.Stat(path)
	return err == nil && info.Mode()&0o200 != 0 && !confine.IsOwn(path)
}
