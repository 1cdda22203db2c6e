package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/replica"
)

// This file finds the members' directories, and removes those of earlier groups.

const (
	// copiesName is the folder in a service's directory that has them.
	copiesName = "replica"
	// nameFormat names a group and its directory, by its number and its ID.
	nameFormat = "%d-%016x"
	// damagedSuffix marks files that no longer open, until their replacement has a copy.
	damagedSuffix = ".damaged"
)

// A copyDir is the directory of this machine's member of a group.
type copyDir struct {
	number, id uint64
	store      *plugindata.Store
}

func nameOfNumber(number uint64) string { return "group " + strconv.FormatUint(number, 10) }

func (c copyDir) name() string { return fmt.Sprintf(nameFormat, c.number, c.id) }

func (c copyDir) path() string { return filepath.Join(c.store.Dir(), copiesName, c.name()) }

func (c copyDir) config(machine string, log *slog.Logger) replica.Config {
	return replica.Config{Dir: c.path(), Group: c.name(), Machine: machine, Logger: log}
}

// findCopies returns those in a site's directory, the oldest first.
func findCopies(siteDir string) []copyDir { return findWithSuffixes(siteDir, "") }

// findRemains also returns the copies that were set aside, or that a crash has left in part.
func findRemains(siteDir string) []copyDir {
	return findWithSuffixes(siteDir, "", damagedSuffix, replica.PartialSuffix)
}

func findWithSuffixes(siteDir string, suffixes ...string) (copies []copyDir) {
	for _, store := range plugindata.AllIn(siteDir) {
		entries, _ := os.ReadDir(filepath.Join(store.Dir(), copiesName)) // most services have none
		for _, entry := range entries {
			c := copyDir{store: store}
			_, err := fmt.Sscanf(entry.Name(), nameFormat, &c.number, &c.id)
			suffix, hasName := strings.CutPrefix(entry.Name(), c.name())
			if err == nil && hasName && slices.Contains(suffixes, suffix) {
				copies = append(copies, c)
			}
		}
	}
	slices.SortFunc(copies, func(a, b copyDir) int { return cmp.Compare(a.number, b.number) })
	return copies
}

// isUnknownTo reports whether c is of a later group than the cluster has recorded, as after a restore of its state.
func (c copyDir) isUnknownTo(g *controlpb.Group) bool {
	return c.number > g.GetNumber() || (c.number == g.GetNumber() && c.id != g.GetId())
}

// isObsolete reports whether the site has gone on without c. A group that is being founded may still need it.
func (c copyDir) isObsolete(g *controlpb.Group) bool {
	switch g.GetState() {
	case controlpb.Group_STATE_DISSOLVED:
		return !c.isUnknownTo(g)
	case controlpb.Group_STATE_FORMED:
		return c.number < g.GetNumber()
	}
	return false
}

// remove deletes the directory and its remains. No crash leaves it in part under its name.
func (c copyDir) remove() error {
	if err := c.setAside(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err := errors.Join(os.RemoveAll(c.path()+damagedSuffix), os.RemoveAll(c.path()+replica.PartialSuffix))
	_ = os.Remove(filepath.Dir(c.path())) // it may have another group's
	return err
}

func (c copyDir) setAside() error {
	if err := os.RemoveAll(c.path() + damagedSuffix); err != nil {
		return err
	}
	return os.Rename(c.path(), c.path()+damagedSuffix)
}

// lacksCut reports whether an error of replica.Recover means that the member has no data that could be read.
func lacksCut(err error) bool {
	return errors.Is(err, replica.ErrNotCurrent) || errors.Is(err, replica.ErrDamaged) || errors.Is(err, replica.ErrForeign)
}

// keep makes the member's data an unmerged copy. The site may have gone on from an older one.
func (c copyDir) keep(ctx context.Context, machine string, log *slog.Logger) error {
	path, err := c.store.KeepUnmerged(func(dir string) error {
		return replica.Recover(ctx, c.config(machine, log), func(replica.Cut) (string, error) { return dir, nil })
	})
	switch {
	case err == nil:
		log.Warn("replicated data kept, since the site has gone on without it", "dir", path)
	case lacksCut(err):
		return nil
	}
	return err
}

// retireDelay is the delay after a failure to remove an obsolete copy, as on a full disk.
const retireDelay = time.Minute

// retireLocked begins to remove an obsolete copy, if there is one that no session has open.
func (a *Agent) retireLocked() {
	f := a.facts
	if f.Group == nil {
		return
	}

	copies := findRemains(a.config.Dir)
	at := slices.IndexFunc(copies, func(c copyDir) bool { return c.isObsolete(f.Group) })
	isEnding := a.session != nil && a.session.ctx.Err() != nil
	if at < 0 || isEnding || a.isRetiring || time.Now().Before(a.retireAt) || a.ctx.Err() != nil {
		return
	}

	a.isRetiring = true
	a.tasks.Go(func() {
		err := a.retire(copies[at], f)
		a.update(func() {
			a.isRetiring = false
			if err != nil {
				a.retireAt = time.Now().Add(retireDelay)
			}
		})
		if err != nil && a.ctx.Err() == nil {
			a.config.Logger.Warn("cannot remove the files of an earlier replication", "dir", copies[at].path(), "err", err)
		}
	})
}

func (a *Agent) retire(c copyDir, f Facts) error {
	if wasDissolved := c.id == f.Group.GetId(); !wasDissolved && userfile.Exists(c.path()) {
		if err := c.keep(a.ctx, f.Self, a.config.Logger); err != nil {
			return err
		}
	}
	if f.Group.GetState() == controlpb.Group_STATE_DISSOLVED {
		if err := c.store.ForgetCheckout(); err != nil {
			return err
		}
	}
	return c.remove()
}
