package graceful

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"testing"
	"time"
)

func TestOnlyReportsStop(t *testing.T) {
	cause, full := errors.New("shutting down"), errors.New("no space left on device")
	service, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	wrap := func(err error) error { return fmt.Errorf("serve: %w", err) }

	for _, err := range []error{
		nil, cause, wrap(cause), wrap(context.Canceled), http.ErrServerClosed, &net.OpError{Op: "accept", Err: net.ErrClosed},
		context.DeadlineExceeded, wrap(MarkClean(full)), wrap(errors.Join(cause, net.ErrClosed)),
	} {
		if !OnlyReportsStop(service, err) {
			t.Errorf("OnlyReportsStop(%v) = false, want true", err)
		}
	}
	for _, err := range []error{
		full, wrap(os.ErrClosed), wrap(context.DeadlineExceeded), errors.Join(context.Canceled, full), wrap(errors.Join(MarkClean(cause), full)),
	} {
		if OnlyReportsStop(service, err) {
			t.Errorf("OnlyReportsStop(%v) = true, want false", err)
		}
	}
}

func TestSaveWithTheCanceledContext(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cause := errors.New("shutting down")
	cancel(cause)
	wrap := func(err error) error { return fmt.Errorf("save: %w", err) }

	for _, test := range []struct {
		served             error
		hasData, isUnclean bool
	}{
		{wrap(context.Canceled), true, true},
		{errors.Join(net.ErrClosed, wrap(cause)), true, true},
		{wrap(context.Canceled), false, false},
		{errors.Join(wrap(net.ErrClosed), context.Canceled, cause), true, false},
		{wrap(MarkClean(wrap(context.Canceled))), true, false},
	} {
		service, outcome := Watch(ctx)
		outcome.WatchFiles(t.TempDir())
		if test.hasData {
			UseDirectory(service, t.TempDir())
		}
		if err := outcome.Err(test.served); (err != nil) != test.isUnclean {
			t.Errorf("Err(%q) with data %v = %v, want unclean: %v", test.served, test.hasData, err, test.isUnclean)
		}
	}
}

// TestAbandonOutsideAStop checks that a server which a service has stopped by itself does not taint its later stop.
func TestAbandonOutsideAStop(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	service, outcome := Watch(ctx)
	recorded := Abandon(service, errors.New("abandoned"))
	cancel()
	if err := outcome.Err(nil); recorded || err != nil {
		t.Errorf("Abandon = %v, and Err = %v; want false and nil", recorded, err)
	}
}

func TestWithin(t *testing.T) {
	const s = time.Second
	for _, test := range []struct{ patience, streams, delivery time.Duration }{
		{0, 30 * s, 30 * s},
		{s, s / 2, s / 2},
		{10 * s, 5 * s, 9 * s},
		{30 * s, 15 * s, 29 * s},
		{40 * s, 25 * s, 30 * s},
		{300 * s, 285 * s, 285 * s},
	} {
		if l := Within(test.patience); l.Drain != test.streams || l.Delivery() != test.delivery {
			t.Errorf("Patience %v: streams get %v and data %v, want %v and %v", test.patience, l.Drain, l.Delivery(), test.streams, test.delivery)
		}
	}
	if got := (Limits{Drain: 2 * s}).Delivery(); got != 2*s {
		t.Errorf("delivery with a drain-limit of 2s = %v, want the same", got)
	}
}
