package privatenet_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/testkit/logtest"
)

// TestStart checks that no router dials another before that one listens. A refused router does not
// retry for minutes, so on a busy machine most routers would stay disconnected.
func TestStart(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var log logtest.Buffer
	network, err := privatenet.Start(ctx, privatenet.Config{
		Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	r, err := network.Join(ctx, "mine", router.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := r.NewPool(router.PoolConfig{}).Ready(ctx); err != nil {
		t.Error(err)
	}
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "connection refused") {
			t.Errorf("a router dialed too early: %s", line)
		}
	}
}
