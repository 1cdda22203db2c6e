package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/internal/tomlconf"
)

// A version that is configured need not be the one that runs: it may have been refused, or withdrawn by
// Rollback. This file returns to stored versions, at a start and on request.

var errNoEarlierVersion = errors.New("no other version is stored: put the wanted program at the service's path, and reload")

// Rollback replaces the configured program with the last confirmed one that differs from it, as Reload would.
// That lasts across restarts, until Reload is called or another program is configured. It needs Config.Dir.
func (s *Supervisor) Rollback(ctx context.Context) error {
	return s.request(reload{ctx: ctx, back: true})
}

// RollbackTarget returns the checksum of the program that Rollback would run.
func (s *Supervisor) RollbackTarget() (sha256 string, err error) {
	configured, target, err := s.resolveRollback()
	if err != nil {
		return "", err
	}
	configured.release()
	target.release()
	return target.sum, nil
}

// resolveRollback returns the configured version and the one to return to. The caller must release both.
func (s *Supervisor) resolveRollback() (configured, target *spec, err error) {
	configured, err = s.source.Load().resolve()
	if err != nil {
		return nil, nil, err
	}
	target = s.archive().before(configured.sum)
	if target == nil {
		configured.release()
		return nil, nil, fmt.Errorf("plugin %s: %w", s.cfg.Name, errNoEarlierVersion)
	}
	target.overrideLimits(configured.limits)
	return configured, target, nil
}

// overrideLimits gives a stored version the limits that are set now. It keeps its own for the others.
func (s *spec) overrideLimits(now Limits) {
	s.limits = Limits{
		MemoryMiB: cmp.Or(now.MemoryMiB, s.limits.MemoryMiB),
		OpenFiles: cmp.Or(now.OpenFiles, s.limits.OpenFiles),
		Processes: cmp.Or(now.Processes, s.limits.Processes),
		Streams:   cmp.Or(now.Streams, s.limits.Streams),
	}
}

// rollBack carries out a Rollback, and returns the instance that serves afterwards.
func (s *Supervisor) rollBack(ctx context.Context, i *instance) (*instance, error) {
	configured, target, err := s.resolveRollback()
	if err != nil {
		return i, err
	}
	defer configured.release()
	defer target.release()

	isRunning := i != nil && i.spec.sum == target.sum
	if isRunning && s.data().IsReturning() {
		return i, errors.New("the earlier version runs already: restore the data without --rollback")
	}
	if err := s.store.CheckNoLink(); err != nil {
		return i, err
	}
	if !isRunning {
		err = s.withSettings(target, configured.settings, func() (err error) {
			i, err = s.replace(ctx, target.use(), s.newAttempt(ctx, i))
			return err
		})
		if err != nil {
			return i, err
		}
	}
	if err := s.archive().setWithdrawn(configured.sum); err != nil {
		return i, fmt.Errorf("the earlier version runs, but a restart would undo that: %w", err)
	}
	s.confirm()
	return i, nil
}

// withSettings calls start with the current settings in a stored version, since they may hold a newer
// protection. Only if the program rejects them does it get its own again, provided that they admit the same
// visitors.
func (s *Supervisor) withSettings(stored *spec, current string, start func() error) error {
	own := stored.settings
	stored.settings = current
	err := start()
	if own != current && errors.Is(err, ErrSettings) && sameAccessLists(own, current) {
		s.log.Warn("stored version rejects the current settings; using its own", "err", err)
		stored.settings = own
		err = start()
	}
	return err
}

// sameAccessLists reports whether two settings have the same lists of visitors, under the proxy's keys.
func sameAccessLists(a, b string) bool {
	first, _ := tomlconf.ParseTable(a) // invalid settings have no lists
	second, _ := tomlconf.ParseTable(b)
	return !slices.ContainsFunc(accesslist.Settings(), func(key string) bool { return !reflect.DeepEqual(first[key], second[key]) })
}

// pagesFail starts a version without visitors, and reports whether it runs but fails its pages.
func (s *Supervisor) pagesFail(ctx context.Context, stored *spec) bool {
	i, err := s.launch(ctx, stored)
	if err != nil {
		return false
	}
	defer i.stop()
	i.setState(Candidate)
	t := trial.Trial{Candidates: []trial.Candidate{{Service: i, IsNewProcess: true}}}
	return s.awaitPorts(ctx, i, attempt{atStart: true}) == nil && t.CheckPages(ctx) != nil
}

