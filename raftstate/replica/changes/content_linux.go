package changes

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// updateFile emits the changes of a file whose names are correct.
func (c *cut) updateFile(f *file) error {
	e := c.edits[f]
	if len(f.names) == 0 {
		return c.emit(cutfile.DropFile{File: f.id})
	}

	opsBefore := c.result.Ops
	if err := c.examine(f); err != nil {
		return err
	}

	names := e.newNames
	if f.id != e.before.id {
		names = f.names
	}
	for _, name := range names {
		if err := c.emit(cutfile.PutName{Name: name, Node: cutfile.Node{File: f.id}}); err != nil {
			return err
		}
	}

	if c.result.Ops > opsBefore && !e.isReported {
		c.noteMissed(f.names[0])
	}
	return nil
}

// examine renews a file's stamp, and compares the file unless the old stamp proves that needless.
func (c *cut) examine(f *file) error {
	name := f.names[0]
	actual, mayBeWritten, err := c.openLocked(name)
	if err != nil {
		return err
	}
	defer actual.Close()

	mayBeWritten = mayBeWritten || c.visibility == hidesWriters
	showsWrites := !mayBeWritten || c.visibility.revealNextStore(actual)
	info, err := actual.Stat()
	if err != nil {
		return err
	}
	now := stampOf(info)
	if now.inode != f.stamp.inode || !info.Mode().IsRegular() {
		c.backlog.add(name, true)
		return fmt.Errorf("%s has been replaced: %w", c.path(name), ErrUnsettled)
	}

	trustsStamps := c.visibility < hidesStores && !c.todo.isAudit
	isUnchanged := trustsStamps && f.isProven && f.stamp == now
	f.stamp = now
	f.isProven = showsWrites && awaitTick(now.ctime)
	if !f.isProven {
		c.suspects[name] = struct{}{}
	}

	if isUnchanged {
		return nil
	}
	return c.compare(f, actual, info)
}

// compare emits the differences of a file's content and description.
func (c *cut) compare(f *file, actual *os.File, info fs.FileInfo) error {
	meta, err := metaOf(actual, info)
	if err != nil {
		return err
	}
	content := content{cut: c, file: f, actual: actual, inode: cutfile.Inode{Meta: meta, Size: info.Size()}}

	if f.id == 0 {
		return content.emitAsNew()
	}
	changed, err := content.findChanged(cutfile.MaxInPlace - c.inPlace)
	if err == errTooMany {
		return content.emitAsNew()
	}
	if err != nil {
		return err
	}
	return content.emitInPlace(changed)
}

// A content is the comparison of one file.
type content struct {
	cut    *cut
	file   *file
	actual *os.File
	inode  cutfile.Inode // of actual
}

// each compares the blocks, and counts those of the actual file.
func (c *content) each(stored uint64, visit func(number uint64, stored, actual []byte) error) error {
	c.inode.Blocks = 0
	return c.cut.reader.Compare(stored, c.actual, c.inode.Size, func(number uint64, stored, actual []byte) error {
		if actual != nil {
			c.inode.Blocks++
		}
		return visit(number, stored, actual)
	})
}

// A changedBlock has a length of 0 if it has become a hole.
type changedBlock struct {
	number uint64
	length int
}

var errTooMany = errors.New("too many changed blocks")

func (c *content) findChanged(limit int) (changed []changedBlock, err error) {
	err = c.each(c.file.id, func(number uint64, stored, actual []byte) error {
		if bytes.Equal(stored, actual) {
			return nil
		}
		if len(changed) == limit {
			return errTooMany
		}
		changed = append(changed, changedBlock{number, len(actual)})
		return nil
	})
	return changed, err
}

func (c *content) emitInPlace(changed []changedBlock) error {
	c.cut.inPlace += len(changed)
	c.noteTraffic(len(changed))

	buffer := make([]byte, cutfile.BlockSize)
	for _, block := range changed {
		data := buffer[:block.length]
		if _, err := c.actual.ReadAt(data, int64(block.number)*cutfile.BlockSize); err != nil {
			return fmt.Errorf("read %s again: %w", c.actual.Name(), err)
		}
		if err := c.cut.emit(cutfile.PutBlock{File: c.file.id, Number: block.number, Data: data}); err != nil {
			return err
		}
	}

	old, err := c.cut.reader.Inode(c.file.id)
	if err != nil || old.Equal(c.inode) {
		return err
	}
	return c.cut.emit(cutfile.PutInode{File: c.file.id, Inode: c.inode})
}

// emitAsNew gives the file a new ID, whose blocks need no staging. The members copy the unchanged ones from the old ID.
func (c *content) emitAsNew() error {
	oldID := c.file.id
	c.cut.lastFile++
	c.file.id = c.cut.lastFile

	run := cutfile.CopyBlocks{File: c.file.id, From: oldID}
	flush := func() error {
		if run.Count == 0 {
			return nil
		}
		full := run
		run.Count = 0
		return c.cut.emit(full)
	}

	sent := 0
	err := c.each(oldID, func(number uint64, stored, actual []byte) error {
		if actual == nil {
			return nil
		}
		if !bytes.Equal(stored, actual) {
			sent++
			return c.cut.emit(cutfile.PutBlock{File: c.file.id, Number: number, Data: actual})
		}

		if number != run.Number+run.Count || run.Count == cutfile.MaxCopy {
			if err := flush(); err != nil {
				return err
			}
			run.Number = number
		}
		run.Count++
		return nil
	})
	if err != nil {
		return err
	}
	if err := flush(); err != nil {
		return err
	}
	c.noteTraffic(sent)

	if err := c.cut.emit(cutfile.PutInode{File: c.file.id, Inode: c.inode}); err != nil || oldID == 0 {
		return err
	}
	return c.cut.emit(cutfile.DropFile{File: oldID})
}

func (c *content) noteTraffic(blocks int) {
	if result := &c.cut.result; blocks > result.BusiestBlocks {
		result.Busiest = c.file.names[0]
		result.BusiestBlocks = blocks
	}
}
