package ratchet

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// A marker detects a backup that was written over a valueFile in place, which keeps the file's
// identity. It is an empty file whose name records how many values the valueFile had at its last
// reservation. A restore either leaves the newer name, or replaces the marker with a file that has
// another identity.
type marker struct{ prefix, path string }

// markerPrefix returns the path of a file's marker without the count. For example, the marker of
// sessions.3 is used.3.COUNT.
func markerPrefix(file string) string {
	return filepath.Join(filepath.Dir(file), "used"+filepath.Ext(file)+".")
}

// create makes the marker of a file and returns its identity.
func (m *marker) create(file string) ([identitySize]byte, error) {
	m.prefix = markerPrefix(file)
	m.path = m.prefix + "0"
	f, err := os.OpenFile(m.path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return [identitySize]byte{}, err
	}
	identity := identityOf(f)
	return identity, f.Close()
}

// advance records the number of values. The record need not survive a power cut, because a file
// that was open during a power cut is discarded anyway.
func (m *marker) advance(count uint64) error {
	path := m.prefix + strconv.FormatUint(count, 10)
	if err := os.Rename(m.path, path); err != nil {
		return err
	}
	m.path = path
	return nil
}

// listMarkers returns the counts of a file's markers by path. Errors are ignored, because a missing
// marker only causes sessions to be discarded.
func listMarkers(file string) map[string]uint64 {
	dir := filepath.Dir(file)
	name := filepath.Base(markerPrefix(file))
	entries, _ := os.ReadDir(dir)
	counts := map[string]uint64{}
	for _, entry := range entries {
		digits, ok := strings.CutPrefix(entry.Name(), name)
		if count, err := strconv.ParseUint(digits, 10, 64); ok && err == nil {
			counts[filepath.Join(dir, entry.Name())] = count
		}
	}
	return counts
}

// readMarkers returns the counts of a file's markers by identity.
func readMarkers(file string) map[string]uint64 {
	counts := map[string]uint64{}
	for path, count := range listMarkers(file) {
		if f, err := os.Open(path); err == nil {
			identity := identityOf(f)
			counts[string(identity[:])] = max(counts[string(identity[:])], count)
			f.Close()
		}
	}
	return counts
}

func removeMarkers(file string) {
	for path := range listMarkers(file) {
		_ = os.Remove(path)
	}
}
