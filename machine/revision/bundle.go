package revision

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/plugins/site/secretfile"
)

// A Bundle is a revision whose files are still where the operator keeps them.
type Bundle struct {
	Manifest
	// Notes say what is not shipped, and why.
	Notes []string
	// Hidden, if set, reports whether the serving process could not read a file. Its copy would be public.
	Hidden func(fs.FileInfo) bool

	total  Total
	paths  map[Digest]string
	inline map[Digest][]byte // the manifest and the listings
	buffer []byte
}

// NewBundle returns a Bundle without parts.
func NewBundle(definition string) *Bundle {
	return &Bundle{
		Manifest: Manifest{Format: format, Definition: definition},
		paths:    map[Digest]string{},
		inline:   map[Digest][]byte{},
		buffer:   make([]byte, bufferSize),
	}
}

// Notef adds a note.
func (b *Bundle) Notef(format string, args ...any) {
	b.Notes = append(b.Notes, fmt.Sprintf(format, args...))
}

// AddFile makes the file at path the object of p.
func (b *Bundle) AddFile(p *Part, path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}
	p.Size = info.Size()
	if err := errors.Join(p.check(), b.total.add(p.Size)); err != nil {
		return err
	}

	p.Digest, p.Size, err = hashFile(func() (*os.File, error) { return os.Open(path) }, b.buffer)
	b.paths[p.Digest] = path
	return err
}

// maxNamed is how many files a note or a plan names.
const maxNamed = 5

// AddDirectory makes the listing of what s serves the object of p.
func (b *Bundle) AddDirectory(ctx context.Context, p *Part, s *site.Service) error {
	isHidden := b.hiddenIn(s.Root)
	visited := map[string]bool{".": true} // true for a directory
	hasFiles, err := b.addListing(ctx, p, s.Root, s.Walk, func(name string, info fs.FileInfo) bool {
		visited[name] = info.IsDir()
		return isHidden(name, info)
	})
	if err != nil {
		return err
	}

	if !hasFiles && !s.List {
		return fmt.Errorf("%s is empty, or has only files that are never served", s.Root)
	}
	b.noteOmitted(s.Root, visited)
	return nil
}

// AddCommandFiles makes the listing of a command's files the object of p. Visitors do not get those, so it includes
// private files, and names that begin with a dot.
func (b *Bundle) AddCommandFiles(ctx context.Context, p *Part, dir string) error {
	source := command.Source{Files: dir, SecretKind: secretfile.OwnKind}
	_, err := b.addListing(ctx, p, dir, source.Walk, func(string, fs.FileInfo) bool { return false })
	return err
}

// A walker is like site.Service.Walk.
type walker = func(visit func(name string, info fs.FileInfo, open func() (*os.File, error)) error) error

// addListing makes the listing of a walk through root the object of p, without secrets and hidden entries.
func (b *Bundle) addListing(ctx context.Context, p *Part, root string, walk walker, isHidden func(string, fs.FileInfo) bool) (hasFiles bool, err error) {
	if err := b.count(ctx, walk); err != nil {
		return false, err
	}

	var listing []byte
	var secrets []string
	err = walk(func(name string, info fs.FileInfo, open func() (*os.File, error)) (err error) {
		if isHidden(name, info) {
			secrets = append(secrets, name)
			return nil
		}
		e := entry{name: name}
		if !info.IsDir() {
			e.digest, e.size, err = hashFile(open, b.buffer)
			if errors.Is(err, fs.ErrNotExist) {
				secrets = append(secrets, name)
				return nil
			}
			b.paths[e.digest] = filepath.Join(root, name)
			hasFiles = true
		}
		listing = e.appendTo(listing)
		return errors.Join(err, ctx.Err())
	})
	if err != nil {
		return false, err
	}

	if len(secrets) > 0 {
		b.Notef("%s has secret or private files, which are not shipped: %s", root, nameSome(secrets))
	}
	p.Digest = b.addInline(listing)
	p.Size = int64(len(listing))
	return hasFiles, nil
}

