package cutfile

import (
	"bytes"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/dircopy"
)

// BlockSize is the unit in which files are compared and stored, in bytes.
const BlockSize = 4 << 10

// Top is the name of the tree's own directory. It has no Node. Other names are relative to it, with slashes.
const Top = "."

const (
	maxNameLength = 4095
	maxFileID     = math.MaxInt64
	maxBlock      = math.MaxInt64 / BlockSize
)

// Meta is what a cut keeps of an inode besides its content.
type Meta struct {
	Mode       fs.FileMode // see ModeOf
	ModTime    int64       // in nanoseconds since 1970
	Attributes dircopy.Attributes
}

// ModeOf returns the bits of a mode that a cut keeps. As in other copies between machines, no program stays setuid or setgid.
func ModeOf(mode fs.FileMode) fs.FileMode {
	if mode.IsDir() {
		return mode & (fs.ModeDir | fs.ModePerm | fs.ModeSticky | fs.ModeSetgid)
	}
	return mode & (fs.ModeSymlink | fs.ModeNamedPipe | fs.ModePerm)
}

func (m Meta) append(b []byte) []byte {
	b = appendNumbers(b, uint64(m.Mode), uint64(m.ModTime), uint64(len(m.Attributes)))
	for _, name := range slices.Sorted(maps.Keys(m.Attributes)) {
		b = appendBytes(b, name)
		b = appendBytes(b, m.Attributes[name])
	}
	return b
}

func (d *decoder) meta() (m Meta) {
	m.Mode = fs.FileMode(d.numberUpTo(math.MaxUint32))
	d.require(m.Mode == ModeOf(m.Mode))
	m.ModTime = int64(d.number())

	for count := d.number(); count > 0 && !d.isInvalid; count-- {
		if m.Attributes == nil {
			m.Attributes = dircopy.Attributes{}
		}
		name := string(d.bytes())
		m.Attributes[name] = string(d.bytes())
	}
	return m
}

// A Node is what a name stands for: a regular file, a directory, a named pipe or a symbolic link.
type Node struct {
	// File is the ID of a regular file, whose other fields are zero. Hard links have the same ID.
	File uint64
	// Meta of a symbolic link has only the type.
	Meta
	Target string // of a symbolic link
}

// Equal reports whether two nodes are the same.
func (n Node) Equal(other Node) bool { return bytes.Equal(n.append(nil), other.append(nil)) }

func (n Node) append(b []byte) []byte {
	b = appendNumbers(b, n.File)
	b = n.Meta.append(b)
	return appendBytes(b, n.Target)
}

func (d *decoder) node() (n Node) {
	n.File = d.numberUpTo(maxFileID)
	n.Meta = d.meta()
	n.Target = string(d.bytes())

	d.require(n.Mode.IsRegular() == (n.File != 0))
	d.require(n.Mode.Type() != fs.ModeSymlink|fs.ModeNamedPipe)
	return n
}

// An Inode describes a regular file.
type Inode struct {
	Meta
	Size int64 // in bytes
	// Blocks is the number of stored blocks, which are those with anything but zeros. It tells a lost block from a hole.
	Blocks uint64
}

// Equal reports whether two inodes are the same.
func (i Inode) Equal(other Inode) bool { return bytes.Equal(i.append(nil), other.append(nil)) }

func (i Inode) append(b []byte) []byte {
	b = i.Meta.append(b)
	return appendNumbers(b, uint64(i.Size), i.Blocks)
}

func (d *decoder) inode() (i Inode) {
	i.Meta = d.meta()
	i.Size = int64(d.numberUpTo(math.MaxInt64))
	i.Blocks = d.numberUpTo(maxBlock)
	d.require(i.Mode.IsRegular())
	return i
}

// isValidName reports whether a name lies below Top. Unlike fs.ValidPath, it accepts any encoding.
func isValidName(name string) bool {
	if len(name) > maxNameLength || strings.Contains(name, "\x00") {
		return false
	}
	for part := range strings.SplitSeq(name, "/") {
		if part == "" || part == "." || part == ".." {
			return false
		}
	}
	return true
}

// A Position is a place in a group's log.
type Position struct{ Index, Term uint64 }

// A Head is the state of a File besides its tree.
type Head struct {
	// Position is that of the last applied Record.
	Position
	// Members is the last applied Record.Members, and MembersIndex its index.
	Members      []byte
	MembersIndex uint64

	// Epoch identifies the only writer whose entries are accepted, and Sequence counts those entries.
	Epoch, Sequence uint64

	// Cuts counts the whole cuts. Label and Time are those of the last one's Finish.
	Cuts  uint64
	Label string
	Time  int64
	// Names and Blocks are the size of that cut.
	Names, Blocks uint64
	// LastFile is the highest file ID that is taken. Higher ones belong to an unfinished cut.
	LastFile uint64

	lastUnfinished uint64 // the highest file ID that has had blocks
}

func (h Head) append(b []byte) []byte {
	b = appendNumbers(b, Version, h.Index, h.Term, h.MembersIndex, h.Epoch, h.Sequence)
	b = appendNumbers(b, h.Cuts, uint64(h.Time), h.Names, h.Blocks, h.LastFile, h.lastUnfinished)
	b = appendBytes(b, h.Members)
	return appendBytes(b, h.Label)
}

func decodeHead(b []byte) (h Head, err error) {
	d := decoder{rest: b}
	if err := checkVersion(d.number()); err != nil {
		return Head{}, err
	}

	for _, field := range []*uint64{&h.Index, &h.Term, &h.MembersIndex, &h.Epoch, &h.Sequence, &h.Cuts} {
		*field = d.number()
	}
	h.Time = int64(d.number())
	for _, field := range []*uint64{&h.Names, &h.Blocks, &h.LastFile, &h.lastUnfinished} {
		*field = d.number()
	}
	h.Members = bytes.Clone(d.bytes())
	h.Label = string(d.bytes())
	return h, d.finish("head")
}
