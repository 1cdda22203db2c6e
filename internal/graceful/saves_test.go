package graceful

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestLooks(t *testing.T) {
	type key struct{}
	derive := func(ctx context.Context) context.Context {
		derived, cancel := context.WithCancel(ctx)
		t.Cleanup(cancel)
		return derived
	}

	for _, test := range []struct {
		name   string
		use    func(context.Context)
		isLook bool
	}{
		{"Done", func(ctx context.Context) { ctx.Done() }, true},
		{"Err", func(ctx context.Context) { _ = ctx.Err() }, true},
		{"Cause", func(ctx context.Context) { _ = context.Cause(ctx) }, true},
		{"WithCancel", func(ctx context.Context) { Unobserved(derive(ctx)) }, true},
		{"inner service", func(ctx context.Context) { Observe(derive(Unobserved(ctx))).Done() }, true},
		{"Value", func(ctx context.Context) { DrainLimit(ctx) }, false},
		{"WithoutCancel", func(ctx context.Context) { Unobserved(derive(context.WithoutCancel(ctx))) }, false},
		{"Unobserved", func(ctx context.Context) { derive(Unobserved(Unobserved(context.WithValue(ctx, key{}, 1)))) }, false},
	} {
		service, outcome := Watch(t.Context())
		test.use(Observe(service))
		if got := outcome.HasLooked(); got != test.isLook {
			t.Errorf("HasLooked after %s = %v, want %v", test.name, got, test.isLook)
		}
	}
}

// startSave returns the Outcome of a canceled service that writes a file at an interval, for the given time.
func startSave(t *testing.T, interval, writes time.Duration) (context.Context, *Outcome) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	service, outcome := Watch(ctx)
	file := filepath.Join(t.TempDir(), "notes")
	outcome.WatchFiles(file)

	go func() {
		for range writes / interval {
			time.Sleep(interval - time.Millisecond) // never at the moment of a scan
			os.WriteFile(file, nil, 0o600)
			os.Chtimes(file, time.Now(), time.Now()) // the kernel does not know virtual time
		}
	}()
	return service, outcome
}

func TestAwaitReaction(t *testing.T) {
	const s = time.Second
	for _, test := range []struct {
		writes, took time.Duration
		isQuiet      bool
	}{
		{0, 30 * s, true},
		{100 * s, 130 * s, true},
		{400 * s, 300 * s, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(test.writes)
			_, outcome := startSave(t, 20*s, test.writes)

			began := time.Now()
			isQuiet := outcome.AwaitReaction(t.Context(), began.Add(DefaultDrainLimit))
			if took := time.Since(began).Round(s); took != test.took || isQuiet != test.isQuiet {
				t.Errorf("writes for %v: AwaitReaction = %v after %v, want %v after %v", test.writes, isQuiet, took, test.isQuiet, test.took)
			}
		})
	}
}

func TestAwaitSave(t *testing.T) {
	const s = time.Second
	for _, test := range []struct {
		name               string
		hasLooked, hasPort bool
		writes, took       time.Duration // Serve returns after 40 s
		want               error
	}{
		{"never looked", false, true, 50 * s, 0, nil},
		{"closed its ports", true, false, 50 * s, 0, nil},
		{"saved long ago", true, true, 5 * s, 0, nil},
		{"saved just in time", true, true, 39 * s, 5 * s, nil},
		{"saves too long", true, true, 50 * s, 5 * s, errStillWriting},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(test.writes)
			service, outcome := startSave(t, s, test.writes)
			if test.hasLooked {
				Observe(service).Done()
			}
			time.Sleep(40 * s)

			began := time.Now()
			outcome.CloseAtLimit(func() bool { return test.hasPort }, 5*s)
			outcome.AwaitSave()
			if took, err := time.Since(began).Round(s), outcome.Err(nil); took != test.took || !errors.Is(err, test.want) {
				t.Errorf("%s: the stop took %v more, with the result %v; want %v and %v", test.name, took, err, test.took, test.want)
			}
		})
	}
}
