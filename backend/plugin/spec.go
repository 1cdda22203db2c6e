package plugin

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// maxSettings bounds the settings, in bytes.
const maxSettings = 1 << 20

// A spec is a resolved Config: the program and how to run it. Restarts reuse it until a Reload.
type spec struct {
	path, sum, settings string
	noTLS               bool
	limits              Limits

	users atomic.Int32  // reference count, held by instances and reloads
	held  *catalog.Held // nil if it is not from a catalog
}

// resolve reads the current program and settings, and returns them as a spec. The caller must
// release the spec.
func (c Config) resolve() (*spec, error) {
	s, err := c.find()
	if err != nil {
		return nil, fmt.Errorf("plugin %s: %w", c.Name, err)
	}
	s.users.Store(1)
	if c.Edit == nil {
		return s, nil
	}
	if s.settings, err = c.Edit(s.settings); err != nil {
		s.release()
		return nil, fmt.Errorf("plugin %s: %w", c.Name, err)
	}
	return s, nil
}

func (c Config) find() (*spec, error) {
	if c.Catalog != nil {
		return c.fromCatalog()
	}
	path, err := filepath.Abs(c.Path)
	if err != nil {
		return nil, err
	}
	if err := catalog.CheckProgram(path); err != nil {
		return nil, err
	}
	sum, err := catalog.Sum(path)
	if err != nil {
		return nil, err
	}
	if c.SHA256 != "" && !strings.EqualFold(c.SHA256, sum) {
		return nil, fmt.Errorf("%s has SHA-256 %s, want %s: %w", path, sum, c.SHA256, ErrChecksum)
	}
	settings, err := c.settings()
	return &spec{path: path, sum: sum, settings: settings, noTLS: c.NoTLS, limits: c.Limits}, err
}

func (c Config) fromCatalog() (*spec, error) {
	held, err := c.Catalog.Acquire(cmp.Or(c.Entry, c.Name))
	if err != nil {
		return nil, err
	}
	settings, err := held.Settings()
	if err != nil {
		held.Release()
		return nil, err
	}
	return &spec{
		path: held.Path(), sum: strings.ToLower(held.SHA256), settings: settings,
		noTLS: held.NoTLS, limits: held.Limits, held: held,
	}, nil
}

func (c Config) settings() (string, error) {
	if c.SettingsFile == "" {
		return c.Settings, nil
	}
	b, err := userfile.Read(c.SettingsFile, maxSettings, "settings file")
	if err != nil {
		return "", fmt.Errorf("settings: %w", err)
	}
	text, err := userfile.TextOf(b)
	if err != nil {
		return "", fmt.Errorf("settings %s: %w", c.SettingsFile, err)
	}
	return string(text), nil
}

// use and release count the references to the program.
func (s *spec) use() *spec { s.users.Add(1); return s }

func (s *spec) release() {
	if s != nil && s.users.Add(-1) == 0 && s.held != nil {
		s.held.Release()
	}
}
