package cutfile

import (
	"bytes"
	"encoding/binary"
	"math"
	"os"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/onelease/onelease/internal/dircopy"
)

const readSize = 256 << 10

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

type visitor = func(number uint64, stored, actual []byte) error

// Compare reads a stored file beside the first size bytes of an actual one. It calls visit, in order, for each block that
// has anything but zeros in either. The other one is then nil if it has only zeros, or ends earlier. Both are valid during
// the call. The ID 0 stands for an empty file.
func (r *Reader) Compare(file uint64, actual *os.File, size int64, visit visitor) error {
	count, err := r.comparePart(file, actual, size, part{0, math.MaxInt64}, visit)
	if err != nil || file == 0 {
		return err
	}
	return r.checkBlockCount(file, count)
}

// A part is a range of bytes, which may reach beyond a file's end.
type part struct{ from, to int64 }

// comparePart is like Compare, and returns the number of stored blocks.
func (r *Reader) comparePart(file uint64, actual *os.File, size int64, p part, visit visitor) (count uint64, err error) {
	c, err := r.seekBlock(file, uint64(p.from/BlockSize))
	if err != nil {
		return 0, err
	}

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

	err = r.readBlocks(actual, part{p.from, min(p.to, size)}, func(number uint64, block []byte) error {
		if err := takeBefore(number); err != nil {
			return err
		}
		if c.number == number {
			return take(block)
		}
		return visit(number, nil, block)
	})
	if err != nil {
		return 0, err
	}

	err = takeBefore(uint64(p.to / BlockSize))
	return count, err
}

// readBlocks calls use for each block of f that has anything but zeros.
func (r *Reader) readBlocks(f *os.File, p part, use func(number uint64, block []byte) error) error {
	if r.buffer == nil {
		r.buffer = make([]byte, readSize)
	}
	return dircopy.ReadBlocksFrom(f, p.from, p.to, r.buffer, func(offset int64, data []byte) error {
		number := uint64(offset / BlockSize)
		for block := range slices.Chunk(data, BlockSize) {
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
