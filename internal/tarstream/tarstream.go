// Package tarstream writes POSIX tar archives that keep the holes of files, and that tar rejects if they are cut. It
// reads no directory.
//
//	w := tarstream.NewWriter(file)
//	err := w.Add(header, content, extents)
//	err = w.Close()
//	...
//	err = tarstream.Copy(os.Stdout, file, w.Size())
//
// GNU tar and archive/tar silently accept an archive that ends before a header. So a Writer begins no further header at a
// multiple of pageSize, and Copy stops only at such a multiple, even if its process is killed.
package tarstream

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"
)

const (
	// blockSize is the unit of the tar format.
	blockSize = 512
	// pageSize is the unit in which pipes and file systems accept a part of a write.
	pageSize = 4096
	// bufferSize is the most that one write passes on.
	bufferSize = 64 * pageSize
)

var zeros [2 * blockSize]byte

// An Extent is a part of a file that is no hole, in bytes. All but a file's last must be whole blocks of 512 bytes.
type Extent struct{ Offset, Length int64 }

// A Writer writes an archive.
type Writer struct {
	out    io.Writer // nil if it only measures
	size   int64
	buffer []byte
}

// NewWriter returns a Writer to out. If out is nil, the Writer only determines the Size, and reads no content.
func NewWriter(out io.Writer) *Writer {
	return &Writer{out: out, buffer: make([]byte, bufferSize)}
}

// Size returns the length of the archive so far, in bytes.
func (w *Writer) Size() int64 { return w.size }

// Add writes an entry. The extents, in ascending order, are the parts of content to store; the rest of h.Size is holes.
// Add returns io.ErrUnexpectedEOF if content is shorter than they are.
func (w *Writer) Add(h tar.Header, content io.ReaderAt, extents []Extent) error {
	var stored int64
	for _, e := range extents {
		stored += e.Length
	}

	h.Format = tar.FormatPAX
	records := h.PAXRecords
	h.PAXRecords = map[string]string{}
	maps.Copy(h.PAXRecords, records)
	var sparseMap []byte
	if stored < h.Size {
		sparseMap = makeSparse(&h, extents, stored)
	}
	header, err := w.place(&h)
	if err != nil {
		return err
	}

	if err := w.write(append(header, sparseMap...)); err != nil {
		return err
	}
	for _, e := range extents {
		if err := w.writeExtent(content, e); err != nil {
			return err
		}
	}
	return w.write(zeros[:padding(stored)])
}

// Close ends the archive.
func (w *Writer) Close() error { return w.write(zeros[:]) }

func padding(size int64) int64 { return -size & (blockSize - 1) }

// sparsePrefix begins the keys of a sparse file's records. Package tar drops those, so it gets them with a sparseAlias.
const sparsePrefix = "GNU.sparse."

var sparseAlias = "0" + rand.Text()[:len(sparsePrefix)-1]

// makeSparse turns h into the header of a sparse file, and returns the map that precedes its content. The format is
// "PAX Format, Version 1.0" in the manual of GNU tar.
func makeSparse(h *tar.Header, extents []Extent, stored int64) (sparseMap []byte) {
	sparseMap = fmt.Appendln(nil, len(extents)+1)
	for _, e := range extents {
		sparseMap = fmt.Appendf(sparseMap, "%d\n%d\n", e.Offset, e.Length)
	}
	sparseMap = fmt.Appendf(sparseMap, "%d\n0\n", h.Size) // GNU tar takes the file's length from the last extent
	sparseMap = append(sparseMap, zeros[:padding(int64(len(sparseMap)))]...)

	h.PAXRecords[sparseAlias+"major"] = "1"
	h.PAXRecords[sparseAlias+"minor"] = "0"
	h.PAXRecords[sparseAlias+"name"] = h.Name
	h.PAXRecords[sparseAlias+"realsize"] = strconv.FormatInt(h.Size, 10)
	h.Name = "./GNUSparseFile.0/needs-GNU-tar" // only programs that lack the format use this name
	h.Size = int64(len(sparseMap)) + stored
	return sparseMap
}

// place encodes a header. It adds a comment if that header or the next would otherwise begin a page.
func (w *Writer) place(h *tar.Header) ([]byte, error) {
	for {
		var encoded bytes.Buffer
		if err := tar.NewWriter(&encoded).WriteHeader(h); err != nil {
			return nil, err
		}

		content := w.size + int64(encoded.Len())
		afterRecords := content - blockSize
		next := content + h.Size + padding(h.Size)
		if !beginsPage(afterRecords) && !beginsPage(next) {
			return bytes.ReplaceAll(encoded.Bytes(), []byte(sparseAlias), []byte(sparsePrefix)), nil
		}
		h.PAXRecords["comment"] += strings.Repeat(".", blockSize/2)
	}
}

func beginsPage(offset int64) bool { return offset > 0 && offset%pageSize == 0 }

func (w *Writer) write(p []byte) error {
	w.size += int64(len(p))
	if w.out == nil {
		return nil
	}
	_, err := w.out.Write(p)
	return err
}

func (w *Writer) writeExtent(content io.ReaderAt, e Extent) error {
	w.size += e.Length
	if w.out == nil {
		return nil
	}
	return copyBuffers(w.out, io.NewSectionReader(content, e.Offset, e.Length), e.Length, w.buffer)
}

// Copy copies an archive of the given size. It returns io.ErrUnexpectedEOF if src has less.
func Copy(dst io.Writer, src io.Reader, size int64) error {
	return copyBuffers(dst, src, size, make([]byte, bufferSize))
}

// copyBuffers copies size bytes. Only its last write may be shorter than the buffer.
func copyBuffers(dst io.Writer, src io.Reader, size int64, buffer []byte) error {
	for size > 0 {
		n, err := io.ReadFull(src, buffer[:min(size, int64(len(buffer)))])
		if err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}

		if _, err := dst.Write(buffer[:n]); err != nil {
			return err
		}
		size -= int64(n)
	}
	return nil
}
