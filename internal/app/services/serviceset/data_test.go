package serviceset

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/testkit"
)

func TestLinkedServiceGetsNoVanishedDirectory(t *testing.T) {
	service := backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
		_, err := backend.StateDirectory(ctx)
		return err
	})
	set := NewLinked(service, t.TempDir(), time.Minute, nil, slog.New(slog.DiscardHandler))
	testkit.Check(t, set.dirOf(plugindata.LinkedName).ExpectData())
	if err := set.units[0].serveLinked(t.Context(), nil); !errors.Is(err, plugindata.ErrVanished) {
		t.Errorf("service without its data = %v, want ErrVanished", err)
	}
}
