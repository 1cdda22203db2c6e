package cutfile

import (
	"fmt"

	bolt "go.etcd.io/bbolt"
)

// A Record is an item of a group's log. It has an Entry or Members.
type Record struct {
	Position
	// Entry comes from BeginEpoch or an Encoder.
	Entry []byte
	// Members describes the group. The file only keeps it.
	Members []byte
}

// transactionBlocks is the number of blocks after which a transaction takes no further Record. Its memory follows that number.
const transactionBlocks = 2 << 20 / BlockSize

// Apply applies records durably, in order. It skips those that it has applied before. It ignores an entry of another
// epoch, and one whose predecessor is missing, so a writer learns of its success from Head.Sequence.
func (f *File) Apply(records []Record) error {
	f.writing.Lock()
	defer f.writing.Unlock()

	for len(records) > 0 {
		err := f.update(func(w *writer) error {
			for len(records) > 0 && w.changedBlocks < transactionBlocks {
				if err := w.applyRecord(records[0]); err != nil {
					return fmt.Errorf("entry %d: %w", records[0].Index, err)
				}
				records = records[1:]
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("write to %s: %w", f.path, err)
		}
	}
	return nil
}

// A writer is a transaction that changes the file.
type writer struct {
	*Reader
	staged, garbage *bolt.Bucket
	changedBlocks   int
}

// update makes a change, and deletes some garbage.
func (f *File) update(change func(*writer) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()

	return Guard(func() error {
		// Update would read pages again after a panic, and keep its lock if that panics too.
		tx, err := f.db.Begin(true)
		if err != nil {
			return err
		}
		defer tx.Rollback()

		r, err := newReader(tx)
		if err != nil {
			return err
		}
		w := &writer{Reader: r, staged: tx.Bucket(stagedBucket), garbage: tx.Bucket(garbageBucket)}
		w.blocks.FillPercent = 1
		if err := change(w); err != nil {
			return err
		}
		hasGarbage, err := w.collectGarbage()
		if err != nil {
			return err
		}

		head := w.head
		if err := put(tx.Bucket(headBucket), headKey, head.append(nil)); err != nil {
			return err
		}
		if err := tx.Commit(); err != nil {
			return err
		}
		f.head.Store(&head)
		f.hasGarbage.Store(hasGarbage)
		return nil
	})
}

func (w *writer) applyRecord(record Record) error {
	if record.Index <= w.head.Index {
		return nil
	}
	w.head.Position = record.Position
	if record.Members != nil {
		w.head.Members = record.Members
		w.head.MembersIndex = record.Index
		return nil
	}

	e, err := decodeEntry(record.Entry)
	switch {
	case err != nil:
		return err
	case e.sequence == 0:
		return w.beginEpoch(e.epoch)
	case e.epoch != w.head.Epoch, e.sequence != w.head.Sequence+1:
		return nil
	}
	w.head.Sequence = e.sequence
	return w.applyEntry(e)
}

// beginEpoch discards an unfinished cut. Its file IDs stay taken, so that their blocks can be deleted gradually.
func (w *writer) beginEpoch(epoch uint64) error {
	w.head.Epoch = epoch
	w.head.Sequence = 0

	if w.head.lastUnfinished > w.head.LastFile {
		if err := w.discardBlocks(w.head.LastFile+1, w.head.lastUnfinished); err != nil {
			return err
		}
		w.head.LastFile = w.head.lastUnfinished
	}
	return w.clearStaged()
}

// applyEntry stores the blocks of new files, to which no name points yet, and stages everything else.
func (w *writer) applyEntry(e entry) error {
	var staged []byte
	for _, op := range e.ops {
		if finish, ok := op.(Finish); ok {
			return w.finish(staged, finish)
		}

		file := blocksOf(op)
		if file <= w.head.LastFile {
			staged = op.append(staged)
			continue
		}
		w.head.lastUnfinished = max(w.head.lastUnfinished, file)
		if err := w.applyOp(op); err != nil {
			return err
		}
	}

	if staged == nil {
		return nil
	}
	w.changedBlocks += len(staged) / BlockSize
	return w.stage(staged)
}

// blocksOf returns the file whose blocks op writes, or 0.
func blocksOf(op Op) uint64 {
	switch o := op.(type) {
	case PutBlock:
		return o.File
	case CopyBlocks:
		return o.File
	}
	return 0
}

// stage keeps operations for the cut's end. The bucket's sequence counts its records, to reveal a lost one.
func (w *writer) stage(ops []byte) error {
	number, err := w.staged.NextSequence()
	if err != nil {
		return err
	}
	return put(w.staged, numberKey(number), ops)
}

func (w *writer) clearStaged() (err error) {
	if err := w.tx.DeleteBucket(stagedBucket); err != nil {
		return err
	}
	w.staged, err = w.tx.CreateBucket(stagedBucket)
	return err
}

// finish applies the staged operations and then those of the last entry, which makes the cut visible.
func (w *writer) finish(last []byte, finish Finish) error {
	for i := range w.staged.Sequence() {
		ops, exists, err := get(w.staged, numberKey(i+1))
		if err != nil {
			return err
		}
		if !exists {
			return fmt.Errorf("a staged change is missing: %w", ErrDamaged)
		}
		if err := w.applyOps(ops); err != nil {
			return err
		}
	}
	if err := w.applyOps(last); err != nil {
		return err
	}

	w.head.LastFile = max(w.head.LastFile, w.head.lastUnfinished)
	w.head.Cuts++
	w.head.Label = finish.Label
	w.head.Time = finish.Time
	return w.clearStaged()
}

func (w *writer) applyOps(encoded []byte) error {
	d := decoder{rest: encoded}
	ops := d.ops()
	if err := d.finish("staged change"); err != nil {
		return err
	}

	for _, op := range ops {
		if err := w.applyOp(op); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) applyOp(op Op) error {
	switch o := op.(type) {
	case PutName:
		key := nameKey(o.Name)
		if w.names.Get(key) == nil {
			w.head.Names++
		}
		return put(w.names, key, o.Node.append(nil))

	case RemoveName:
		key := nameKey(o.Name)
		if w.names.Get(key) != nil {
			w.head.Names--
		}
		return w.names.Delete(key)

	case PutInode:
		if err := w.removeInode(o.File); err != nil {
			return err
		}
		w.head.Blocks += o.Inode.Blocks
		w.head.LastFile = max(w.head.LastFile, o.File)
		return put(w.files, numberKey(o.File), o.Inode.append(nil))

	case DropFile:
		if err := w.removeInode(o.File); err != nil {
			return err
		}
		return w.discardBlocks(o.File, o.File)

	case PutBlock:
		return w.putBlock(o)

	case CopyBlocks:
		return w.copyBlocks(o)
	}
	return fmt.Errorf("unexpected %T: %w", op, ErrDamaged)
}

func (w *writer) removeInode(file uint64) error {
	if w.files.Get(numberKey(file)) == nil {
		return nil
	}

	inode, err := w.Inode(file)
	if err != nil {
		return err
	}
	w.head.Blocks -= inode.Blocks
	return w.files.Delete(numberKey(file))
}

func (w *writer) putBlock(o PutBlock) error {
	w.changedBlocks++
	if len(o.Data) == 0 {
		return w.blocks.Delete(blockKey(o.File, o.Number))
	}
	return put(w.blocks, blockKey(o.File, o.Number), o.Data)
}

func (w *writer) copyBlocks(o CopyBlocks) error {
	for number := o.Number; number < o.Number+o.Count; number++ {
		data, exists, err := get(w.blocks, blockKey(o.From, number))
		if err != nil {
			return err
		}
		if !exists {
			return fmt.Errorf("block %d of file %d is missing: %w", number, o.From, ErrDamaged)
		}
		if err := w.putBlock(PutBlock{File: o.File, Number: number, Data: data}); err != nil {
			return err
		}
	}
	return nil
}
