package replica

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// The entries of Config.Dir.
const (
	treeName    = "files.db"
	logName     = "raft.db"
	tempName    = "tmp"     // emptied at each start
	damagedName = "damaged" // exists once a start has found damage
)

// The keys of a member's identity, which is stored with its log, so that both are lost together.
const (
	keyID      = "OneleaseMember"
	keyGroup   = "OneleaseGroup"
	keyMachine = "OneleaseMachine"
)

// files are a member's open files.
type files struct {
	dir  string
	id   raft.ServerID
	tree *cutfile.File
	log  *logFile
}

// createFiles makes the files of a member with a new ID, which appear whole or not at all. fill may write to them before.
func createFiles(c *Config, fill func(*files) error) error {
	if _, err := os.Lstat(c.Dir); err == nil {
		return &fs.PathError{Op: "create member", Path: c.Dir, Err: fs.ErrExist}
	}

	dir := filepath.Clean(c.Dir) + PartialSuffix
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	if err := cutfile.Create(filepath.Join(dir, treeName)); err != nil {
		return err
	}
	identity := map[string]string{keyID: strings.ToLower(rand.Text()), keyGroup: c.Group, keyMachine: c.Machine}
	if err := createLog(filepath.Join(dir, logName), identity); err != nil {
		return err
	}

	f, err := openFiles(c, dir)
	if err != nil {
		return err
	}
	err = fill(f)
	if err := errors.Join(err, f.close()); err != nil {
		return err
	}

	if err := disk.Sync(dir); err != nil {
		return err
	}
	return atomicfile.Move(dir, c.Dir)
}

// openFiles opens and verifies the files in dir.
func openFiles(c *Config, dir string) (*files, error) {
	if _, err := os.Stat(dir); err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(dir, damagedName)); err == nil {
		return nil, fmt.Errorf("open %s: %w", dir, ErrDamaged)
	}

	f := &files{dir: dir}
	if err := f.open(c); err != nil {
		f.noteDamage(err)
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *files) open(c *Config) (err error) {
	f.log, err = openLog(filepath.Join(f.dir, logName))
	if err != nil {
		return err
	}
	if err := f.readIdentity(c); err != nil {
		return err
	}
	f.tree, err = cutfile.Open(filepath.Join(f.dir, treeName))
	if err != nil {
		return err
	}

	if err := os.RemoveAll(filepath.Join(f.dir, tempName)); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(f.dir, tempName), 0o700); err != nil {
		return err
	}
	_, err = f.log.align(f.tree.Head().Position)
	return err
}

func (f *files) readIdentity(c *Config) error {
	for key, want := range map[string]string{keyGroup: c.Group, keyMachine: c.Machine} {
		stored, err := f.log.get(key)
		if err != nil {
			return err
		}
		if string(stored) != want {
			return fmt.Errorf("%s was made for %q, not %q: %w", f.dir, stored, want, ErrForeign)
		}
	}

	id, err := f.log.get(keyID)
	f.id = raft.ServerID(id)
	return err
}

// noteDamage keeps the files from opening again if err is an ErrDamaged. A panic in bbolt's Open leaves its file locked,
// so the next attempt would report something else.
func (f *files) noteDamage(err error) {
	if errors.Is(err, ErrDamaged) {
		_ = os.WriteFile(filepath.Join(f.dir, damagedName), []byte(err.Error()+"\n"), 0o600) // the next start also verifies them
	}
}

// tempPath returns a new path for a temporary file.
func (f *files) tempPath() string { return filepath.Join(f.dir, tempName, rand.Text()) }

// copyTree writes a compacted copy of the tree to a temporary file, which the caller must remove.
func (f *files) copyTree(c *Config) (path string, err error) {
	used, _, err := f.tree.Size()
	if err != nil {
		return "", err
	}
	if err := c.checkRoom(f.dir, used); err != nil {
		return "", err
	}

	path = f.tempPath()
	if err := f.tree.CopyTo(path); err != nil {
		os.Remove(path)
		return "", err
	}
	return path, nil
}

// minCompaction is the least number of free bytes that is worth a compaction.
const minCompaction = 4 << 20

// compactIfHalfFree returns free pages to the file system, if there is room for a copy.
func (f *files) compactIfHalfFree(c *Config) error {
	used, free, err := f.tree.Size()
	if err != nil || free < max(used, minCompaction) {
		return err
	}

	path, err := f.copyTree(c)
	if err != nil {
		c.Logger.Warn("cannot compact the replicated data", "err", err)
		return nil
	}
	defer os.Remove(path)
	return f.tree.Replace(path)
}

func (f *files) close() (err error) {
	if f.tree != nil {
		err = f.tree.Close()
	}
	if f.log != nil {
		err = errors.Join(err, f.log.db.Close())
	}
	return err
}
