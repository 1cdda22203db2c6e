package userfile

import (
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// protected maps the absolute paths of this process's secret and configuration files to their kinds.
// It is global because the code that reads these files is unrelated to the services that must not
// serve them.
var protected sync.Map

// Protect records that the file at path must not be served. The kind is a name such as "password
// file".
func Protect(path, kind string) {
	if abs, err := filepath.Abs(path); err == nil {
		protected.Store(abs, kind)
	}
}

// Protected returns the kind of a file that was passed to Protect under any of its names, or "".
func Protected(info fs.FileInfo) (kind string) {
	protected.Range(func(path, k any) bool {
		if other, err := os.Stat(path.(string)); err == nil && os.SameFile(info, other) {
			kind = k.(string)
		}
		return kind == ""
	})
	return kind
}

// ProtectedPaths returns the kind of each file that was passed to Protect, by its absolute path.
func ProtectedPaths() map[string]string {
	all := map[string]string{}
	for path, kind := range protected.Range {
		all[path.(string)] = kind.(string)
	}
	return all
}