// resolveAllowed is like Config.resolve, but replaces a program that was withdrawn.
func (s *Supervisor) resolveAllowed(source *Config) (*spec, error) {
	configured, err := source.resolve()
	if err != nil || configured.sum != s.archive().withdrawn() {
		return configured, err
	}
	stored := s.archive().before(configured.sum)
	if stored == nil {
		return configured, nil
	}
	stored.settings = configured.settings
	stored.overrideLimits(configured.limits)
	configured.release()
	return stored, nil
}

// startFirst starts the first instance of a call of Serve: the configured version or, if that is refused, the
// confirmed one.
func (s *Supervisor) startFirst(ctx context.Context) (*instance, error) {
	if err := s.claimDir(); err != nil {
		return nil, err
	}
	next, err := s.resolveAllowed(s.source.Load())
	if err != nil {
		return nil, err
	}
	defer next.release()
	confirmed, committed := s.lastVersion()
	defer confirmed.release()
	defer s.ports.hold()()

	// A crash may have come between the commit of a release and its confirmation.
	isKnown := committed == next.sum || (confirmed != nil && confirmed.sum == next.sum)
	isFirst := confirmed == nil && s.replicatedProgram() == ""
	var i *instance
	if isKnown || isFirst {
		i, err = s.launch(ctx, next)
	} else {
		i, err = s.tryAtStart(ctx, next, confirmed)
	}
	switch {
	case err == nil:
		s.setCurrent(next.use())
		s.activate(i)
		s.confirm()
		s.pruneCommands()
		return i, nil
	case errors.Is(err, plugindata.ErrVanished):
		return nil, err
	case confirmed == nil, ctx.Err() != nil, committed != "" && committed != confirmed.sum:
		return nil, err
	}

	s.log.Error("cannot start plugin; returning to the confirmed version", "err", err)
	fallbackErr := s.withSettings(confirmed, next.settings, func() (err error) {
		i, err = s.launch(ctx, confirmed)
		return err
	})
	if fallbackErr != nil {
		return nil, err
	}
	s.setCurrent(confirmed.use())
	s.keep(err)
	return i, nil
}

// lastVersion returns the stored version that may run on the data, or nil, and the checksum of the program to which the
// data has been committed, or "". Replicated data names its own, since it may have had releases on other machines.
func (s *Supervisor) lastVersion() (confirmed *spec, committed string) {
	program := s.replicatedProgram()
	if program == "" {
		return s.archive().open(confirmedEntry), s.store.Committed()
	}
	return s.archive().find(func(sum string) bool { return sum == program }), program
}

func (s *Supervisor) replicatedProgram() string {
	if keeper := s.store.Keeper(); keeper != nil {
		return keeper.Program()
	}
	return ""
}

// tryAtStart runs the trial of a version that was put in place while no process ran. confirmed may be nil.
func (s *Supervisor) tryAtStart(ctx context.Context, next, confirmed *spec) (i *instance, err error) {
	defer s.beginPause(errPausedForRelease)()
	var plan *plugindata.Plan
	if s.needsCopy(next) {
		plan, err = s.planCopy(next)
		if err != nil {
			return nil, err
		}
	}
	i, err = s.try(ctx, next, s.startAttempt(plan))
	isNoWorse := errors.Is(err, trial.ErrPages) && confirmed != nil && s.pagesFail(ctx, confirmed) // their database may still be starting
	if !isNoWorse {
		return i, err
	}
	if plan == nil {
		return s.launch(ctx, next)
	}

	plan, err = s.planCopy(next) // the displaced files have taken room
	if err == nil {
		i, err = s.launchRelease(ctx, next, plan)
	}
	if err != nil {
		return nil, err
	}
	return i, s.commit(i)
}

// confirm stores the current version.
func (s *Supervisor) confirm() {
	if s.cfg.Dir == "" {
		return
	}
	err := s.storeCurrent()
	if errors.Is(err, ErrChecksum) { // the next program was moved into place meanwhile
		err = s.storeCurrent()
	}
	if err != nil {
		s.log.Warn("cannot store the confirmed version", "err", err)
		return
	}
	if err := s.store.SetNamedPaths(s.current.namedPaths()); err != nil {
		s.log.Warn("cannot store the paths that the settings name", "err", err)
	}
	if i := s.running(); i != nil {
		i.recordData()
	}
	if err := s.logRemoved(s.store.Keep()); err != nil {
		s.log.Warn("cannot keep the copy of the data", "err", err)
	}
}

// storeCurrent puts the current version into the archive, from a copy if its path has another program.
func (s *Supervisor) storeCurrent() error {
	if err := s.current.preserve(s.cfg.TempDir); err != nil {
		return err
	}
	return s.archive().confirm(s.current)
}
