// Package namedpath finds the paths that a program's settings name, and judges whether the program could save there.
// A plugin uses it to watch its own data. Package confine adds what Onelease hides from the plugin.
//
//	for _, name := range namedpath.In(settings) {
//		fmt.Println(namedpath.Savable(name))
//	}
package namedpath

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// fileURI matches a file: URI, or SQLite's address in the common database libraries, and captures the path.
var fileURI = regexp.MustCompile(`^(?:file:(?://localhost)?|[a-z:]*sqlite[a-z0-9+]*:)(/[^?#]*)`)

// In returns the absolute paths among the strings in decoded TOML values, sorted.
func In(values ...any) (paths []string) {
	for _, value := range values {
		switch v := value.(type) {
		case string:
			if path := pathOf(v); path != "" {
				paths = append(paths, filepath.Clean(path))
			}
		case []any:
			paths = append(paths, In(v...)...)
		case map[string]any:
			paths = append(paths, In(slices.Collect(maps.Values(v))...)...)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// pathOf returns the absolute path that a setting names, or "".
func pathOf(setting string) string {
	if match := fileURI.FindStringSubmatch(setting); match != nil {
		path, _ := url.PathUnescape(match[1])
		return path
	}
	isSearchPath := strings.Contains(setting, ":/")
	if !filepath.IsAbs(setting) || isSearchPath {
		return ""
	}
	path, _, _ := strings.Cut(setting, "?") // database drivers take options there
	return path
}

// saved resolves a path that exists, and that this process could change. It returns "" for any other.
func saved(name string) string {
	path, err := Resolve(name)
	if err != nil || IsBelow(name, "/proc") || IsTemporary(path) {
		return ""
	}

	info, err := os.Stat(path)
	if err != nil || !isChangeable(path, info) {
		return ""
	}
	return path
}

// isChangeable reports whether a path is a file or a directory that this process may write.
func isChangeable(path string, info fs.FileInfo) bool {
	isStorage := info.IsDir() || info.Mode().IsRegular()
	return isStorage && info.Mode().Perm()&0o222 != 0 && IsWritable(path) // the mode also counts for root
}

// installedDirs hold programs and their resources, which only root could change.
var installedDirs = []string{"/sys", "/usr/bin", "/usr/lib", "/usr/share"}

// Savable resolves a path at which this process may have data, or may yet create a file. It returns "" for any other.
func Savable(name string) string {
	path := cmp.Or(saved(name), creatable(name))
	isInstalled := slices.ContainsFunc(installedDirs, func(dir string) bool { return path == dir || IsBelow(path, dir) })
	if isInstalled || slices.Contains(systemDirs, path) {
		return ""
	}
	return path
}

// creatable resolves a missing path that this process could create. It returns "" for any other.
func creatable(name string) string {
	if _, err := os.Stat(name); !errors.Is(err, fs.ErrNotExist) || IsBelow(name, "/proc") {
		return ""
	}

	dir, err := Resolve(filepath.Dir(name))
	if err != nil || dir == "/" || SavingDir(dir) != dir || IsLikelyURL(name, dir) {
		return ""
	}
	return filepath.Join(dir, filepath.Base(name))
}

// SavingDir returns the directory that a program needs to save at an existing path. It returns "" if an unconfined
// program could not save there either.
func SavingDir(path string) string {
	info, err := os.Stat(path)
	switch {
	case err != nil, !isChangeable(path, info):
		return ""
	case info.IsDir():
		return path
	}
	return SavingDir(filepath.Dir(path))
}

var (
	// systemDirs are the directories in which only an administrator adds entries.
	systemDirs = []string{"/etc", "/home", "/media", "/run", "/usr", "/var"}
	// pageExtensions end the path of a page, rather than that of a file that a program saves.
	pageExtensions = []string{"", ".atom", ".css", ".htm", ".html", ".ico", ".jpg", ".js", ".php", ".png", ".rss", ".svg"}
)

// IsLikelyURL reports whether a path, such as /home/news, begins with the directory dir only by chance.
func IsLikelyURL(name, dir string) bool {
	_, err := os.Lstat(name)
	isInUse := err == nil && name != dir
	return !isInUse && slices.Contains(systemDirs, dir) && slices.Contains(pageExtensions, filepath.Ext(name))
}

// IsTemporary reports whether a path is in /run, or is a directory like /tmp. A reboot may empty those.
func IsTemporary(path string) bool {
	if path == "/run" || IsBelow(path, "/run") {
		return true
	}
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeSticky != 0
}

// Resolve returns an absolute path without links.
func Resolve(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// IsBelow reports whether a clean path lies within dir.
func IsBelow(path, dir string) bool {
	return path != dir && strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}
