package tempdir

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// Keep protects an existing directory until release is called. It does nothing unless the directory is in a temporary
// one, since the lock would be in the way of a program that locks the same directory.
func Keep(dir string) (release func()) {
	path := resolve(dir)
	contains := func(parent string) bool { return strings.HasPrefix(path, resolve(parent)+string(filepath.Separator)) }
	if !slices.ContainsFunc(defaultParents(), contains) {
		return func() {}
	}
	return lock(path)
}

// resolve returns an absolute path without links, as far as that is possible.
func resolve(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	return path
}

// watchInterval is how often Watch looks for its directory.
const watchInterval = 2 * time.Second

// Watch creates a directory again whenever it has vanished, protects it, and calls refill. It does so until stop is called.
func Watch(dir string, refill func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	watching.Go(func() {
		unlock := func() {}
		for retry.Sleep(ctx, watchInterval) {
			if os.Mkdir(dir, 0o700) != nil { // it normally exists
				continue
			}
			unlock()
			unlock = lock(dir)
			refill()
		}
		unlock()
	})
	return func() {
		cancel()
		watching.Wait()
	}
}
