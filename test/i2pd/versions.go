package i2pd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Oldest and Newest may be used in a Config instead of a version number such as "2.56". They select
// among the versions that versions.sh has unpacked.
const (
	Oldest = "oldest"
	Newest = "newest"
)

// A release is an i2pd binary and its version.
type release struct{ path, version string }

// findVersion returns the i2pd of the given version. "" selects the installed one, Oldest and
// Newest select among those in the cache, and "2.56" selects the newest 2.56.x in the cache.
func findVersion(want string) (release, error) {
	if want == "" {
		path, err := findBinary()
		if err != nil {
			return release{}, err
		}
		v, err := version(path)
		return release{path, v}, err
	}
	dir, err := CacheDir()
	if err != nil {
		return release{}, err
	}
	paths, _ := filepath.Glob(filepath.Join(dir, "i2pd-*", "i2pd")) // the pattern is valid
	var found []release
	for _, path := range paths {
		v := strings.TrimPrefix(filepath.Base(filepath.Dir(path)), "i2pd-")
		if want == Oldest || want == Newest || strings.HasPrefix(v+".", want+".") {
			found = append(found, release{path, v})
		}
	}
	if len(found) == 0 {
		return release{}, fmt.Errorf("%w of version %s in %s: run test/i2pd/versions.sh", ErrNoBinary, want, dir)
	}
	slices.SortFunc(found, func(a, b release) int { return compareVersions(a.version, b.version) })
	if want == Oldest {
		return found[0], nil
	}
	return found[len(found)-1], nil
}

// Program returns the path of the i2pd of the given version, which is specified as in a Config.
func Program(version string) (string, error) {
	r, err := findVersion(version)
	return r.path, err
}

// CacheDir returns the directory in which install scripts put routers for tests: onelease/routers
// in the user's cache directory.
func CacheDir() (string, error) {
	dir, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("find the routers for tests: %w", err)
	}
	return filepath.Join(dir, "onelease", "routers"), nil
}

// compareVersions orders versions such as "2.58.0" number by number.
func compareVersions(a, b string) int {
	as, bs := strings.Split(a, "."), strings.Split(b, ".")
	return slices.CompareFunc(as, bs, func(a, b string) int {
		x, _ := strconv.Atoi(a)
		y, _ := strconv.Atoi(b)
		return cmp.Compare(x, y)
	})
}

// InvertsDontPublish reports whether the given i2pd version inverts i2cp.dontPublishLeaseSet, so
// that "true" publishes.
func InvertsDontPublish(version string) bool {
	return strings.HasPrefix(version, "2.58.") || strings.HasPrefix(version, "2.59.")
}
