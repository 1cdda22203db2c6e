package replica

import (
	"context"
	"fmt"
	"os"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// Recover checks out the newest whole cut of a closed member to the directory that place returns, after its group has
// lost the majority for good. Found then makes a new group of that. The cut may be one that was never committed, and later ones may exist
// on other machines.
//
// Like raft.RecoverCluster, it applies the whole log, but to a copy: until the new group is formed, the old one may return.
func Recover(ctx context.Context, c Config, place func(Cut) (dir string, err error)) error {
	if err := c.complete(); err != nil {
		return err
	}
	f, err := openFiles(&c, c.Dir)
	if err != nil {
		return err
	}
	defer f.close()

	path, err := f.copyTree(&c)
	if err != nil {
		return err
	}
	defer os.Remove(path)
	tree, err := cutfile.Open(path)
	if err != nil {
		return err
	}
	defer tree.Close()

	if err := replay(ctx, f.log, tree); err != nil {
		return err
	}
	if tree.Head().Cuts == 0 {
		return fmt.Errorf("%s: %w", c.Dir, ErrNotCurrent)
	}

	dir, err := place(cutOf(tree.Head()))
	if err != nil {
		return err
	}
	return tree.View(func(r *cutfile.Reader) error { return r.Checkout(ctx, dir) })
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
