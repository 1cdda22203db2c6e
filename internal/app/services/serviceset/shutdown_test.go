package serviceset

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/testkit"
)

// stopWithoutStreams returns the result of a shutdown with a limit of 2 s, whose service needs the given time to stop.
func stopWithoutStreams(t *testing.T, needed time.Duration) error {
	host := testkit.Must(backend.NewHost(backend.Config{Failover: true, Destination: testkit.Keys(t).Destination}))
	shutdown := Shutdown{Limit: backend.Duration(2 * time.Second), HasSuccessor: func() bool { return false }, Leave: func() {}, Set: &Set{}, Host: host}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	stopped := make(chan struct{})
	defer func() { <-stopped }()
	return shutdown.Run(ctx, t.Context(), func(ctx context.Context) error {
		defer close(stopped)
		<-ctx.Done()
		time.Sleep(needed)
		return nil
	})
}

// TestSlowStopWithoutStreams checks that a service may outlast the drain limit to save its state.
func TestSlowStopWithoutStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if err := stopWithoutStreams(t, 4*time.Second); err != nil {
			t.Errorf("Run = %v, want nil", err)
		}
	})
}

// TestHungStopWithoutStreams checks that the error blames the service, and no streams.
func TestHungStopWithoutStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const want = "a service did not stop cleanly: still running after 17s"
		if err := stopWithoutStreams(t, time.Minute); !errors.Is(err, ErrCut) || err.Error() != want {
			t.Errorf("Run = %v, want an ErrCut that says %q", err, want)
		}
	})
}

// TestFailedStopWithoutStreams checks that the error is the service's own, and blames no streams.
func TestFailedStopWithoutStreams(t *testing.T) {
	failure := errors.New("cannot save the data")
	err := (&Set{stopErr: failure}).Late()
	const want = "a service did not stop cleanly: cannot save the data"
	if !errors.Is(err, ErrCut) || !errors.Is(err, failure) || err.Error() != want {
		t.Errorf("Late = %v, want an ErrCut that wraps the failure and says %q", err, want)
	}
}
