package plugindata

import (
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
)

// A Lookout answers Inventory.HasData quickly enough for each reply of a plugin. While the answer is no, it only checks
// that the places where a first file could appear are unchanged. The zero value is ready, and safe for concurrent use.
type Lookout struct {
	last atomic.Pointer[sighting] // nil after Reset
}

// A sighting is a look that has found no data.
type sighting struct {
	inventory Inventory
	places    []place
	// isRecent means that a place had just changed, so that a further change could leave its time as it is.
	isRecent bool
}

// A place is a file or a directory as it was before a look.
type place struct {
	path string
	info fs.FileInfo // nil if it was missing
}

// Reset makes the next call of HasData get a new Inventory.
func (l *Lookout) Reset() { l.last.Store(nil) }

// HasData reports whether the service has data. It calls inventory after a Reset.
func (l *Lookout) HasData(inventory func() Inventory) bool {
	last := l.last.Load()
	if last != nil && last.holds() {
		return false
	}

	next := &sighting{}
	if last != nil {
		next.inventory = last.inventory
	} else {
		next.inventory = inventory()
	}
	next.addPlaces()
	if next.inventory.HasData() {
		return true
	}
	l.last.CompareAndSwap(last, next)
	return false
}

// holds reports whether another look would find no data either.
func (s *sighting) holds() bool {
	if s.isRecent || s.inventory.store.IsAskedFor() {
		return false
	}
	for _, p := range s.places {
		if !p.isUnchanged() {
			return false
		}
	}
	return true
}

func (p place) isUnchanged() bool {
	now, err := os.Stat(p.path)
	if err != nil || p.info == nil {
		return err != nil && p.info == nil
	}
	return os.SameFile(now, p.info) && now.ModTime().Equal(p.info.ModTime()) && now.Size() == p.info.Size()
}

func (s *sighting) addPlaces() {
	s.add(s.inventory.store.Data())
	for _, name := range s.inventory.names() {
		s.add(name) // also if its directory is yet to be created
	}

	for _, path := range s.inventory.Savable() {
		if info, err := os.Stat(path); err != nil || !info.IsDir() {
			s.add(filepath.Dir(path)) // for its companions
			continue
		}
		_ = filepath.WalkDir(path, func(folder string, entry fs.DirEntry, _ error) error {
			if entry != nil && entry.Type().IsRegular() { // HasData finds it
				return fs.SkipAll
			}
			if folder != path {
				s.add(folder)
			}
			return nil
		})
	}
}

func (s *sighting) add(path string) {
	info, _ := os.Stat(path) // nil if it is missing
	s.places = append(s.places, place{path, info})
	if info == nil {
		return
	}

	resolution := 20 * time.Millisecond // two ticks of the slowest kernel clock
	if info.ModTime().Nanosecond()%int(10*time.Millisecond) == 0 {
		resolution = 2 * time.Second // as on FAT
	}
	if time.Since(info.ModTime()).Abs() <= resolution {
		s.isRecent = true
	}
}
