package replica

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/replica/changes"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// These functions read the files of a member that is not running.

// Recover checks out the newest whole cut of a closed member to the directory data, after its group has lost the majority
// for good. Found then makes a new group of that. The cut may be one that was never committed, and later ones may exist
// on other machines.
//
// Like raft.RecoverCluster, it applies the whole log, but to a copy: until the new group is formed, the old one may return.
func Recover(ctx context.Context, c Config, data string) (Cut, error) {
	if err := c.complete(); err != nil {
		return Cut{}, err
	}
	f, err := openFiles(&c, c.Dir)
	if err != nil {
		return Cut{}, err
	}
	defer f.close()

	path, err := f.copyTree(&c)
	if err != nil {
		return Cut{}, err
	}
	defer os.Remove(path)
	tree, err := cutfile.Open(path)
	if err != nil {
		return Cut{}, err
	}
	defer tree.Close()

	if err := replay(ctx, f.log, tree); err != nil {
		return Cut{}, err
	}
	if tree.Head().Cuts == 0 {
		return Cut{}, fmt.Errorf("%s: %w", c.Dir, ErrNotCurrent)
	}
	return cutOf(tree.Head()), tree.View(func(r *cutfile.Reader) error { return r.Checkout(ctx, data) })
}

func replay(ctx context.Context, log *logFile, tree *cutfile.File) error {
	_, last := log.bounds()
	for index := tree.Head().Index + 1; index <= last; index++ {
		if err := ctx.Err(); err != nil {
			return err
		}

		var e raft.Log
		if err := log.entry(index, &e); err != nil {
			return err
		}
		if err := tree.Apply(recordsOf(&e)); err != nil {
			return err
		}
	}
	return nil
}

var errDiffers = errors.New("the directory differs")

// Differs reports whether the directory data differs from a closed member's last cut, in which case a checkout would discard
// something. After a clean stop of the holder, that can only be an operator's change.
func Differs(c Config, data string) (bool, error) {
	if err := c.complete(); err != nil {
		return false, err
	}
	f, err := openFiles(&c, c.Dir)
	if err != nil {
		return false, err
	}
	defer f.close()

	tracker, err := changes.Watch(data, f.tree)
	if err != nil {
		return false, err
	}
	defer tracker.Close()

	_, err = tracker.Cut(func(cutfile.Op) error { return errDiffers })
	if errors.Is(err, errDiffers) {
		return true, nil
	}
	return false, err
}
