package cutfile

import "fmt"

// Version is the format of the entries and the file.
const Version = 1

const (
	// EntrySize is the size at which an Encoder ends an entry, in bytes. A slow line still carries a request of such entries.
	EntrySize = 64 << 10
	// MaxInPlace is the number of blocks of existing files that one cut may change, since one transaction applies them.
	MaxInPlace = 16 << 20 / BlockSize
	// MaxCopy is the number of blocks that one CopyBlocks may copy.
	MaxCopy = 128
)

func checkVersion(version uint64) error {
	if version > Version {
		return fmt.Errorf("format %d, but this program reads up to %d: %w", version, Version, ErrVersion)
	}
	if version == 0 {
		return fmt.Errorf("no format version: %w", ErrDamaged)
	}
	return nil
}

// An Op is one step of a cut. Nothing is visible before the cut's Finish.
type Op interface {
	append(b []byte) []byte
}

type (
	// PutName creates or replaces a name.
	PutName struct {
		Name string
		Node Node
	}
	// RemoveName removes one name, but not those below it.
	RemoveName struct{ Name string }
	// PutInode creates a file or replaces its description. A new file's ID must exceed Head.LastFile.
	PutInode struct {
		File  uint64
		Inode Inode
	}
	// DropFile removes a file and its blocks.
	DropFile struct{ File uint64 }
	// PutBlock replaces a block. Without Data, it makes a hole.
	PutBlock struct {
		File, Number uint64
		Data         []byte
	}
	// CopyBlocks gives a new file Count blocks, from Number on, that the file From had in the last cut.
	CopyBlocks struct{ File, From, Number, Count uint64 }
	// Finish ends a cut.
	Finish struct {
		Label string
		Time  int64 // in nanoseconds since 1970
	}
)

// The codes of the operations. They are stored.
const (
	codePutName = iota + 1
	codeRemoveName
	codePutInode
	codeDropFile
	codePutBlock
	codeCopyBlocks
	codeFinish
)

func (o PutName) append(b []byte) []byte {
	return o.Node.append(appendBytes(append(b, codePutName), o.Name))
}

func (o RemoveName) append(b []byte) []byte { return appendBytes(append(b, codeRemoveName), o.Name) }

func (o PutInode) append(b []byte) []byte {
	return o.Inode.append(appendNumbers(b, codePutInode, o.File))
}

func (o DropFile) append(b []byte) []byte { return appendNumbers(b, codeDropFile, o.File) }

func (o PutBlock) append(b []byte) []byte {
	return appendBytes(appendNumbers(b, codePutBlock, o.File, o.Number), o.Data)
}

func (o CopyBlocks) append(b []byte) []byte {
	return appendNumbers(b, codeCopyBlocks, o.File, o.From, o.Number, o.Count)
}

func (o Finish) append(b []byte) []byte {
	return appendBytes(appendNumbers(b, codeFinish, uint64(o.Time)), o.Label)
}

func (d *decoder) name() string {
	name := string(d.bytes())
	d.require(isValidName(name))
	return name
}

func (d *decoder) fileID() uint64 {
	id := d.numberUpTo(maxFileID)
	d.require(id != 0)
	return id
}

func (d *decoder) op() Op {
	switch d.number() {
	case codePutName:
		return PutName{Name: d.name(), Node: d.node()}
	case codeRemoveName:
		return RemoveName{Name: d.name()}
	case codePutInode:
		return PutInode{File: d.fileID(), Inode: d.inode()}
	case codeDropFile:
		return DropFile{File: d.fileID()}
	case codePutBlock:
		o := PutBlock{File: d.fileID(), Number: d.numberUpTo(maxBlock), Data: d.bytes()}
		d.require(len(o.Data) <= BlockSize)
		return o
	case codeCopyBlocks:
		return CopyBlocks{File: d.fileID(), From: d.fileID(), Number: d.numberUpTo(maxBlock), Count: d.numberUpTo(MaxCopy)}
	case codeFinish:
		return Finish{Time: int64(d.number()), Label: string(d.bytes())}
	}
	d.require(false)
	return nil
}

// ops reads the rest of the input. Only the last one may be a Finish.
func (d *decoder) ops() (ops []Op) {
	for len(d.rest) > 0 {
		op := d.op()
		if _, isFinish := op.(Finish); isFinish {
			d.require(len(d.rest) == 0)
		}
		ops = append(ops, op)
	}
	return ops
}

// An entry is a part of a cut. With the sequence number 0, it begins an epoch instead.
type entry struct {
	epoch, sequence uint64
	ops             []Op
}

func (e entry) encode() []byte {
	b := appendNumbers(nil, Version, e.epoch, e.sequence)
	for _, op := range e.ops {
		b = op.append(b)
	}
	return b
}

// decodeEntry returns ErrVersion or ErrDamaged if it cannot read b. The result refers to b.
func decodeEntry(b []byte) (e entry, err error) {
	d := decoder{rest: b}
	if err := checkVersion(d.number()); err != nil {
		return entry{}, err
	}

	e.epoch = d.number()
	e.sequence = d.number()
	e.ops = d.ops()
	d.require(e.sequence > 0 || len(e.ops) == 0)
	return e, d.finish("entry")
}

// BeginEpoch returns the entry that discards an unfinished cut, and shuts out all other epochs. An epoch is a random number.
func BeginEpoch(epoch uint64) []byte { return entry{epoch: epoch}.encode() }

// An Encoder packs the operations of a cut into entries.
type Encoder struct {
	// Epoch and Sequence begin as those of the Head. Sequence then is that of the last entry.
	Epoch, Sequence uint64
	// Emit receives each entry, and may keep it.
	Emit func(entry []byte) error

	pending []byte
	copied  uint64 // the blocks that pending copies
}

// Add appends an operation, and does not keep it. A Finish emits all that remains.
func (e *Encoder) Add(op Op) error {
	if e.pending == nil {
		e.Sequence++
		e.pending = entry{epoch: e.Epoch, sequence: e.Sequence}.encode()
	}
	e.pending = op.append(e.pending)
	if o, ok := op.(CopyBlocks); ok {
		e.copied += o.Count
	}

	_, isFinish := op.(Finish)
	isFull := len(e.pending) >= EntrySize || e.copied >= MaxCopy
	if !isFinish && !isFull {
		return nil
	}

	full := e.pending
	e.pending = nil
	e.copied = 0
	return e.Emit(full)
}
