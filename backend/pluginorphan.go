package backend

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/internal/graceful"
)

// A plugin whose host has died is an orphan. It stops as usual, if the host has promised that its successor waits for that.

// orphanLimit returns the drain limit of an orphan from the context of Run, and whether the host has announced one.
func orphanLimit(run context.Context) (limit time.Duration, ok bool) {
	values := metadata.ValueFromIncomingContext(run, pluginwire.OrphanLimitKey)
	if len(values) == 0 {
		return 0, false
	}
	ms, err := strconv.ParseInt(values[0], 10, 64)
	return time.Duration(ms) * time.Millisecond, err == nil
}

// stopWithoutHost stops the service after the host has disconnected.
func (r *pluginRun) stopWithoutHost(isDraining bool) {
	limit, isAwaited := orphanLimit(r.stream.Context())
	if !isAwaited {
		time.Sleep(killWait())
		r.stopService(errNoHost, graceful.FlushTimeout)
		return
	}

	r.isOrphan.Store(true)
	if !isDraining {
		r.outcome.SetDrainLimit(limit)
	}
	cause := fmt.Errorf("%w: %w", errNoHost, &Ending{graceful.AloneLimit})
	r.stopService(cause, limit+graceful.SaveTimeout)
}

// discardOutput reads the output that the host has read until its exit. A full pipe would block the save.
func discardOutput() {
	for _, fd := range []uintptr{1, 2, os.Stdout.Fd(), os.Stderr.Fd()} { // go-plugin has replaced the last two
		path := fmt.Sprint("/proc/self/fd/", fd)
		if info, err := os.Stat(path); err != nil || info.Mode().Type() != fs.ModeNamedPipe {
			continue
		}
		if pipe, err := os.Open(path); err == nil {
			go io.Copy(io.Discard, pipe)
		}
	}
}
