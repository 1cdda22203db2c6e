package catalog

import (
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"time"
)

// Errors returned by a Catalog. The message of the wrapping error names the file and the fix.
var (
	// ErrNotFound means that there is no plugin of that name.
	ErrNotFound = errors.New("no such plugin")
	// ErrUnsafe means that another user could change what would be run.
	ErrUnsafe = errors.New("not safe to run plugins from")
	// ErrChecksum means that a program is not the one that was stored.
	ErrChecksum = errors.New("checksum does not match")
	// ErrInvalid means that an Entry or the catalog's file is invalid.
	ErrInvalid = errors.New("catalog")
)

// An Entry is one plugin of a catalog.
type Entry struct {
	// Name identifies the plugin: up to 64 characters from a-z, 0-9, dot, dash and
	// underscore, beginning with a letter or digit.
	Name string `toml:"name"`
	// File is the program's name in the directory. Add sets it.
	File string `toml:"file"`
	// SHA256 is the program's checksum in hexadecimal. Add sets it, or verifies it if it is already
	// set.
	SHA256 string `toml:"sha256"`
	// Version is the version that the plugin has reported, or empty. It has no effect.
	Version string `toml:"version,omitempty"`
	// Added is when the plugin was stored. Add sets it.
	Added time.Time `toml:"added"`
	// NoTLS disables mutual TLS between the plugin and its host. Their socket is in a private
	// directory either way.
	NoTLS bool `toml:"no_tls,omitempty"`
	// Settings is the path of the plugin's TOML settings, absolute or relative to the directory. It
	// is empty if there are none.
	Settings string `toml:"settings,omitempty"`
	// Limits are the plugin's resource limits.
	Limits Limits `toml:"limits,omitempty"`
}

// Limits are the resource limits of one plugin process. Zero means unlimited, except for Streams.
// They are set with setrlimit, after the process is created and before its service runs. Each child
// process inherits them separately.
type Limits struct {
	// MemoryMiB limits allocations (RLIMIT_DATA), in MiB; 128 is tight for a Go program. GOMEMLIMIT
	// is set so that Go collects garbage first. Mapped files do not count.
	MemoryMiB int `toml:"memory_mib,omitempty"`
	// OpenFiles limits open files and connections (RLIMIT_NOFILE). Each stream counts as one.
	OpenFiles int `toml:"open_files,omitempty"`
	// Processes limits processes and threads (RLIMIT_NPROC). The kernel counts all of the user's
	// processes, so this is useful only if Onelease has a dedicated user. It does not apply to
	// root.
	Processes int `toml:"processes,omitempty"`
	// Streams limits concurrent connections between the plugin and its host: streams and datagram
	// ports. 0 means 4,096.
	Streams int `toml:"streams,omitempty"`
}

// MinLimits returns the lowest value of each limit.
func MinLimits() Limits { return Limits{MemoryMiB: 16, OpenFiles: 16, Processes: 8, Streams: 1} }

// Check validates l. Errors match ErrInvalid.
func (l Limits) Check() error {
	lowest := MinLimits()
	for _, f := range []struct {
		name       string
		value, min int
	}{
		{"memory_mib", l.MemoryMiB, lowest.MemoryMiB},
		{"open_files", l.OpenFiles, lowest.OpenFiles},
		{"processes", l.Processes, lowest.Processes},
		{"streams", l.Streams, lowest.Streams},
	} {
		if f.value != 0 && f.value < f.min {
			return fmt.Errorf("%w: limit %s is %d: want at least %d, or 0 for none", ErrInvalid, f.name, f.value, f.min)
		}
	}
	return nil
}

var (
	namePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,63}$`)
	// filePattern also identifies the programs that sweep may delete.
	filePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,63}-[0-9a-f]{16}\.plugin$`)
)

// CheckName validates a plugin's name. Errors match ErrInvalid.
func CheckName(name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%w: plugin name %.80q: want up to 64 characters from a-z, 0-9, dot, dash and underscore, starting with a letter or digit", ErrInvalid, name)
	}
	return nil
}

// check validates an entry.
func (e Entry) check() error {
	if err := CheckName(e.Name); err != nil {
		return err
	}
	if !filePattern.MatchString(e.File) {
		return fmt.Errorf("%w: plugin %s: file %.80q is not a stored program", ErrInvalid, e.Name, e.File)
	}
	if sum, err := hex.DecodeString(e.SHA256); err != nil || len(sum) != 32 {
		return fmt.Errorf("%w: plugin %s: sha256 %.80q, want 64 hexadecimal digits", ErrInvalid, e.Name, e.SHA256)
	}
	if e.Settings != "" && !filepath.IsAbs(e.Settings) && !filepath.IsLocal(e.Settings) {
		return fmt.Errorf("%w: plugin %s: settings path %q leads out of the catalog: use an absolute path", ErrInvalid, e.Name, e.Settings)
	}
	if err := e.Limits.Check(); err != nil {
		return fmt.Errorf("plugin %s: %w", e.Name, err)
	}
	return nil
}