// noteOmitted names the entries of the visited directories that a walk has left out.
func (b *Bundle) noteOmitted(root string, visited map[string]bool) {
	var dotted, others []string
	for dir, isDir := range visited {
		if !isDir {
			continue
		}
		entries, _ := os.ReadDir(filepath.Join(root, dir)) // the walk has read it
		for _, entry := range entries {
			name := path.Join(dir, entry.Name())
			switch _, wasVisited := visited[name]; {
			case wasVisited:
			case strings.HasPrefix(entry.Name(), "."):
				dotted = append(dotted, name)
			default:
				others = append(others, name)
			}
		}
	}

	slices.Sort(dotted)
	slices.Sort(others)
	if len(dotted) > 0 {
		b.Notef("%s has names that begin with a dot, which are not shipped: %s", root, nameSome(dotted))
	}
	if len(others) > 0 {
		b.Notef("%s has links that are absolute or lead nowhere within it, or names or files that are never served, which are not shipped: %s", root, nameSome(others))
	}
}

// hiddenIn returns a function that applies Hidden to each entry of a walk, and to the directories above it.
// If root itself is hidden, as under a strict umask, modes say nothing about what is meant to be public. A home directory
// is no such case.
func (b *Bundle) hiddenIn(root string) func(name string, info fs.FileInfo) bool {
	top, err := os.Stat(root)
	applies := err == nil && b.Hidden != nil && (!b.Hidden(top) || IsHome(root))

	hidden := map[string]bool{}
	return func(name string, info fs.FileInfo) bool {
		if applies && (hidden[path.Dir(name)] || b.Hidden(info)) {
			hidden[name] = true
		}
		return hidden[name]
	}
}

// IsHome reports whether a directory is root's home, that of the caller, or one in /home.
func IsHome(dir string) bool {
	dir, _ = filepath.EvalSymlinks(dir) // it exists
	own, _ := os.UserHomeDir()
	return dir == own || dir == "/root" || filepath.Dir(dir) == "/home"
}

// count checks the limits before any file is read, so that a directory beyond them is refused quickly.
func (b *Bundle) count(ctx context.Context, walk walker) error {
	return walk(func(name string, info fs.FileInfo, _ func() (*os.File, error)) error {
		return errors.Join(checkName(name), b.total.add(sizeOf(info)), ctx.Err())
	})
}

// sizeOf returns 0 for a directory, whose size depends on the file system.
func sizeOf(info fs.FileInfo) int64 {
	if info.IsDir() {
		return 0
	}
	return info.Size()
}

func hashFile(open func() (*os.File, error), buffer []byte) (Digest, int64, error) {
	f, err := open()
	if err != nil {
		return Digest{}, 0, err
	}
	defer f.Close()

	hash := sha256.New()
	size, err := io.CopyBuffer(hash, io.LimitReader(f, MaxBytes), buffer)
	return Digest(hash.Sum(nil)), size, err
}

func (b *Bundle) addInline(object []byte) Digest {
	digest := sha256.Sum256(object)
	b.inline[digest] = object
	return digest
}

// Seal returns the revision's digest. The Manifest must not change afterwards.
func (b *Bundle) Seal() (Digest, error) {
	encoded, err := json.Marshal(&b.Manifest)
	if err == nil {
		_, err = parseManifest(encoded)
	}
	return b.addInline(encoded), err
}

// Objects returns the digests of all objects that b can send.
func (b *Bundle) Objects() []Digest {
	return slices.AppendSeq(slices.Collect(maps.Keys(b.inline)), maps.Keys(b.paths))
}

// Send implements Source.
func (b *Bundle) Send(w io.Writer, objects []Digest) error {
	return send(w, objects, func(s *sender, d Digest) error {
		if object, ok := b.inline[d]; ok {
			return s.object(d, int64(len(object)), bytes.NewReader(object))
		}
		if path, ok := b.paths[d]; ok {
			return s.file(d, path)
		}
		return fmt.Errorf("a file of the revision in force is missing: %w", fs.ErrNotExist)
	})
}
