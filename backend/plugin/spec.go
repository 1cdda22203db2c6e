package plugin

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/internal/userfile"
)

// maxSettings bounds the settings, in bytes.
const maxSettings = 1 << 20

// A spec is a resolved Config: the program and how to run it. Restarts reuse it until a Reload.
type spec struct {
	path, sum, settings string
	noTLS               bool
	limits              Limits
	startLimit          time.Duration // 0 for that of the Supervisor
	unmanagedData       bool
	hidden              func() []string // these are as in Config
	allowNetwork        bool
	unconfined          bool
	env                 []string

	// command is set if path is its manifest, which exists once it has been installed.
	command *command.Version

	users atomic.Int32  // reference count, held by instances and reloads
	held  *catalog.Held // nil if it is not from a catalog
	// file is the program if it is not from a catalog. It stays readable after another program has
	// been moved to its path. copyDir holds the copy that preserve has made, if any.
	file    *os.File
	copyDir *tempdir.Dir
}

// resolve reads the current program and settings, and returns them as a spec. The caller must
// release the spec.
func (c Config) resolve() (*spec, error) {
	s, err := c.find()
	if err != nil {
		return nil, fmt.Errorf("plugin %s: %w", c.Name, err)
	}
	s.users.Store(1)
	s.startLimit = c.StartLimit
	s.unmanagedData = c.UnmanagedData
	s.hidden = c.Hidden
	s.allowNetwork = c.AllowNetwork
	s.unconfined = c.Unconfined
	s.env = c.Env
	if c.Edit != nil {
		s.settings, err = c.Edit(s.settings)
	}
	if err == nil {
		err = checkSendable(s.settings)
	}
	if err != nil {
		s.release()
		return nil, fmt.Errorf("plugin %s: %w", c.Name, err)
	}
	return s, nil
}

// checkSendable refuses settings that would close a plugin's control stream.
func checkSendable(settings string) error {
	const limit = maxToPlugin - 8<<10 // leaves room for the rest of Start
	switch {
	case len(settings) > limit:
		return fmt.Errorf("%w: they have %d bytes, want at most %d", ErrSettings, len(settings), limit)
	case !utf8.ValidString(settings):
		return fmt.Errorf("%w: they are not UTF-8", ErrSettings)
	}
	return nil
}

func (c Config) find() (*spec, error) {
	switch {
	case c.Catalog != nil:
		return c.fromCatalog()
	case c.Command != nil:
		return c.fromCommand()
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
	if err != nil {
		return nil, err
	}
	file, err := os.Open(path)
	return &spec{path: path, sum: sum, settings: settings, noTLS: c.NoTLS, limits: c.Limits, file: file}, err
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
	version, err := command.ReadVersion(held.Path())
	if err != nil {
		held.Release()
		return nil, err
	}

	return &spec{
		command:  version,
		path:     held.Path(),
		sum:      strings.ToLower(held.SHA256),
		settings: settings,
		noTLS:    held.NoTLS,
		limits:   held.Limits,
		held:     held,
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

func (s *spec) processLimits() family.Limits {
	return family.Limits{MemoryMiB: s.limits.MemoryMiB, OpenFiles: s.limits.OpenFiles, Processes: s.limits.Processes}
}

// use and release count the references to the program.
func (s *spec) use() *spec { s.users.Add(1); return s }

func (s *spec) release() {
	switch {
	case s == nil || s.users.Add(-1) > 0:
	case s.held != nil:
		s.held.Release()
	default:
		s.file.Close()
		s.copyDir.Remove()
	}
}

// preserve makes the spec use a private copy of its program if another has been moved to its path. A
// catalog keeps its programs itself.
func (s *spec) preserve(tempDir string) error {
	switch {
	case s == nil || s.file == nil:
		return nil
	case s.copyDir != nil:
		return s.renewCopy(tempDir)
	case s.check() == nil:
		return nil
	}
	return s.copyProgram(tempDir)
}

// renewCopy replaces the copy that preserve has made, if that has vanished.
func (s *spec) renewCopy(tempDir string) error {
	if s.copyDir == nil || !tempdir.IsGone(s.path) {
		return nil
	}
	return s.copyProgram(tempDir)
}

func (s *spec) copyProgram(tempDir string) error {
	dir, err := tempdir.Make(tempDir, "onelease-")
	if err != nil {
		return err
	}
	path := filepath.Join(dir.Path(), filepath.Base(s.path))
	if err := s.writeProgram(path); err != nil {
		dir.Remove()
		return err
	}

	s.copyDir.Remove()
	s.path = path
	s.copyDir = dir
	return nil
}

// writeProgram copies the open program to a new file, and checks that the copy has its checksum.
func (s *spec) writeProgram(path string) error {
	copied, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o500)
	if err != nil {
		return err
	}

	h := sha256.New()
	_, err = io.Copy(io.MultiWriter(h, copied), io.NewSectionReader(s.file, 0, math.MaxInt64))
	if err := errors.Join(err, copied.Close()); err != nil {
		return err
	}

	if hex.EncodeToString(h.Sum(nil)) != s.sum {
		return fmt.Errorf("%s was overwritten: move a new program into place instead: %w", s.path, ErrChecksum)
	}
	return nil
}
