package plugin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/lib/plugindata"
)

// Two processes never use a plugin's data concurrently, and a refused release leaves it as it was.

// aloneDrainLimit replaces the drain limit while nobody can serve.
const aloneDrainLimit = 2 * time.Second

// data returns the directory whose data needs care, or "".
func (s *Supervisor) data() plugindata.Dir {
	if s.source.Load().UnmanagedData {
		return ""
	}
	return plugindata.Dir(s.cfg.Dir)
}

// tryAlone is like try, but first stops the old instance. New streams wait meanwhile. If the new version is
// refused, it returns the error together with a new instance of current, or nil if that fails too, or
// the Supervisor is shutting down.
func (s *Supervisor) tryAlone(ctx context.Context, next, current *spec, a attempt) (*instance, error) {
	if a.copiesData {
		if err := plugindata.Dir(s.cfg.Dir).CheckRoom(); err != nil {
			return a.old, err
		}
	}
	defer s.ports.hold()()
	defer s.beginPause()()
	s.log.Info("plugin has data; stopping it before the new process starts")
	s.stopInstances()

	a.alone = true
	i, err := s.try(ctx, next, a)
	if err == nil || a.old == nil || s.serveCtx.Err() != nil {
		return i, err
	}

	s.keep(current, err)
	i, restartErr := s.launch(s.serveCtx, current) // ctx ends if the reload is canceled
	if restartErr != nil {
		return nil, fmt.Errorf("%w; the old version does not start again: %w", err, restartErr)
	}
	s.activate(i)
	return i, err
}

// launchRelease is like launch, but may copy the data first.
func (s *Supervisor) launchRelease(ctx context.Context, next *spec, copiesData bool) (*instance, error) {
	if !copiesData {
		return s.launch(ctx, next)
	}
	dir := plugindata.Dir(s.cfg.Dir)
	if err := dir.Restore(); err != nil {
		return nil, err
	}
	if err := dir.Begin(); err != nil {
		return nil, err
	}
	i, err := s.launchOnData(ctx, next)
	if err != nil {
		return nil, s.undoRelease(false, err)
	}
	return i, nil
}

// beginPause makes the lack of a process count as busy, so that a long migration moves no live copy.
func (s *Supervisor) beginPause() (end func()) {
	s.pauses.Add(1)
	return func() { s.pauses.Add(-1) }
}

// stop drains an instance briefly, and waits until it has exited.
func (i *instance) stop() {
	i.drain(min(aloneDrainLimit, i.s.cfg.DrainLimit))
	<-i.done
}

// stopInstances stops all instances, including those that still drain.
func (s *Supervisor) stopInstances() {
	s.mu.Lock()
	all := slices.Clone(s.instances)
	s.mu.Unlock()
	for _, i := range all {
		i.stop()
	}
}

// expose is called before a visitor's stream or datagram reaches an instance, which is killed after an error.
func (i *instance) expose() error {
	if i.exposed.Load() {
		return nil
	}
	i.exposeMu.Lock()
	defer i.exposeMu.Unlock()
	if err := context.Cause(i.ctx); err != nil {
		return err
	}
	if err := plugindata.Dir(i.s.cfg.Dir).Expose(i.spec.sum); err != nil {
		i.kill(fmt.Errorf("record the release: %w", err))
		return err
	}
	i.exposed.Store(true)
	return nil
}

// killUnexposed kills an instance that has had no visitor, waits until it has exited, and reports whether it did.
func (i *instance) killUnexposed() bool {
	i.exposeMu.Lock()
	exposed := i.exposed.Load()
	if !exposed {
		i.kill(errStopped)
	}
	i.exposeMu.Unlock()
	if !exposed {
		<-i.done
	}
	return !exposed
}

// undoRelease restores the data after a refusal, or else adds the place of its copy to the reason.
func (s *Supervisor) undoRelease(exposed bool, reason error) error {
	if exposed {
		return s.keepCopy(reason)
	}
	return errors.Join(reason, plugindata.Dir(s.cfg.Dir).Restore())
}

// keepCopy is called when an older version is to run on data that a release has changed for visitors.
func (s *Supervisor) keepCopy(reason error) error {
	path, err := plugindata.Dir(s.cfg.Dir).Keep()
	if path == "" || err != nil {
		return errors.Join(reason, err)
	}
	s.log.Warn("visitors have used the refused release, so its data stays; keeping the earlier data", "dir", path)
	return fmt.Errorf("%w; visitors have used that release, so its data stays, and the earlier data is in %s", reason, path)
}

// dirUsers maps each Config.Dir to the dirUser that has it. A service that was removed may still drain when another
// of its name starts.
var dirUsers sync.Map

type dirUser struct {
	*Supervisor
	stopping <-chan struct{}
	done     chan struct{}
}

var errDataInUse = errors.New("another process of the service is using its data")

// claimDir makes this Supervisor the only one whose processes use the data. It cuts short a predecessor's drain.
func (s *Supervisor) claimDir() error {
	if s.claim != nil || s.cfg.Dir == "" {
		return nil
	}
	claim := &dirUser{s, s.serveCtx.Done(), make(chan struct{})}
	for {
		stored, isTaken := dirUsers.LoadOrStore(s.cfg.Dir, claim)
		if !isTaken {
			s.claim = claim
			return nil
		}
		if !s.data().HasData() {
			dirUsers.Store(s.cfg.Dir, claim)
			s.claim = claim
			return nil
		}

		other := stored.(*dirUser)
		select {
		case <-other.stopping:
		case <-time.After(2 * aloneDrainLimit):
			return errDataInUse
		}
		other.stopInstances()
		<-other.done
	}
}

// releaseDir is called once all processes have exited.
func (s *Supervisor) releaseDir() {
	if s.claim != nil {
		dirUsers.CompareAndDelete(s.cfg.Dir, s.claim)
		close(s.claim.done)
		s.claim = nil
	}
}
