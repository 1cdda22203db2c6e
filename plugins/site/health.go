package site

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/lib/retry"
)

const (
	checkInterval = 2 * time.Second
	// maxMisses is the number of consecutive checks that may miss the directory. A deployment by two
	// renames removes it for a moment.
	maxMisses = 1
)

// watchRoot reports the service as unhealthy while its directory cannot be served, until ctx is
// canceled.
func watchRoot(ctx context.Context, node backend.Node, port uint16, settings func() *Service) {
	for misses := 0; retry.Sleep(ctx, checkInterval); {
		err := settings().checkRoot(backend.HasFailover(node))
		if err == nil {
			if misses > maxMisses { // otherwise the report might clear that of another service
				backend.ReportPortHealth(node, port, nil)
			}
			misses = 0
			continue
		}
		misses++
		if misses > maxMisses {
			backend.ReportPortHealth(node, port, err)
		}
	}
}

// checkRoot returns an error if the directory cannot be opened. If another machine can take the visitors, a
// directory for which every request would get 404 is an error too.
func (s *Service) checkRoot(hasFailover bool) error {
	root, err := os.OpenRoot(s.Root)
	if err != nil {
		return fmt.Errorf("cannot open the site's directory: restore it, or change the setting root: %w", err)
	}
	defer root.Close()

	isPage := func(name string) bool { return isFile(root, name) }
	if !hasFailover || s.List || slices.ContainsFunc(s.Index, isPage) {
		return nil
	}

	isEmpty := s.Walk(func(_ string, info fs.FileInfo, _ func() (*os.File, error)) error {
		if info.IsDir() {
			return nil
		}
		return fs.SkipAll
	}) == nil
	if isEmpty {
		return errors.New("the site's root directory is empty: copy its files there, or deploy them with onelease apply")
	}
	return nil
}
