// Package lastwrite finds out when a service's files were last written. It does not know who has written them.
//
//	isSaving := time.Since(lastwrite.Of(stateDirectory)) < time.Second
package lastwrite

import (
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// scanTimeout keeps a huge tree from delaying a stop.
	scanTimeout = 2 * time.Second
	// maxSkew is how far a file system's clock may be ahead. Even a local one can be, by milliseconds.
	maxSkew = time.Minute
)

// Of returns the latest modification time at or below the paths, or the zero time if they have nothing. A file counts
// together with those that continue its name, such as a database's journal. Links are followed. The result is never in
// the future, and files that are dated far ahead are ignored.
func Of(paths ...string) time.Time {
	s := scan{deadline: time.Now().Add(scanTimeout), searched: map[string]bool{}}
	for _, path := range paths {
		s.visit(path)
		s.visitCompanions(path)
	}
	return s.latest
}

type scan struct {
	deadline time.Time
	searched map[string]bool // directories, without links
	latest   time.Time
}

func (s *scan) visit(path string) {
	if time.Now().After(s.deadline) {
		return
	}

	info, err := os.Stat(path)
	switch {
	case err != nil: // it may just have been renamed, which its directory shows
	case info.Mode().IsRegular():
		s.note(info.ModTime())
	case info.IsDir():
		s.visitDir(path, info.ModTime())
	}
}

func (s *scan) visitDir(dir string, modified time.Time) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil || s.searched[dir] {
		return
	}
	s.searched[dir] = true

	entries, _ := os.ReadDir(dir) // the service could not list it either
	for _, entry := range entries {
		s.visit(filepath.Join(dir, entry.Name()))
	}
	if len(entries) > 0 {
		s.note(modified)
	}
}

func (s *scan) visitCompanions(path string) {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return
	}

	dir, name := filepath.Split(path)
	entries, _ := os.ReadDir(dir) // the service could not list it either
	for _, entry := range entries {
		if entry.Type().IsRegular() && strings.HasPrefix(entry.Name(), name) {
			s.visit(filepath.Join(dir, entry.Name()))
		}
	}
}

func (s *scan) note(modified time.Time) {
	now := time.Now()
	if modified.Sub(now) > maxSkew {
		return
	}
	if modified.After(now) {
		modified = now
	}

	if modified.After(s.latest) {
		s.latest = modified
	}
}
