package setup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/statedir"
)

// A stateCreation is the part of a change that creates the state directory.
type stateCreation struct {
	dir   string
	owner owner
}

// create works in a temporary directory, so that an interruption leaves no half state in place. It acts as the
// parent's owner, who could replace that directory by a link.
func (c stateCreation) create(write func(dir string) error) (err error) {
	temp := c.dir + ".restoring"
	if err := os.RemoveAll(temp); err != nil {
		return err
	}
	leave, err := statedir.Enter(temp, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, leave()) }()

	if err := errors.Join(os.MkdirAll(filepath.Dir(temp), 0o755), os.Mkdir(temp, 0o700)); err != nil {
		return err
	}
	defer os.RemoveAll(temp)

	staged := filepath.Join(temp, "state")
	if err := write(staged); err != nil {
		return err
	}
	if err := c.handOver(staged); err != nil {
		return err
	}
	return atomicfile.Move(staged, c.dir)
}

// handOver gives the unit's user a directory that root has written.
func (c stateCreation) handOver(dir string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Lchown(path, c.owner.uid, c.owner.gid))
	})
}

func (c stateCreation) revert() error { return os.RemoveAll(c.dir) }
