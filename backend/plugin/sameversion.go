package plugin

import (
	"context"
	"fmt"
)

// Restart is like Reload, but releases the version that runs, whichever is configured. That lets a plugindata.Return
// change only the data.
func (s *Supervisor) Restart(ctx context.Context) error {
	return s.request(reload{ctx: ctx, same: true})
}

// releaseSame carries out a Restart, and returns the instance that serves afterwards.
func (s *Supervisor) releaseSame(ctx context.Context, old *instance) (*instance, error) {
	if s.current == nil { // it has never started, as when it waits for its data
		return s.applySource(ctx, reload{inPlace: true}, old)
	}

	if err := s.claimDir(); err != nil {
		return old, fmt.Errorf("the running version could not start again: %w", err)
	}
	if err := s.current.preserve(s.cfg.TempDir); err != nil {
		return old, fmt.Errorf("the running version could not start again: %w", err)
	}
	if err := s.current.check(); err != nil {
		return old, fmt.Errorf("the running version could not start again: %w", err)
	}
	i, err := s.replace(ctx, s.current.use(), s.newAttempt(ctx, old))
	if err == nil {
		s.confirm()
	}
	return i, err
}
