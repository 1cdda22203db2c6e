package replication

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/raftstate/replica"
)

// A machine that has failed to found a group declines another for a time that doubles, since each attempt stops the plugin.
const (
	minRefusalTime = time.Minute
	maxRefusalTime = time.Hour
)

// A refusal is the last failure to found a group, after which the site goes on without one.
type refusal struct {
	id    uint64
	at    time.Time
	lasts time.Duration
	err   error
}

// next returns the refusal after a further failure.
func (r refusal) next(id uint64, err error) refusal {
	return refusal{id: id, at: time.Now(), lasts: min(max(2*r.lasts, minRefusalTime), maxRefusalTime), err: err}
}

func (r refusal) isInForce() bool { return time.Since(r.at) < r.lasts }

func (a *Agent) hasRefused(id uint64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.refusal.id == id
}

// Check returns why a service's data cannot be replicated, or nil. If this machine has the live copy, it reads its directories.
func Check(store *plugindata.Store, scope plugindata.Scope, isLive bool) error {
	inventory := store.Inventory(scope)
	if named := inventory.Savable(); len(named) > 0 {
		return fmt.Errorf("%s lies outside the state directory: keep it there; if the plugin only reads it, run chmod a-w on it", named[0])
	}
	if !isLive {
		return nil
	}

	contents := inventory.Contents()
	if err := contents.CheckPortable(); err != nil {
		return err
	}
	if store.Keeper() != nil { // it may outgrow the limits
		return nil
	}

	tree := contents.Tree
	if tree.Content > replica.MaxBytes || tree.Files > replica.MaxNames {
		return fmt.Errorf("%s has %d MiB in %d files: %w", store.Data(), tree.Content>>20, tree.Files, replica.ErrTooLarge)
	}
	needed := replica.RoomFor(tree.Bytes)
	if free, known := dircopy.Free(store.Dir()); known && free < needed {
		return fmt.Errorf("its copy needs %d MiB in %s, but %d MiB are free: make room", needed>>20, store.Dir(), free>>20)
	}
	return nil
}

// found makes the member's files of the state directory, or after a forced choice of the previous group's copy.
func (s *session) found(f Facts) error {
	if err := s.awaitStop(s.ctx); err != nil {
		return err
	}

	var program string
	switch isForced := f.Copy == 0; {
	case isForced:
		var err error
		if program, err = s.recoverPrevious(); err != nil {
			return fmt.Errorf("recover the replicated data: %w", err)
		}
	case !f.ShowsLiveCopy:
		return errors.New("this machine cannot show the live copy: mount its volume, or put its directory back")
	}

	err := s.importFiles(program)
	s.agent.update(func() {
		switch {
		case err == nil:
			s.agent.refusal = refusal{}
		case s.ctx.Err() == nil:
			s.agent.refusal = s.agent.refusal.next(s.id, err)
		}
	})
	return err
}

func (s *session) importFiles(program string) error {
	if _, err := s.store.Restore(); err != nil {
		return err
	}
	if err := errors.Join(s.store.CheckData(), os.MkdirAll(s.store.Data(), 0o700)); err != nil {
		return err
	}
	data, err := filepath.EvalSymlinks(s.store.Data())
	if err != nil {
		return err
	}

	if err := replica.Found(s.ctx, s.config(s.self, s.log), data, program); err != nil {
		return err
	}
	s.log.Info("first copy of the replicated data made")
	return s.store.AdoptCheckout()
}

// recoverPrevious puts the newest data that this machine has into the state directory, and returns the checksum of its
// program. Files that a restore has put there stay, and so do any others if there is no copy.
func (s *session) recoverPrevious() (program string, err error) {
	copies := slices.DeleteFunc(findCopies(s.agent.config.Dir), func(c copyDir) bool { return c.store != s.store })
	if len(copies) == 0 || s.store.IsRestored(nameOfNumber(s.number-1)) {
		return "", s.store.ForgetData()
	}

	previous := copies[len(copies)-1]
	var cut replica.Cut
	err = replica.Recover(s.ctx, previous.config(s.self, s.log), func(c replica.Cut) (string, error) {
		cut = c
		return s.beginCheckout()
	})
	if lacksCut(err) && cut.Time.IsZero() {
		return "", s.store.ForgetData()
	}
	if err != nil {
		return "", err
	}

	s.log.Warn("site continues from this machine's copy of the replicated data", "written", cut.Time)
	if err := dircopy.Sync(s.store.Data()); err != nil {
		return "", err
	}
	return cut.Label, previous.remove()
}
