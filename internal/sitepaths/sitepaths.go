// Package sitepaths remembers where this process has the secrets of each Destination. A plugin's supervisor knows only
// the Destination that it serves, and must hide them.
//
//	forget := sitepaths.Record(hash, dir, keyFile)
//	hidden := sitepaths.Of(hash)
package sitepaths

import (
	"maps"
	"path/filepath"
	"slices"
	"sync"
)

var (
	mu sync.Mutex
	// records counts how often each path is recorded, by the hash of its Destination.
	records = map[[32]byte]map[string]int{}
)

// Record notes the files and directories that have secrets of the Destination with a hash. It ignores empty paths.
// forget undoes it, and must be called at most once.
func Record(hash [32]byte, paths ...string) (forget func()) {
	var absolute []string
	for _, path := range paths {
		if abs, err := filepath.Abs(path); err == nil && path != "" {
			absolute = append(absolute, abs)
		}
	}

	count(hash, absolute, 1)
	return func() { count(hash, absolute, -1) }
}

func count(hash [32]byte, paths []string, change int) {
	mu.Lock()
	defer mu.Unlock()
	counts := records[hash]
	if counts == nil {
		counts = map[string]int{}
		records[hash] = counts
	}

	for _, path := range paths {
		counts[path] += change
		if counts[path] == 0 {
			delete(counts, path)
		}
	}
	if len(counts) == 0 {
		delete(records, hash)
	}
}

// Of returns the absolute paths that are recorded for a hash.
func Of(hash [32]byte) []string {
	mu.Lock()
	defer mu.Unlock()
	return slices.Sorted(maps.Keys(records[hash]))
}
