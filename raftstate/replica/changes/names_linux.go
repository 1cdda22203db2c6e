package changes

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// visitReported visits a name of the backlog, none of whose ancestors has been replaced.
func (c *cut) visitReported(name string) error {
	if dir := path.Dir(name); dir != cutfile.Top {
		parent, _, err := c.reader.Node(dir)
		if err != nil || !parent.Mode.IsDir() { // the name is left over from a directory that an earlier cut has removed
			return err
		}
	}
	return c.visit(name, c.todo.names[name])
}

// lstat returns nil if nothing that a cut carries has the name.
func (c *cut) lstat(name string) (fs.FileInfo, error) {
	info, err := os.Lstat(c.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	switch dircopy.KindOf(c.path(name), info, path.Dir(name) == cutfile.Top) {
	case dircopy.Data:
		return info, nil
	case dircopy.Unreadable:
		return nil, dircopy.UnreadableError(c.path(name))
	}
	return nil, nil
}

// visit corrects one name, and with isDeep also those below it.
func (c *cut) visit(name string, isDeep bool) error {
	old, existed, err := c.reader.Node(name)
	if err != nil {
		return err
	}
	info, err := c.lstat(name)
	if err != nil {
		return err
	}

	hasSameType := existed && info != nil && info.Mode().Type() == old.Mode.Type()
	if existed && !hasSameType {
		if err := c.removeTree(name, old); err != nil {
			return err
		}
		old = cutfile.Node{}
	}

	switch {
	case info == nil:
		return nil
	case info.Mode().IsRegular():
		c.link(name, old.File, stampOf(info).inode)
		return nil
	}

	if err := c.updateNode(name, old, info); err != nil {
		return err
	}
	if info.IsDir() && (isDeep || !hasSameType) {
		c.scanned[name] = true
		return c.scanDir(name)
	}
	return nil
}

// scanDir watches a directory, and then visits all that is or was below it.
func (c *cut) scanDir(dir string) error {
	wd, err := c.watchLocked(dir)
	if err != nil {
		return err
	}
	c.watched[wd] = true

	bases, err := cutfile.ReadNames(c.root, dir)
	if err != nil {
		return err
	}
	c.drainLocked() // our own opens would overflow the queue

	err = c.reader.Children(dir, func(name string, _ cutfile.Node) error {
		bases = append(bases, path.Base(name))
		return nil
	})
	if err != nil {
		return err
	}

	slices.Sort(bases)
	for _, base := range slices.Compact(bases) {
		if err := c.visit(path.Join(dir, base), true); err != nil {
			return err
		}
	}
	return nil
}

func (c *cut) removeTree(name string, old cutfile.Node) error {
	if old.Mode.IsDir() {
		c.scanned[name] = true
		if err := c.reader.Walk(name, c.remove); err != nil {
			return err
		}
	}
	return c.remove(name, old)
}

func (c *cut) remove(name string, old cutfile.Node) error {
	if !c.todo.covers(name) {
		c.noteMissed(name)
	}
	c.unlink(name, old.File)
	delete(c.suspects, name)
	return c.emit(cutfile.RemoveName{Name: name})
}

// unlink takes a name from a stored file, if id is not 0. The file is compared, since it may have been written through that name.
func (c *cut) unlink(name string, id uint64) {
	if f := c.byID[id]; f != nil {
		c.edit(f, name)
		f.names = slices.DeleteFunc(f.names, func(other string) bool { return other == name })
	}
}

// link gives a name to the file with an inode. It had belonged to the file oldID, or to none.
//
// The number of a deleted inode may have been reused. That does no harm, since the content is compared.
func (c *cut) link(name string, oldID uint64, inode inodeKey) {
	f := c.byInode[inode]
	if f == nil {
		f = &file{stamp: stamp{inode: inode}}
		c.byInode[inode] = f
	}

	e := c.edit(f, name)
	if oldID != 0 && oldID == f.id {
		return
	}
	c.unlink(name, oldID)
	f.names = append(f.names, name)
	e.newNames = append(e.newNames, name)
}

// updateNode corrects the name of anything but a regular file.
func (c *cut) updateNode(name string, old cutfile.Node, info fs.FileInfo) error {
	n, err := c.describe(name, info)
	c.drainLocked() // as in scanDir
	if err != nil || n.Equal(old) {
		return err
	}

	if !c.todo.covers(name) {
		c.noteMissed(name)
	}
	return c.emit(cutfile.PutName{Name: name, Node: n})
}

func (c *cut) describe(name string, info fs.FileInfo) (n cutfile.Node, err error) {
	switch info.Mode().Type() {
	case fs.ModeSymlink:
		n.Mode = fs.ModeSymlink
		n.Target, err = c.root.Readlink(name)
		return n, err
	case fs.ModeNamedPipe:
		n.Meta = cutfile.Meta{Mode: cutfile.ModeOf(info.Mode()), ModTime: info.ModTime().UnixNano()}
		return n, nil
	}

	dir, err := c.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return n, err
	}
	defer dir.Close()
	n.Meta, err = metaOf(dir, info)
	return n, err
}

func metaOf(f *os.File, info fs.FileInfo) (cutfile.Meta, error) {
	attributes, err := dircopy.ReadAttributes(f)
	return cutfile.Meta{Mode: cutfile.ModeOf(info.Mode()), ModTime: info.ModTime().UnixNano(), Attributes: attributes}, err
}
