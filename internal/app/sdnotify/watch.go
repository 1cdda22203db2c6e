package sdnotify

import (
	"context"
	"errors"
	"runtime/pprof"
	"strings"
	"time"
)

// A Look returns the state of the process in one line. It fails within some seconds if the state
// cannot be told, as when locks are stuck.
type Look func(ctx context.Context) (string, error)

// between is the time between two Looks, or a third of the watchdog's time if that is shorter, so
// that one that fails on a busy machine does no harm.
const between = 10 * time.Second

// Watch tells the manager that the process runs, and from then on its state, until stop is called,
// which waits. The watchdog gets no signs of life while look fails.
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
	every := between
	if m.watchdog > 0 {
		every = min(every, m.watchdog/3)
	}
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	well := true
	for {
		line, err := look(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil && well {
			m.stuck(err)
		}
		well = err == nil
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
	assignments := []string{statusLine(line, m.trouble)}
	m.mu.Unlock()
	if m.watchdog > 0 && err == nil {
		assignments = append(assignments, "WATCHDOG=1")
	}
	m.send(assignments...)
}

// stuck logs the stacks of all goroutines, since nothing of them is left when the watchdog has
// killed the process. The log has no arguments of functions, which may be keys.
func (m *Manager) stuck(err error) {
	if m.watchdog == 0 {
		m.log.Error("it cannot say how it is", "err", err)
		return
	}
	var where strings.Builder
	if profile := pprof.Lookup("goroutine"); profile != nil {
		err = errors.Join(err, profile.WriteTo(&where, 1))
	}
	m.log.Error("it cannot say how it is, and its service manager will end it", "err", err, "watchdog", m.watchdog.String(), "goroutines", where.String())
}
