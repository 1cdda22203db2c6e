package cutfile

import (
	"bytes"
	"errors"
	"hash/maphash"
	"maps"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/internal/dircopy"
)

// The program is frozen while a changed file is read. A large one is therefore hashed on all processors, and only the
// chunks with a new hash are compared with the stored file.

const (
	chunkSize = 256 << 10
	// minHashed is the smallest file that is hashed, and the smallest share of a processor, in bytes.
	minHashed = 4 << 20
)

// hashSeed is secret, so nobody can choose a change that keeps a hash.
var hashSeed = maphash.MakeSeed()

// Hashes has a hash for each chunk of a file that has anything but zeros, by its offset. It is nil if those are unknown.
type Hashes map[int64]uint64

// Hash returns the Hashes of a file, or nil for a small one.
func Hash(f *os.File, size int64) (Hashes, error) {
	if size < minHashed {
		return nil, nil
	}

	shares := make([]Hashes, min(int64(runtime.GOMAXPROCS(0)), size/minHashed))
	step := (size/int64(len(shares))/chunkSize + 1) * chunkSize
	var tasks errgroup.Group
	for i := range shares {
		from := int64(i) * step
		shares[i] = Hashes{}
		tasks.Go(func() error {
			return dircopy.ReadBlocksFrom(f, from, min(from+step, size), make([]byte, readSize), shares[i].add)
		})
	}
	if err := tasks.Wait(); err != nil {
		return nil, err
	}

	for _, share := range shares[1:] {
		maps.Copy(shares[0], share)
	}
	return shares[0], nil
}

func (h Hashes) add(offset int64, data []byte) error {
	chunk := offset - offset%chunkSize
	h[chunk] = maphash.Comparable(hashSeed, [...]uint64{h[chunk], uint64(offset), maphash.Bytes(hashSeed, data)})
	return nil
}

// changedParts returns the chunks that differ between two versions of a file, in order, with adjacent ones joined.
func changedParts(before, now Hashes) (parts []part) {
	var chunks []int64
	for chunk, hash := range now {
		if old, exists := before[chunk]; !exists || old != hash {
			chunks = append(chunks, chunk)
		}
	}
	for chunk := range before {
		if _, exists := now[chunk]; !exists {
			chunks = append(chunks, chunk)
		}
	}
	slices.Sort(chunks)

	for _, chunk := range chunks {
		if last := len(parts) - 1; last >= 0 && parts[last].to == chunk {
			parts[last].to += chunkSize
		} else {
			parts = append(parts, part{chunk, chunk + chunkSize})
		}
	}
	return parts
}

// Versions are a stored file and an actual one, with their Hashes if those are known.
type Versions struct {
	File        uint64
	Actual      *os.File
	Size        int64 // of Actual
	Before, Now Hashes
}

// A Difference describes an actual file by a stored one.
type Difference struct {
	Changed []ChangedBlock // in order
	// Blocks is the actual file's Inode.Blocks.
	Blocks uint64
}

// A ChangedBlock has a length of 0 if it has become a hole.
type ChangedBlock struct {
	Number uint64
	Length int
}

// ErrTooMany means that a file has more changed blocks than the caller wants to know.
var ErrTooMany = errors.New("too many changed blocks")

// Diff returns the blocks in which the versions differ, or ErrTooMany for more than limit.
func (r *Reader) Diff(v Versions, limit int) (Difference, error) {
	inode, err := r.Inode(v.File)
	if err != nil {
		return Difference{}, err
	}

	d := Difference{Blocks: inode.Blocks}
	visit := func(number uint64, stored, actual []byte) error {
		switch {
		case bytes.Equal(stored, actual):
			return nil
		case len(d.Changed) == limit:
			return ErrTooMany
		case stored == nil:
			d.Blocks++
		case actual == nil:
			d.Blocks--
		}
		d.Changed = append(d.Changed, ChangedBlock{number, len(actual)})
		return nil
	}

	if v.Before == nil || v.Now == nil {
		err := r.Compare(v.File, v.Actual, v.Size, visit)
		return d, err
	}
	for _, p := range changedParts(v.Before, v.Now) {
		if _, err := r.comparePart(v.File, v.Actual, v.Size, p, visit); err != nil {
			return Difference{}, err
		}
	}
	return d, nil
}
