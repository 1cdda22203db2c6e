package serviceset

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/testkit"
)

// TestSlowStopWithoutStreams checks that a service may outlast the drain limit to save its state.
func TestSlowStopWithoutStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 2 * time.Second
		host := testkit.Must(backend.NewHost(backend.Config{Failover: true, Destination: testkit.Keys(t).Destination}))
		shutdown := Shutdown{Limit: backend.Duration(limit), HasSuccessor: func() bool { return false }, Leave: func() {}, Set: &Set{}, Host: host}
		ctx, stop := context.WithCancel(t.Context())
		stop()
		err := shutdown.Run(ctx, t.Context(), func(ctx context.Context) error {
			<-ctx.Done()
			time.Sleep(2 * limit)
			return nil
		})
		if err != nil {
			t.Errorf("Run = %v, want nil", err)
		}
	})
}
