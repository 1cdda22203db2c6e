package revision

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/onelease/onelease/internal/userfile"
)

// A Store's directory, which only its owner can enter, contains:
//
//	objects/DIGEST   each object
//	parts/ID/        each installed Part; a directory's files are hard links to objects
//	temp/            what is incomplete
const (
	objectsName = "objects"
	partsName   = "parts"
	tempName    = "temp"

	// objectMode is readable by all, because the service site takes a short private file for a password.
	objectMode = 0o444
)

// A Store holds the revisions of one machine. It is safe for concurrent use.
type Store struct {
	dir string
	// mu keeps Prune from removing what has arrived since it listed what to keep.
	mu sync.Mutex
}

// NewStore returns the Store in dir, which is created by the first write.
func NewStore(dir string) *Store { return &Store{dir: dir} }

// RemoveIncomplete removes what a crash has left behind. No other method may be running.
func (s *Store) RemoveIncomplete() error { return os.RemoveAll(filepath.Join(s.dir, tempName)) }

func (s *Store) objectPath(d Digest) string { return filepath.Join(s.dir, objectsName, d.String()) }

func (s *Store) has(d Digest) bool { return userfile.Exists(s.objectPath(d)) }

func (s *Store) tempDir() (string, error) {
	for _, name := range []string{objectsName, partsName, tempName} {
		if err := os.MkdirAll(filepath.Join(s.dir, name), 0o700); err != nil {
			return "", err
		}
	}
	return os.MkdirTemp(filepath.Join(s.dir, tempName), "")
}

// Manifest reads the manifest of a revision.
func (s *Store) Manifest(revision Digest) (*Manifest, error) {
	f, err := os.Open(s.objectPath(revision))
	if err != nil {
		return nil, err
	}
	defer f.Close()

	encoded, err := io.ReadAll(io.LimitReader(f, maxManifestSize))
	if err != nil {
		return nil, err
	}
	if sha256.Sum256(encoded) != revision {
		return nil, fmt.Errorf("%w: %s is damaged", ErrInvalid, f.Name())
	}
	return parseManifest(encoded)
}

func (s *Store) readListing(d Digest, visit func(entry) error) error {
	f, err := os.Open(s.objectPath(d))
	if err != nil {
		return err
	}
	defer f.Close()
	return readListing(f, visit)
}

// sizes returns the objects of a revision with their sizes, as far as its manifest and listings are stored.
// After an error the result is partial.
func (s *Store) sizes(revision Digest) (map[Digest]int64, error) {
	sizes := map[Digest]int64{revision: 0}
	m, err := s.Manifest(revision)
	if errors.Is(err, fs.ErrNotExist) {
		return sizes, nil
	}
	if err != nil {
		return sizes, err
	}

	var total Total
	add := func(e entry) error {
		if !e.isDir() {
			sizes[e.digest] = e.size
		}
		return total.add(e.size)
	}
	for _, p := range m.Parts {
		switch {
		case p.Kind == Directory:
			sizes[p.Digest] = p.Size
			err = s.readListing(p.Digest, add)
		case p.hasObject():
			err = add(entry{digest: p.Digest, size: p.Size})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return sizes, err
		}
	}
	return sizes, nil
}

// Objects returns the digests of a stored revision's objects.
func (s *Store) Objects(revision Digest) ([]Digest, error) {
	sizes, err := s.sizes(revision)
	return slices.Collect(maps.Keys(sizes)), err
}

// Missing returns the objects that a revision is known to lack. Those may name further ones, so the
// revision is complete only once the result is empty. Missing fails if they would not fit on the disk.
func (s *Store) Missing(revision Digest) (missing []Digest, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sizes, err := s.sizes(revision)
	if err != nil {
		return nil, err
	}

	var needed int64
	for d, size := range sizes {
		if !s.has(d) {
			missing = append(missing, d)
			needed += size + blockSize
		}
	}
	if len(missing) == 0 {
		return nil, nil
	}
	return missing, s.checkSpace(needed)
}

// Levels is how often Missing can return objects that all arrive: for the manifest, the listings and the files.
const Levels = 3

// Fetch completes a revision from a source.
func (s *Store) Fetch(ctx context.Context, revision Digest, source Source) error {
	for level := 0; ctx.Err() == nil; level++ {
		missing, err := s.Missing(revision)
		if err != nil || len(missing) == 0 {
			return err
		}
		if level == Levels {
			return fmt.Errorf("%d files of the revision were not sent", len(missing))
		}

		stream := source.Open(missing)
		if err := errors.Join(s.Receive(stream), stream.Close()); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// Prune removes everything that the revisions from keep do not need. They may be incomplete. Prune calls
// keep with the Store locked, so a revision that is added to its result before a call of Missing is safe.
func (s *Store) Prune(keep func() []Digest) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	objects, parts := map[Digest]bool{}, map[Digest]bool{}
	for _, revision := range keep() {
		sizes, err := s.sizes(revision)
		if errors.As(err, new(*fs.PathError)) { // an invalid revision needs nothing, but this one may be valid
			return err
		}
		for d := range sizes {
			objects[d] = true
		}

		m, err := s.Manifest(revision)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrInvalid) {
			continue
		}
		if err != nil {
			return err
		}
		for _, p := range m.Parts {
			parts[p.id()] = true
		}
	}
	return errors.Join(s.sweep(partsName, parts, s.removePart), s.sweep(objectsName, objects, os.Remove))
}

func (s *Store) sweep(subdir string, keep map[Digest]bool, remove func(path string) error) error {
	dir, err := os.Open(filepath.Join(s.dir, subdir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()

	names, err := dir.Readdirnames(0)
	isKept := func(name string) bool {
		var d Digest
		return d.UnmarshalText([]byte(name)) != nil || keep[d]
	}
	for _, name := range slices.DeleteFunc(names, isKept) {
		if err := remove(filepath.Join(dir.Name(), name)); err != nil {
			return err
		}
	}
	return err
}

// removePart moves a part away first, so that a crash cannot leave half of it in place.
func (s *Store) removePart(path string) error {
	moved := filepath.Join(s.dir, tempName, filepath.Base(path))
	if err := os.MkdirAll(filepath.Dir(moved), 0o700); err != nil {
		return err
	}
	if err := os.Rename(path, moved); err != nil {
		return err
	}
	return os.RemoveAll(moved)
}
