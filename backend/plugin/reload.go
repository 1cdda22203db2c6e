package plugin

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

type reload struct {
	ctx    context.Context
	result chan error // buffered
}

// Reload rereads the program and settings that the Config names, and replaces the running instance
// even if nothing has changed. The new instance starts alongside the old one. Once the new instance
// is ready and has opened the same ports, or after a grace period, it receives new and unaccepted
// streams, and the old instance drains. If the new instance does not become ready, the old instance
// keeps serving and the error gives the reason. If no instance is running, Reload starts one
// immediately.
//
// Reload returns once the new instance serves; the old one may still be draining. It fails with
// ErrNotServing unless Serve is running.
func (s *Supervisor) Reload(ctx context.Context) error {
	s.mu.Lock()
	serving, closing := s.serving, s.closing
	s.mu.Unlock()
	if !serving {
		return fmt.Errorf("reload plugin %s: %w", s.cfg.Name, ErrNotServing)
	}
	r := reload{ctx, make(chan error, 1)}
	select {
	case s.reloads <- r:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-closing.Done():
		return fmt.Errorf("reload plugin %s: %w", s.cfg.Name, ErrNotServing)
	}
	return <-r.result
}

// replace starts a new instance to replace old, and returns it. On failure it returns old and an
// error.
func (s *Supervisor) replace(ctx context.Context, old *instance, current **spec) (*instance, error) {
	next, err := s.cfg.resolve()
	if err != nil {
		return old, fmt.Errorf("reload failed; the old process keeps serving: %w", err)
	}
	i, err := s.launch(ctx, next)
	if err == nil {
		i.setState(Candidate)
		err = s.awaitPorts(ctx, i, old)
	}
	if err != nil {
		s.log.Error("cannot replace plugin; the old process keeps serving", "err", err)
		next.release()
		return old, fmt.Errorf("reload failed; the old process keeps serving: %w", err)
	}
	(*current).release()
	*current = next
	s.activate(i)
	s.log.Info("plugin replaced; draining the old process", "pid", i.pid(), "old_pid", old.pid(), "limit", s.cfg.DrainLimit)
	old.drain(s.cfg.DrainLimit)
	s.mu.Lock()
	s.reloaded++
	s.mu.Unlock()
	return i, nil
}

// awaitPorts waits until a new instance has opened the old one's ports, or portGrace has passed. It
// fails if the new one exits.
func (s *Supervisor) awaitPorts(ctx context.Context, i, old *instance) error {
	timeout := time.NewTimer(s.timing.portGrace)
	defer timeout.Stop()
	for !s.ports.hasOpenedAll(i, old) {
		select {
		case <-i.opened:
		case <-old.done:
			return nil
		case <-timeout.C:
			s.log.Warn("new plugin process has not opened all previous ports; taking over anyway")
			return nil
		case <-i.closing:
			<-i.done
			return fmt.Errorf("new process exited: %w", cmp.Or(i.err, errServiceDone))
		case <-ctx.Done():
			i.kill(errStopped)
			<-i.done
			return context.Cause(ctx)
		}
	}
	return nil
}
