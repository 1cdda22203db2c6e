package revision

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/onelease/onelease/plugins/site"
)

// Changes describes how the parts of next differ from those of prev. Both revisions must be complete, or zero.
func (s *Store) Changes(prev, next Digest) (changes []string, err error) {
	manifests := [2]*Manifest{{}, {}}
	for i, revision := range []Digest{prev, next} {
		if revision.IsZero() {
			continue
		}
		manifests[i], err = s.Manifest(revision)
		if err != nil {
			return nil, err
		}
	}

	for _, p := range manifests[1].Parts {
		old, _ := manifests[0].Part(p.Key)
		switch {
		case !p.hasObject() || old.id() == p.id():
		case p.Kind == Directory:
			files, err := s.changedFiles(old, p)
			if err != nil {
				return nil, err
			}
			changes = append(changes, p.Key+": "+files)
		default:
			changes = append(changes, fmt.Sprintf("%s: %s, with SHA-256 %.16s", p.Key, p.Source, p.Digest))
		}
	}
	return changes, nil
}

func (s *Store) changedFiles(prev, next Part) (string, error) {
	old := map[string]Digest{}
	if prev.Kind == Directory {
		err := s.readListing(prev.Digest, func(e entry) error {
			old[e.name] = e.digest
			return nil
		})
		if err != nil {
			return "", err
		}
	}

	var added, changed []string
	err := s.readListing(next.Digest, func(e entry) error {
		digest, existed := old[e.name]
		if !existed {
			added = append(added, e.name)
		} else if digest != e.digest {
			changed = append(changed, e.name)
		}
		delete(old, e.name)
		return nil
	})

	var clauses []string
	describe := func(verb string, names []string) {
		if len(names) > 0 {
			clauses = append(clauses, verb+" "+nameSome(names))
		}
	}
	describe("add", added)
	describe("change", changed)
	describe("remove", slices.Sorted(maps.Keys(old)))
	return strings.Join(clauses, "; "), err
}

// nameSome quotes the first names, and counts the others.
func nameSome(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), maxNamed)] {
		quoted = append(quoted, fmt.Sprintf("%q", name))
	}
	if len(names) > maxNamed {
		quoted = append(quoted, fmt.Sprintf("and %d more", len(names)-maxNamed))
	}
	return strings.Join(quoted, ", ")
}

// maxComparedSize is the size beyond which a Fingerprint covers only a file's name and size, so that it stays
// cheap for a directory of downloads.
const maxComparedSize = 1 << 20

// A Fingerprint identifies what a directory serves, so that machines can compare theirs.
type Fingerprint struct {
	// Content is zero if the directory cannot be read, or has more than MaxFiles files.
	Content Digest
	// metadata covers the files' names, sizes, modes and times. While it is unchanged, no file is read again.
	metadata Digest
}

// Update returns the current Fingerprint of what s serves, given the last one.
func (last Fingerprint) Update(ctx context.Context, s *site.Service) Fingerprint {
	var total Total
	hash := sha256.New()
	err := s.Walk(func(name string, info fs.FileInfo, _ func() (*os.File, error)) error {
		fmt.Fprintln(hash, name, info.Size(), info.Mode(), info.ModTime().UnixNano())
		return errors.Join(total.add(0), ctx.Err())
	})
	metadata := Digest(hash.Sum(nil))
	if err != nil {
		return Fingerprint{}
	}
	if metadata == last.metadata {
		return last
	}

	hash.Reset()
	buffer := make([]byte, bufferSize)
	err = s.Walk(func(name string, info fs.FileInfo, open func() (*os.File, error)) (err error) {
		e := entry{name: name, size: sizeOf(info)}
		if !info.IsDir() && e.size <= maxComparedSize {
			e.digest, _, err = hashFile(open, buffer)
		}
		if err == nil { // otherwise visitors do not get the file either
			hash.Write(e.appendTo(nil))
		}
		return ctx.Err()
	})
	if err != nil {
		return Fingerprint{}
	}
	return Fingerprint{Content: Digest(hash.Sum(nil)), metadata: metadata}
}
