package backend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
)

// TestIgnoreClosedKeepsAFailedSave checks the result of Listener and Packets after a cancellation.
func TestIgnoreClosedKeepsAFailedSave(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	closed, failed := fmt.Errorf("accept: %w", net.ErrClosed), errors.New("cannot save")

	if err := ignoreClosed(ctx, errors.Join(closed, ctx.Err())); err != nil {
		t.Errorf("result for a closed listener = %v, want nil", err)
	}
	if err := ignoreClosed(ctx, errors.Join(closed, failed)); !errors.Is(err, failed) {
		t.Errorf("result for a closed listener and a failed save = %v, want %v", err, failed)
	}
}
