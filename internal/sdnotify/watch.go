package sdnotify

import (
	"context"
	"errors"
	"runtime/pprof"
	"strings"
	"time"
)

// A Look is a function that returns the state of the process in one line. It fails within a few
// seconds if the state cannot be determined, for example because of a deadlock.
type Look func(ctx context.Context) (string, error)

// statusInterval is the time between two calls of a Look. If a third of the watchdog timeout is
// shorter, that is used instead, so that a single failure on a busy machine does not trigger the
// watchdog.
const statusInterval = 10 * time.Second

// Watch notifies the manager that the process has started, and then reports its state until stop is
// called. The stop function waits for the reporting to finish. The watchdog gets no keep-alives
// while look fails.
func (m *Manager) Watch(look Look) (stop func()) {
	if m == nil {
		return func() {}
	}
	m.send("READY=1", "STATUS=started")
	ctx, cancel := context.WithCancelCause(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.watch(ctx, look)
	}()
	return func() { cancel(errStopped); <-done }
}

func (m *Manager) watch(ctx context.Context, look Look) {
	interval := statusInterval
	if m.watchdog > 0 {
		interval = min(interval, m.watchdog/3)
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	healthy := true
	for {
		line, err := look(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil && healthy {
			m.logStuck(err)
		}
		healthy = err == nil
		m.report(line, err)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (m *Manager) report(line string, err error) {
	if err != nil {
		line = err.Error()
	}
	m.mu.Lock()
	m.status = line
	assignments := []string{statusLine(line, m.reloadErr)}
	m.mu.Unlock()
	if m.watchdog > 0 && err == nil {
		assignments = append(assignments, "WATCHDOG=1")
	}
	m.send(assignments...)
}

// logStuck logs a failed Look. With a watchdog it includes the stacks of all goroutines, which
// would otherwise be lost when the process is killed. The stacks omit function arguments, which may
// be keys.
func (m *Manager) logStuck(err error) {
	if m.watchdog == 0 {
		m.log.Error("status check failed", "err", err)
		return
	}
	var stacks strings.Builder
	if profile := pprof.Lookup("goroutine"); profile != nil {
		err = errors.Join(err, profile.WriteTo(&stacks, 1))
	}
	m.log.Error("status check failed; the service manager will kill the process", "err", err, "watchdog", m.watchdog.String(), "goroutines", stacks.String())
}
