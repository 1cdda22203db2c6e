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

	versions := cutfile.Versions{File: f.id, Actual: actual, Size: info.Size()}
	if !c.todo.isAudit {
		versions.Before = f.hashes
	}
	versions.Now, err = cutfile.Hash(actual, info.Size())
	if err != nil {
		return err
	}
	f.hashes = versions.Now

	difference, err := c.reader.Diff(versions, cutfile.MaxInPlace-c.inPlace)
	if errors.Is(err, cutfile.ErrTooMany) {
		return content.emitAsNew()
	}
	if err != nil {
		return err
	}
	content.inode.Blocks = difference.Blocks
	return content.emitInPlace(difference.Changed)
}

// A content is the comparison of one file.
type content struct {
	cut    *cut
	file   *file
	actual *os.File
	inode  cutfile.Inode // of actual
}

func (c *content) emitInPlace(changed []cutfile.ChangedBlock) error {
	c.cut.inPlace += len(changed)
	c.noteTraffic(len(changed))

	buffer := make([]byte, cutfile.BlockSize)
	for _, block := range changed {
		data := buffer[:block.Length]
		if _, err := c.actual.ReadAt(data, int64(block.Number)*cutfile.BlockSize); err != nil {
			return fmt.Errorf("read %s again: %w", c.actual.Name(), err)
		}
		if err := c.cut.emit(cutfile.PutBlock{File: c.file.id, Number: block.Number, Data: data}); err != nil {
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
	err := c.cut.reader.Compare(oldID, c.actual, c.inode.Size, func(number uint64, stored, actual []byte) error {
		if actual == nil {
			return nil
		}
		c.inode.Blocks++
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
