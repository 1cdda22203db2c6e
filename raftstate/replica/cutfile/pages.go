package cutfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
)

// bbolt trusts the structure of its file. A cycle among the pages overflows the stack, and a huge count exhausts the memory,
// and no recover catches either. Its own check has the same faults, so this file checks that structure first.

// These are from bbolt's internal/common, for version 2 of its format. Numbers have the machine's byte order.
const (
	headerSize  = 16 // of a page, of an element in it, and of a bucket
	branchPage  = 0x01
	leafPage    = 0x02
	bucketEntry = 0x01
	// longFreelist is the count of a freelist that has its real count in place of its first entry.
	longFreelist = 0xFFFF
)

var native = binary.NativeEndian

// A meta is the content of one of the first two pages.
type meta struct {
	Magic, Version, PageSize, Flags                     uint32
	Root, Sequence, Freelist, Pages, Transaction, Check uint64
}

// readMeta returns the zero value unless the page at an offset is intact.
func readMeta(f io.ReaderAt, offset int64) (m meta, err error) {
	b := make([]byte, binary.Size(m))
	if _, err := f.ReadAt(b, offset+headerSize); err != nil {
		return meta{}, err
	}
	if _, err := binary.Decode(b, native, &m); err != nil {
		return meta{}, err
	}

	hash := fnv.New64a()
	hash.Write(b[:len(b)-hash.Size()])
	if hash.Sum64() != m.Check {
		return meta{}, nil
	}
	return m, nil
}

// newestMeta returns the meta that bbolt will use.
func newestMeta(f io.ReaderAt) (meta, error) {
	first, err := readMeta(f, 0)
	if err != nil {
		return meta{}, err
	}

	for offset := int64(1 << 10); offset <= 64<<10; offset *= 2 { // the first may be unable to tell the size of a page
		second, err := readMeta(f, offset)
		if err != nil && err != io.EOF {
			return meta{}, err
		}
		if int64(second.PageSize) == offset && (first.PageSize == 0 || second.Transaction > first.Transaction) {
			return second, nil
		}
	}
	if first.PageSize == 0 {
		return meta{}, fmt.Errorf("no intact meta page: %w", ErrDamaged)
	}
	return first, nil
}

// checkPages returns ErrDamaged unless each page of a bbolt file has at most one use, and contains all that it describes.
func checkPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	err = checkOpenFile(f)
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("a page or an entry is incomplete: %w", ErrDamaged)
	}
	return err
}

func checkOpenFile(f *os.File) error {
	m, err := newestMeta(f)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if m.Pages > uint64(info.Size())/uint64(m.PageSize) {
		return io.EOF
	}

	c := &pageCheck{file: f, isUsed: make([]bool, m.Pages), first: make([]byte, m.PageSize)}
	if err := c.use(0, 2); err != nil {
		return err
	}
	if err := c.checkFreelist(m.Freelist); err != nil {
		return err
	}
	return c.checkTree(m.Root)
}

type pageCheck struct {
	file   io.ReaderAt
	isUsed []bool
	first  []byte // a buffer of the size of a page
}

// use marks consecutive pages.
func (c *pageCheck) use(id, count uint64) error {
	for i := range count {
		if id+i >= uint64(len(c.isUsed)) || c.isUsed[id+i] {
			return fmt.Errorf("page %d is missing, or used twice: %w", id+i, ErrDamaged)
		}
		c.isUsed[id+i] = true
	}
	return nil
}

// open uses a page with its overflow, and returns both.
func (c *pageCheck) open(id uint64) (*io.SectionReader, error) {
	if err := c.use(id, 1); err != nil {
		return nil, err
	}

	size := int64(len(c.first))
	if _, err := c.file.ReadAt(c.first, int64(id)*size); err != nil { // whole pages make the kernel read ahead
		return nil, err
	}
	overflow := native.Uint32(c.first[12:])
	return io.NewSectionReader(c.file, int64(id)*size, (1+int64(overflow))*size), c.use(id+1, uint64(overflow))
}

func readHeader(page io.ReaderAt) (kind, count uint16, err error) {
	var header [headerSize]byte
	_, err = page.ReadAt(header[:], 0)
	return native.Uint16(header[8:]), native.Uint16(header[10:]), err
}

// readPart returns a part of a page, or io.EOF if that lies beyond its end.
func readPart(page *io.SectionReader, offset int64, count, unit uint64) ([]byte, error) {
	if offset > page.Size() || count > uint64(page.Size()-offset)/unit {
		return nil, io.EOF
	}
	part := make([]byte, count*unit)
	_, err := io.ReadFull(io.NewSectionReader(page, offset, int64(len(part))), part)
	return part, err
}

func (c *pageCheck) checkFreelist(id uint64) error {
	const idSize = 8
	page, err := c.open(id)
	if err != nil {
		return err
	}
	_, shortCount, err := readHeader(page)
	if err != nil {
		return err
	}

	offset, count := int64(headerSize), uint64(shortCount)
	if shortCount == longFreelist {
		offset += idSize
		count = native.Uint64(c.first[headerSize:])
	}
	ids, err := readPart(page, offset, count, idSize)
	for ; err == nil && len(ids) > 0; ids = ids[idSize:] {
		err = c.use(native.Uint64(ids), 1)
	}
	return err
}

func (c *pageCheck) checkTree(id uint64) error {
	page, err := c.open(id)
	if err != nil {
		return err
	}
	return c.checkNode(page, false)
}

// checkNode checks a page of a tree. An inline one lies inside its bucket's entry, and must be a leaf.
func (c *pageCheck) checkNode(page *io.SectionReader, isInline bool) error {
	kind, count, err := readHeader(page)
	if err != nil {
		return err
	}
	isBranch := kind == branchPage && count > 0 && !isInline
	if !isBranch && kind != leafPage {
		return fmt.Errorf("a page of a tree has the type %#x, and %d entries: %w", kind, count, ErrDamaged)
	}

	elements, err := readPart(page, headerSize, uint64(count), headerSize)
	for at := int64(0); err == nil && at < int64(len(elements)); at += headerSize {
		if isBranch {
			err = c.checkBranchElement(page, headerSize+at, elements[at:])
		} else {
			err = c.checkLeafElement(page, headerSize+at, elements[at:], isInline)
		}
	}
	return err
}

// checkBranchElement checks the key's distance from the element, its length, and the child.
func (c *pageCheck) checkBranchElement(page *io.SectionReader, offset int64, e []byte) error {
	if offset+int64(native.Uint32(e))+int64(native.Uint32(e[4:])) > page.Size() {
		return io.EOF
	}
	return c.checkTree(native.Uint64(e[8:]))
}

// checkLeafElement checks the flags, the key's distance from the element, and the lengths of the key and the value.
func (c *pageCheck) checkLeafElement(page *io.SectionReader, offset int64, e []byte, isInline bool) error {
	start := offset + int64(native.Uint32(e[4:])) + int64(native.Uint32(e[8:]))
	size := int64(native.Uint32(e[12:]))
	if start+size > page.Size() {
		return io.EOF
	}
	if native.Uint32(e)&bucketEntry == 0 {
		return nil
	}
	if isInline {
		return fmt.Errorf("an inline bucket contains another: %w", ErrDamaged)
	}

	bucket, err := readPart(io.NewSectionReader(page, start, size), 0, 1, headerSize)
	if err != nil {
		return err
	}
	if root := native.Uint64(bucket); root != 0 {
		return c.checkTree(root)
	}
	return c.checkNode(io.NewSectionReader(page, start+headerSize, size-headerSize), true)
}
