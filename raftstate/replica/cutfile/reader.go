package cutfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/onelease/onelease/internal/dircopy"
)

const readSize = 256 << 10

// A Reader shows one whole cut, during File.View. Its methods return ErrDamaged for a wrong checksum.
type Reader struct {
	tx                   *bolt.Tx
	head                 Head
	names, files, blocks *bolt.Bucket
	buffer               []byte // for Compare; nil until it is needed
}

func newReader(tx *bolt.Tx) (*Reader, error) {
	if tx.Bucket(headBucket) == nil {
		return nil, fmt.Errorf("no head: %w", ErrDamaged)
	}
	value, _, err := get(tx.Bucket(headBucket), headKey)
	if err != nil {
		return nil, err
	}
	head, err := decodeHead(value)
	if err != nil {
		return nil, err
	}

	for _, name := range buckets {
		if tx.Bucket(name) == nil {
			return nil, fmt.Errorf("no bucket %s: %w", name, ErrDamaged)
		}
	}
	return &Reader{tx: tx, head: head, names: tx.Bucket(namesBucket), files: tx.Bucket(filesBucket), blocks: tx.Bucket(blocksBucket)}, nil
}

// Head returns the state that belongs to the cut.
func (r *Reader) Head() Head { return r.head }

// Node returns what a name stands for, and whether it exists.
func (r *Reader) Node(name string) (n Node, exists bool, err error) {
	value, exists, err := get(r.names, nameKey(name))
	if err != nil || !exists {
		return Node{}, false, err
	}

	d := decoder{rest: value}
	n = d.node()
	return n, true, d.finish("name")
}

// Children calls visit for each name directly in a directory, in order.
func (r *Reader) Children(dir string, visit func(name string, n Node) error) error {
	prefix := []byte(dir + "\x00")
	c := r.names.Cursor()
	for key, sealed := c.Seek(prefix); bytes.HasPrefix(key, prefix); key, sealed = c.Next() {
		value, err := Unseal(key, sealed)
		if err != nil {
			return err
		}

		d := decoder{rest: value}
		n := d.node()
		if err := d.finish("name"); err != nil {
			return err
		}
		if err := visit(path.Join(dir, string(key[len(prefix):])), n); err != nil {
			return err
		}
	}
	return nil
}

// Walk calls visit for each name below a directory, parents first.
func (r *Reader) Walk(dir string, visit func(name string, n Node) error) error {
	return r.Children(dir, func(name string, n Node) error {
		if err := visit(name, n); err != nil || !n.Mode.IsDir() {
			return err
		}
		return r.Walk(name, visit)
	})
}

// Inode returns the description of a file that a Node refers to.
func (r *Reader) Inode(file uint64) (Inode, error) {
	value, _, err := get(r.files, numberKey(file))
	if err != nil {
		return Inode{}, err
	}

	d := decoder{rest: value}
	inode := d.inode()
	return inode, d.finish("or missing file")
}

// noBlock is the number of a blockCursor that has passed its file's last block.
const noBlock = math.MaxUint64

// A blockCursor stands on a stored block of one file.
type blockCursor struct {
	cursor *bolt.Cursor
	prefix []byte
	number uint64
	data   []byte
}

func (r *Reader) seekBlock(file, number uint64) (*blockCursor, error) {
	c := &blockCursor{cursor: r.blocks.Cursor(), prefix: numberKey(file)}
	return c, c.load(c.cursor.Seek(blockKey(file, number)))
}

func (c *blockCursor) next() error { return c.load(c.cursor.Next()) }

func (c *blockCursor) load(key, sealed []byte) (err error) {
	number, isOfFile := bytes.CutPrefix(key, c.prefix)
	if !isOfFile {
		c.number = noBlock
		return nil
	}

	c.data, err = Unseal(key, sealed)
	if err != nil {
		return err
	}
	c.number = binary.BigEndian.Uint64(number)
	return nil
}

var zeros [BlockSize]byte

// Compare reads a stored file beside the first size bytes of an actual one. It calls visit, in order, for each block that
// has anything but zeros in either. The other one is then nil if it has only zeros, or ends earlier. Both are valid during
// the call. The ID 0 stands for an empty file.
func (r *Reader) Compare(file uint64, actual *os.File, size int64, visit func(number uint64, stored, actual []byte) error) error {
	c, err := r.seekBlock(file, 0)
	if err != nil {
		return err
	}

	var count uint64
	// take visits the block under the cursor.
	take := func(block []byte) error {
		count++
		if err := visit(c.number, c.data, block); err != nil {
			return err
		}
		return c.next()
	}
	takeBefore := func(number uint64) error {
		for c.number < number {
			if err := take(nil); err != nil {
				return err
			}
		}
		return nil
	}

	err = r.readBlocks(actual, size, func(number uint64, block []byte) error {
		if err := takeBefore(number); err != nil {
			return err
		}
		if c.number == number {
			return take(block)
		}
		return visit(number, nil, block)
	})
	if err != nil {
		return err
	}

	if err := takeBefore(noBlock); err != nil || file == 0 {
		return err
	}
	return r.checkBlockCount(file, count)
}

// readBlocks calls use for each block of f that has anything but zeros.
func (r *Reader) readBlocks(f *os.File, size int64, use func(number uint64, block []byte) error) error {
	if r.buffer == nil {
		r.buffer = make([]byte, readSize)
	}
	return dircopy.ReadBlocks(f, size, r.buffer, func(offset int64, part []byte) error {
		number := uint64(offset / BlockSize)
		for block := range slices.Chunk(part, BlockSize) {
			if !bytes.Equal(block, zeros[:len(block)]) {
				if err := use(number, block); err != nil {
					return err
				}
			}
			number++
		}
		return nil
	})
}

func (r *Reader) checkBlockCount(file, count uint64) error {
	inode, err := r.Inode(file)
	if err != nil {
		return err
	}
	if count != inode.Blocks {
		return fmt.Errorf("file %d has %d blocks, want %d: %w", file, count, inode.Blocks, ErrDamaged)
	}
	return nil
}
