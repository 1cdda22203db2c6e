// Package revision stores and transfers what "onelease apply" deploys: a definition of sites, and the
// files that it names. It knows neither the definition's syntax nor the cluster; see package rollout.
//
// Everything is an object, named by its SHA-256. A revision is the digest of its manifest:
//
//	manifest --> programs and lists
//	         \-> the listing of each directory --> its files
//
// A Bundle collects objects from the operator's files, and a Store keeps them on a machine:
//
//	digest, err := bundle.Seal()
//	err = store.Fetch(ctx, digest, bundle.Send)
//	installed, err := store.Install(ctx, digest)
//
// This package is unsupported: any release may change, move or delete it.
package revision

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/plugin/catalog"
)

// The limits of one revision.
const (
	// MaxFiles counts files and directories.
	MaxFiles = 200_000
	// MaxBytes is their total size.
	MaxBytes = 4 << 30

	maxParts        = 4096
	maxManifestSize = 8 << 20
	maxListingSize  = 48 << 20
	maxProgramSize  = 256 << 20
	maxNameLength   = 1024
)

// ErrInvalid means that an object is malformed, or does not have its digest.
var ErrInvalid = errors.New("invalid revision")

// A Digest is the SHA-256 of an object.
type Digest [sha256.Size]byte

// IsZero reports whether d names no object.
func (d Digest) IsZero() bool { return d == Digest{} }

func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// MarshalText implements encoding.TextMarshaler.
func (d Digest) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Digest) UnmarshalText(text []byte) error {
	decoded, err := hex.AppendDecode(nil, text)
	if err != nil || len(decoded) != len(d) {
		return fmt.Errorf("%w: %.80q is not a SHA-256", ErrInvalid, text)
	}
	*d = Digest(decoded)
	return nil
}

// format is the version of manifests and listings.
const format = 1

// A Manifest describes a revision.
type Manifest struct {
	Format int `json:"format"`
	// Definition is the operator's file, as written.
	Definition string `json:"definition"`
	Parts      []Part `json:"parts"`
	// Sites names those of this revision and of the ones before it. A site that a revision has removed must
	// not return from a machine's own file.
	Sites []string `json:"sites"`
	// Alone means that the revision was made for a machine without a cluster.
	Alone bool `json:"alone,omitempty"`
	// DeniesNetwork means that a confined plugin has no network unless the definition allows it. Releases up to 0.12
	// neither set nor read it, so the plugins of their revisions keep the network.
	DeniesNetwork bool `json:"denies_network,omitempty"`
	// Origin may be zero in a stored revision.
	Origin Origin `json:"origin,omitzero"`
}

// An Origin says where and when a revision was made. It has no effect on what is served.
type Origin struct {
	At time.Time `json:"at"`
	// File is the definition. Base is the revision that it was printed from, or nil.
	File Place   `json:"file"`
	Base *uint64 `json:"base,omitempty"`
	// Places has the place from which each Part.Source was read.
	Places map[string]Place `json:"places,omitempty"`
}

// A Place is an absolute path on a machine. A machine without a cluster has no name, and a catalog no path.
type Place struct {
	Machine string `json:"machine,omitempty"`
	Path    string `json:"path,omitempty"`
}

// ServesAs reports whether two manifests differ at most in their Origin.
func (m *Manifest) ServesAs(other *Manifest) bool {
	sameSites := slices.Equal(m.Sites, other.Sites) && m.Alone == other.Alone
	sameDefinition := m.Definition == other.Definition && m.DeniesNetwork == other.DeniesNetwork
	return sameSites && sameDefinition && slices.Equal(m.Parts, other.Parts)
}

// A Kind says how a Part is installed.
type Kind string

// The kinds of a Part.
const (
	Directory Kind = "directory" // Digest is a listing
	File      Kind = "file"
	Program   Kind = "program"
	Plugin    Kind = "plugin"   // only in stored revisions: a catalog with the entry Source, and the settings Text
	Settings  Kind = "settings" // a file with Text
	Local     Kind = "local"    // nothing is shipped; Text is the path on each machine
)

// A Part is what one setting of the definition names.
type Part struct {
	// Key identifies the setting, and Source is its value.
	Key    string `json:"key"`
	Source string `json:"source"`

	Kind   Kind   `json:"kind"`
	Digest Digest `json:"digest,omitzero"`
	Size   int64  `json:"size,omitempty"` // of the object, in bytes
	Text   string `json:"text,omitempty"`

	// NoTLS and Limits are those of a Plugin. A Program has them in the definition.
	NoTLS  bool           `json:"no_tls,omitempty"`
	Limits catalog.Limits `json:"limits,omitzero"`
}

// id is the same for parts that install the same files, so that a new revision does not disturb their services.
func (p Part) id() Digest {
	p.Key = ""
	if p.Kind != Plugin {
		p.Source = ""
	}
	encoded, _ := json.Marshal(p) // cannot fail
	return sha256.Sum256(encoded)
}

func (p Part) hasObject() bool { return p.Kind != Settings && p.Kind != Local }

func (p Part) check() error {
	limit := int64(maxProgramSize)
	switch p.Kind {
	case Directory:
		limit = maxListingSize
	case File, Program, Plugin, Settings, Local:
	default:
		return fmt.Errorf("%w: unknown kind %.20q", ErrInvalid, p.Kind)
	}
	if p.Size < 0 || p.Size > limit {
		return fmt.Errorf("%w: %.200q needs %d bytes, want at most %d", ErrInvalid, p.Source, p.Size, limit)
	}
	return nil
}

// Part returns the part with a key.
func (m *Manifest) Part(key string) (Part, bool) {
	i := slices.IndexFunc(m.Parts, func(p Part) bool { return p.Key == key })
	if i < 0 {
		return Part{}, false
	}
	return m.Parts[i], true
}

func parseManifest(encoded []byte) (*Manifest, error) {
	if len(encoded) > maxManifestSize {
		return nil, fmt.Errorf("%w: the definition and its settings files exceed %d MiB", ErrInvalid, maxManifestSize>>20)
	}
	m := new(Manifest)
	if err := json.Unmarshal(encoded, m); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}

	switch {
	case m.Format != format:
		return nil, fmt.Errorf("%w: it has format %d, but this program reads format %d", ErrInvalid, m.Format, format)
	case len(m.Parts) > maxParts:
		return nil, fmt.Errorf("%w: the definition names %d paths, want at most %d", ErrInvalid, len(m.Parts), maxParts)
	}
	for _, p := range m.Parts {
		if err := p.check(); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// A Total counts files and their bytes.
type Total struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
}

// add counts a file, and returns an error beyond the limits of a revision.
func (t *Total) add(size int64) error {
	const hint = "name a larger directory in the definition's key local, and copy it to each machine yourself"
	switch {
	case t.Files >= MaxFiles:
		return fmt.Errorf("a revision holds at most %d files: %s", MaxFiles, hint)
	case size > MaxBytes-t.Bytes:
		return fmt.Errorf("a revision holds at most %d GiB: %s", MaxBytes>>30, hint)
	}
	t.Files++
	t.Bytes += size
	return nil
}
