package unixsock

import (
	"path/filepath"
	"sync"

	"github.com/onelease/onelease/internal/sockets"
)

var mounts sync.Map // sockets.Network by directory

// Mount makes n provide the sockets in dir, until unmount is called. Their addresses are their
// paths. Like a mounted file system it applies to servers and clients alike, which share nothing but
// the path.
func Mount(dir string, n sockets.Network) (unmount func()) {
	dir = filepath.Clean(dir)
	mounts.Store(dir, n)
	return func() { mounts.Delete(dir) }
}

// mountOf returns the Network that provides the socket at path, or nil for the operating system.
func mountOf(path string) sockets.Network {
	mounted, _ := mounts.Load(filepath.Dir(path))
	n, _ := mounted.(sockets.Network)
	return n
}
