package woken

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestIsBusy also notices if a new version of Go changes its stack dumps.
func TestIsBusy(t *testing.T) {
	const saveTime = 10 * time.Second
	save := func() { time.Sleep(saveTime) }

	for name, test := range map[string]struct {
		start func(ctx, end context.Context)
		saves bool
	}{
		"waits, and saves": {func(ctx, _ context.Context) {
			<-ctx.Done()
			save()
		}, true},
		"callback": {func(ctx, _ context.Context) { context.AfterFunc(ctx, save) }, true},
		"derived context": {func(ctx, end context.Context) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			select {
			case <-ctx.Done():
				save()
			case <-end.Done():
			}
		}, true},
		"exits":   {func(ctx, _ context.Context) { <-ctx.Done() }, false},
		"ignores": {func(_, end context.Context) { <-end.Done() }, false},
		"ticks": {func(_, end context.Context) {
			for ticks := time.Tick(time.Millisecond); ; {
				select {
				case <-ticks:
				case <-end.Done():
					return
				}
			}
		}, false},
		"waits for another": {func(ctx, end context.Context) {
			var others sync.WaitGroup
			others.Go(func() { <-end.Done() })
			<-ctx.Done()
			others.Wait()
		}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(context.Background())
			go test.start(ctx, t.Context())
			synctest.Wait()
			watch := Begin()
			cancel()

			for _, want := range []bool{test.saves, false} {
				time.Sleep(saveTime * 2 / 3)
				synctest.Wait()
				if got := watch.IsBusy(); got != want {
					t.Errorf("%s: IsBusy = %v, want %v", name, got, want)
				}
			}
		})
	}
}
