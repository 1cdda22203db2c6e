package plugin

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/atomicfile"
)

// An archive keeps the last two confirmed versions of a plugin, with their settings. It is a catalog. The zero
// value keeps nothing.
type archive struct {
	dir    string
	source *Config // says how its versions run
}

const (
	// These are the entries of an archive.
	confirmedEntry = "confirmed"
	earlierEntry   = "earlier"
	// withdrawnFile has the checksum of the configured program that Rollback has replaced.
	withdrawnFile = "withdrawn"
)

func (c *Config) archive() archive {
	if c.Dir == "" {
		return archive{}
	}
	return archive{plugindata.Open(c.Dir).Versions(), c}
}

// open returns an entry, or nil if it is missing or unreadable. The caller must release it.
func (a archive) open(entry string) *spec {
	if a.dir == "" {
		return nil
	}
	c, err := catalog.Open(a.dir)
	if err != nil {
		return nil
	}
	config := *a.source
	config.Catalog = c
	config.Entry = entry
	config.Edit = nil
	stored, _ := config.resolve()
	return stored
}

// sums returns the checksums of the stored versions.
func (a archive) sums() (sums []string, err error) {
	c, err := catalog.Open(a.dir)
	if err != nil {
		return nil, err
	}

	for _, name := range []string{confirmedEntry, earlierEntry} {
		entry, err := c.Info(name)
		if err != nil && !errors.Is(err, catalog.ErrNotFound) {
			return nil, err
		}
		sums = append(sums, entry.SHA256)
	}
	return sums, nil
}

// before returns the newest stored program that does not have the given checksum, or nil. The caller must
// release it.
func (a archive) before(sum string) *spec {
	return a.find(func(other string) bool { return other != sum })
}

// find is like before, for the checksums that match.
func (a archive) find(matches func(sum string) bool) *spec {
	for _, entry := range []string{confirmedEntry, earlierEntry} {
		stored := a.open(entry)
		if stored != nil && matches(stored.sum) {
			return stored
		}
		stored.release()
	}
	return nil
}

// confirm stores next as the confirmed version.
func (a archive) confirm(next *spec) error {
	last := a.open(confirmedEntry)
	defer last.release()
	switch {
	case a.dir == "":
		return nil
	case last == nil:
	case last.sameProgram(next) && last.settings == next.settings:
		return nil
	case last.sum != next.sum && last.sum != a.withdrawn():
		if err := a.put(earlierEntry, last); err != nil {
			return errors.Join(err, a.put(confirmedEntry, next))
		}
	}
	return a.put(confirmedEntry, next)
}

func (a archive) put(entry string, s *spec) error {
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return err
	}
	c, err := catalog.Open(a.dir)
	if err != nil {
		return err
	}

	// Each program has its own file of settings, so that a crash cannot pair it with another's.
	old, _ := c.Info(entry)
	e := catalog.Entry{
		Name:     entry,
		SHA256:   s.sum,
		NoTLS:    s.noTLS,
		Limits:   s.limits,
		Settings: entry + "-" + s.sum[:16] + ".toml",
	}
	if err := atomicfile.Replace(filepath.Join(a.dir, e.Settings), []byte(s.settings), 0o600); err != nil {
		return err
	}
	if _, err := c.Add(e, s.path); err != nil {
		return err
	}
	if old.Settings == "" || old.Settings == e.Settings {
		return nil
	}
	return os.Remove(filepath.Join(a.dir, old.Settings))
}

// withdrawn returns the content of withdrawnFile, or "".
func (a archive) withdrawn() string {
	if a.dir == "" {
		return ""
	}
	sum, _ := os.ReadFile(filepath.Join(a.dir, withdrawnFile))
	return string(sum)
}

// setWithdrawn replaces withdrawnFile, or removes it if sum is empty.
func (a archive) setWithdrawn(sum string) error {
	path := filepath.Join(a.dir, withdrawnFile)
	switch {
	case sum == a.withdrawn():
		return nil
	case sum != "":
		return atomicfile.Replace(path, []byte(sum), 0o600)
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// archive returns the archive, whose versions run under the same conditions as the current one.
func (s *Supervisor) archive() archive {
	a := s.cfg.archive()
	a.source = s.source.Load()
	return a
}
