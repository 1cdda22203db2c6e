package site

import (
	"context"
	"fmt"
	"os"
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

// watchRoot reports the service as unhealthy while its directory cannot be opened, until ctx is
// canceled.
func watchRoot(ctx context.Context, node backend.Node, port uint16, dir string) {
	for misses := 0; retry.Sleep(ctx, checkInterval); {
		root, err := os.OpenRoot(dir)
		if err == nil {
			root.Close()
			if misses > maxMisses { // otherwise the report might clear that of another service
				backend.ReportPortHealth(node, port, nil)
			}
			misses = 0
			continue
		}
		misses++
		if misses > maxMisses {
			backend.ReportPortHealth(node, port, fmt.Errorf("cannot open the site's directory: restore it, or change the setting root: %w", err))
		}
	}
}
