package revision

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
)

// A stream of objects has, for each, its digest, its size in 8 bytes (big-endian), and its content. The
// same stream goes from the command to its machine, between machines, and into a backup.

const (
	headerSize = sha256.Size + 8
	bufferSize = 64 << 10
	// batchSize is how many objects are made durable together. An interrupted transfer keeps whole batches.
	batchSize = 4096
)

// A Source writes a stream of objects.
type Source func(w io.Writer, objects []Digest) error

// Open returns the stream. The caller must close it.
func (s Source) Open(objects []Digest) io.ReadCloser {
	r, w := io.Pipe()
	go func() { w.CloseWithError(s(w, objects)) }()
	return r
}

type sender struct {
	w      *bufio.Writer
	buffer []byte
}

func send(w io.Writer, objects []Digest, one func(*sender, Digest) error) error {
	s := &sender{bufio.NewWriterSize(w, bufferSize), make([]byte, bufferSize)}
	for _, d := range objects {
		if err := one(s, d); err != nil {
			return err
		}
	}
	return s.w.Flush()
}

func (s *sender) object(d Digest, size int64, content io.Reader) error {
	if _, err := s.w.Write(binary.BigEndian.AppendUint64(d[:], uint64(size))); err != nil {
		return err
	}
	return copyObject(s.w, content, d, size, s.buffer)
}

func (s *sender) file(d Digest, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	info, err := f.Stat()
	if err == nil {
		err = s.object(d, info.Size(), f)
	}
	if errors.Is(err, ErrInvalid) {
		return fmt.Errorf("%s has changed since it was first read", path)
	}
	return err
}

// copyObject copies size bytes, and checks their digest.
func copyObject(w io.Writer, r io.Reader, d Digest, size int64, buffer []byte) error {
	hash := sha256.New()
	n, err := io.CopyBuffer(io.MultiWriter(w, hash), io.LimitReader(r, size), buffer)
	if err != nil {
		return err
	}
	if n != size || Digest(hash.Sum(nil)) != d {
		return fmt.Errorf("%w: object %.16s is truncated, or has another digest", ErrInvalid, d)
	}
	return nil
}

// readStream calls visit for each object, which must read exactly its content.
func readStream(stream io.Reader, visit func(d Digest, size int64, content io.Reader) error) error {
	r := bufio.NewReaderSize(stream, bufferSize)
	remaining := uint64(MaxBytes + maxListingSize + maxManifestSize)
	for range MaxFiles + maxParts + 2 { // with the listings, the manifest and the end
		var header [headerSize]byte
		if _, err := io.ReadFull(r, header[:]); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}

		size := binary.BigEndian.Uint64(header[sha256.Size:])
		if size > remaining {
			break
		}
		remaining -= size
		if err := visit(Digest(header[:]), int64(size), r); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: it exceeds %d files or %d GiB", ErrInvalid, MaxFiles, MaxBytes>>30)
}

// Send implements Source.
func (s *Store) Send(w io.Writer, objects []Digest) error {
	return send(w, objects, func(to *sender, d Digest) error { return to.file(d, s.objectPath(d)) })
}

// Receive stores a stream of objects durably.
func (s *Store) Receive(stream io.Reader) error {
	temp, err := s.tempDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)

	batch := map[Digest]bool{}
	buffer := make([]byte, bufferSize)
	err = readStream(stream, func(d Digest, size int64, content io.Reader) error {
		if batch[d] {
			return copyObject(io.Discard, content, d, size, buffer)
		}
		if err := s.checkSpace(size); err != nil {
			return err
		}
		write := func(w io.Writer) error { return copyObject(w, content, d, size, buffer) }
		if err := create(filepath.Join(temp, d.String()), objectMode, write); err != nil {
			return err
		}

		batch[d] = true
		if len(batch) < batchSize {
			return nil
		}
		defer clear(batch)
		return s.commit(temp, batch)
	})
	if err != nil {
		return err
	}
	return s.commit(temp, batch)
}

// commit moves objects into the store. They reach the disk first, since a stored object is never checked again.
func (s *Store) commit(temp string, batch map[Digest]bool) error {
	if err := syncTree(temp, len(batch)); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for d := range batch {
		if err := os.Rename(filepath.Join(temp, d.String()), s.objectPath(d)); err != nil {
			return err
		}
	}
	return atomicfile.Sync(filepath.Join(s.dir, objectsName))
}
