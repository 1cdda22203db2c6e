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

// No router tries to reach another before that listens: it would not try again for minutes,
// and on a busy machine most would be lost to each other.
func TestStart(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var said logtest.Buffer
	network, err := privatenet.Start(ctx, privatenet.Config{
		Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelDebug})),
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
	for line := range strings.Lines(said.String()) {
		if strings.Contains(line, "connection refused") {
			t.Error(line)
		}
	}
}
