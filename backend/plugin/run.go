package plugin

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

// A backoff computes the delay before the next start.
type backoff struct {
	first, limit time.Duration // initial and maximum delay
	stable       time.Duration // an instance that ran this long resets the backoff

	failures int
}

// next returns the delay before a restart, given how long the instance ran. The delay is zero after
// the first failure, and then doubles each time. Jitter reduces it by up to a quarter.
func (b *backoff) next(ran time.Duration) time.Duration {
	if ran >= b.stable {
		b.failures = 0
	}
	b.failures++
	if b.failures == 1 {
		return 0
	}
	wait := b.limit
	if n := b.failures - 2; n < 30 {
		wait = min(wait, b.first<<n)
	}
	return wait - time.Duration(rand.Int64N(int64(wait)/4+1))
}

// run starts one instance after another, until ctx is canceled or the service finishes.
func (s *Supervisor) run(ctx context.Context) error {
	var spec *spec // nil until there is something to run
	defer func() { spec.release() }()
	pause := s.timing.backoff
	var request *reload // answered by the next start
	for first := true; ; first = false {
		began := time.Now()
		err := s.runOnce(ctx, &spec, request)
		request = nil
		switch {
		case errors.Is(err, errServiceDone):
			s.log.Info("plugin service finished")
			return nil
		case ctx.Err() != nil:
			return nil
		case first && s.cfg.MustStart && errors.Is(err, errStart):
			return err
		}
		if request, err = s.wait(ctx, pause.next(time.Since(began))); err != nil {
			return nil
		}
		s.mu.Lock()
		s.restarts++
		s.mu.Unlock()
	}
}

// errStart wraps the errors of a failed start.
var errStart = errors.New("the plugin was not started")

// runOnce runs one instance and any instances that replace it by a reload. It resolves the spec
// again if there is no current spec or request is not nil, and it replies to request.
func (s *Supervisor) runOnce(ctx context.Context, current **spec, request *reload) error {
	i, err := s.startOnce(ctx, current, request != nil)
	if request != nil {
		request.result <- err
	}
	if err != nil {
		if ctx.Err() == nil {
			s.log.Error("cannot start plugin", "err", err)
			s.noteFailure(err)
		}
		return fmt.Errorf("%w: %w", errStart, err)
	}
	s.activate(i)
	return s.supervise(ctx, i, current)
}

func (s *Supervisor) startOnce(ctx context.Context, current **spec, reresolve bool) (*instance, error) {
	if *current == nil || reresolve {
		next, err := s.cfg.resolve()
		if err != nil {
			return nil, err
		}
		(*current).release()
		*current = next
	}
	return s.launch(ctx, *current)
}

func (s *Supervisor) noteFailure(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastExit.At.IsZero() || s.lastExit.Reason != err.Error() {
		s.lastExit = Exit{At: time.Now(), Reason: err.Error(), Lines: s.lastExit.Lines}
	}
}

// supervise waits until an instance and its replacements have exited.
func (s *Supervisor) supervise(ctx context.Context, i *instance, current **spec) error {
	for {
		select {
		case <-i.done:
			if i.err == nil {
				return errServiceDone
			}
			return i.err
		case r := <-s.reloads:
			var err error
			i, err = s.replace(r.ctx, i, current)
			r.result <- err
		case <-ctx.Done():
			s.log.Info("draining plugin", "limit", s.cfg.DrainLimit)
			i.drain(s.cfg.DrainLimit)
			<-i.done
			return nil
		}
	}
}

// wait waits before a restart. A Reload interrupts the wait, and is returned so that the next start
// can reply to it.
func (s *Supervisor) wait(ctx context.Context, pause time.Duration) (*reload, error) {
	s.mu.Lock()
	s.nextStart = time.Now().Add(pause)
	s.mu.Unlock()
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil, nil
	case r := <-s.reloads:
		return &r, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
