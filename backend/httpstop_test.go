package backend_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/graceful"
)

// TestHandlersAtAStop stops a service as a pause stops a plugin: its streams get 2 s.
func TestHandlersAtAStop(t *testing.T) {
	const s = time.Second
	for _, test := range []struct {
		name             string
		answersAt, works time.Duration // from the cancellation
		drainLimit       time.Duration
		took             time.Duration
		isAbandoned      bool
	}{
		{name: "working handler", answersAt: 20 * s, works: 20 * s, drainLimit: 300 * s, took: 20 * s},
		{name: "response begins after the reset", answersAt: 3 * s, works: 20 * s, drainLimit: 300 * s, took: 20 * s},
		{name: "deadlock", answersAt: time.Hour, works: time.Hour, drainLimit: 300 * s, took: 32 * s, isAbandoned: true},
		{name: "short drain limit", answersAt: time.Hour, works: time.Hour, drainLimit: 10 * s, took: 10 * s, isAbandoned: true},
		{name: "no spare time", answersAt: time.Hour, works: time.Hour, drainLimit: 2 * s, took: 3 * s, isAbandoned: true},
		{name: "feed between two events", works: 4 * s, drainLimit: 300 * s, took: 4 * s},
		{name: "work after the response", works: 20 * s, drainLimit: 300 * s, took: 20 * s},
		{name: "stuck feed", works: time.Hour, drainLimit: 300 * s, took: 32 * s, isAbandoned: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(time.Hour)
			r := newRig(t, nil)
			defer r.stop()
			handler := http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				<-backend.Draining(req.Context())
				time.Sleep(test.answersAt)
				io.WriteString(w, "begun")
				w.(http.Flusher).Flush()
				time.Sleep(test.works - test.answersAt)
			})

			ctx, cancel := context.WithCancelCause(t.Context())
			ctx, outcome := graceful.Watch(ctx)
			outcome.SetDrainLimit(test.drainLimit)
			served := make(chan error)
			go func() { served <- backend.HTTP(80, handler).Serve(ctx, r.host) }()
			synctest.Wait()
			io.WriteString(r.dial(r.net.NewRemote(0, false), 80), "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			time.Sleep(time.Second)

			began := time.Now()
			cancel(&backend.Ending{Limit: graceful.PauseLimit})
			unclean := outcome.Err(<-served)
			if took := time.Since(began); took != test.took || (unclean != nil) != test.isAbandoned {
				t.Errorf("%s: the stop took %v with the result %v; want %v, and unclean: %v", test.name, took, unclean, test.took, test.isAbandoned)
			}
		})
	}
}

func TestServicesKeepALateFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		returning := func(delay time.Duration, err error) backend.Service {
			return backend.ServiceFunc(func(context.Context, backend.Node) error {
				time.Sleep(delay)
				return err
			})
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		stopped := returning(0, context.DeadlineExceeded)

		if err := backend.Services(stopped, returning(time.Second, context.Canceled)).Serve(ctx, nil); !graceful.OnlyReportsStop(ctx, err) {
			t.Errorf("Serve = %v, want an error that only reports the stop", err)
		}
		err := backend.Services(stopped, returning(time.Second, errors.New("cannot save"))).Serve(ctx, nil)
		if graceful.OnlyReportsStop(ctx, err) || !strings.Contains(err.Error(), "2 of 2: cannot save") {
			t.Errorf("Serve = %v, want the failed save", err)
		}
	})
}
