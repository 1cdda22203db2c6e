package ratchet

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/onelease/onelease/i2p/noise"
)

// A valueFile is a log of values. The last value of a key wins, and an empty value deletes the key.
//
//	"onelease-sessions 1\n", salt 32, identity of the file 24, boot ID 16
//	length 4, sealed(key 8, value)
//	...
//
// The log starts with the values of the previous file, followed by copiedKey. A file without
// copiedKey was never in use. closedKey is the last entry if the holder closed the file. markerKey
// holds the identity of the file's marker.
type valueFile struct {
	*os.File
	number uint64
	cipher cipher.AEAD
	count  uint64 // number of values sealed so far, which is also the next nonce
	size   int64
	limit  int64 // size at which the file is compacted
	buffer []byte
	marker marker
}

const (
	filePrefix = "sessions."
	fileMagic  = "onelease-sessions 1\n"
	saltSize   = 32
	headerSize = len(fileMagic) + saltSize + identitySize + bootSize
	// minLimit keeps small files from being replaced all the time.
	minLimit  = 64 << 20
	copiedKey = ^uint64(0)
	closedKey = copiedKey - 1
	markerKey = copiedKey - 2
)

var errDamaged = errors.New("unusable session file")

func filePath(dir string, number uint64) string {
	return filepath.Join(dir, filePrefix+strconv.FormatUint(number, 10))
}

// createFile creates a valueFile. It returns fs.ErrExist if the number is already in use.
func createFile(dir string, number uint64, key [32]byte) (*valueFile, error) {
	f, err := os.OpenFile(filePath(dir, number), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	salt := make([]byte, saltSize)
	rand.Read(salt)
	identity := identityOf(f)
	boot := bootID()
	header := slices.Concat([]byte(fileMagic), salt, identity[:], boot[:])
	if _, err := f.Write(header); err != nil { // remove the file, so that another attempt can use the number
		return nil, errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	return &valueFile{File: f, number: number, cipher: fileCipher(key, salt), size: int64(len(header))}, nil
}

func fileCipher(key [32]byte, salt []byte) cipher.AEAD {
	sealing, _ := noise.HKDF(salt, key[:], "onelease-sessions")
	aead, _ := chacha20poly1305.New(sealing[:]) // New fails only if the key has the wrong size
	return aead
}

// writeInitial writes the file's initial values, and waits until they are on disk.
func (f *valueFile) writeInitial(values map[uint64][]byte) error {
	identity, err := f.marker.create(f.Name())
	if err != nil {
		return err
	}
	if err := f.write(markerKey, identity[:]); err != nil {
		return err
	}
	for key, value := range values {
		if err := f.write(key, value); err != nil {
			return err
		}
	}
	if err := f.write(copiedKey, nil); err != nil {
		return err
	}
	f.limit = max(minLimit, 4*f.size)
	if err := f.Sync(); err != nil {
		return err
	}
	return f.check()
}

// write appends a value, either completely or not at all.
func (f *valueFile) write(key uint64, value []byte) error {
	b := binary.BigEndian.AppendUint32(f.buffer[:0], uint32(8+len(value)+f.cipher.Overhead()))
	b = append(binary.BigEndian.AppendUint64(b, key), value...)
	nonce := noise.Nonce(f.count)
	b = f.cipher.Seal(b[:4], nonce[:], b[4:], nil)
	f.buffer = b
	if _, err := f.WriteAt(b, f.size); err != nil {
		return errors.Join(err, f.Truncate(f.size))
	}
	f.size += int64(len(b))
	f.count++
	return nil
}

// check returns ErrTakenOver once the next holder has made the file read-only.
func (f *valueFile) check() error {
	if !isWritable(f.File) {
		return ErrTakenOver
	}
	return nil
}

// readFile returns the values of a file, or nil if it was never in use. It returns errDamaged if
// the file may lack a reservation. An incomplete value at the end is ignored: the process exited
// while writing it, so it was never stored.
func readFile(dir string, number uint64, key [32]byte) (map[uint64][]byte, error) {
	f, err := os.Open(filePath(dir, number))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	markers := readMarkers(f.Name()) // read the markers before the file, since the holder may still be writing
	content, err := os.ReadFile(f.Name())
	if err != nil || len(content) < headerSize {
		return nil, err
	}
	header, rest := content[:headerSize], content[headerSize:]
	identity := identityOf(f)
	boot := bootID()
	if !bytes.HasPrefix(header, []byte(fileMagic)) || !bytes.HasPrefix(header[len(fileMagic)+saltSize:], identity[:]) {
		return nil, fmt.Errorf("%w, or a copy of one: %s", errDamaged, f.Name())
	}
	if identity == [identitySize]byte{} || boot == [bootSize]byte{} {
		return nil, fmt.Errorf("%w: this system cannot tell %s from a restored copy", errDamaged, f.Name())
	}
	aead := fileCipher(key, header[len(fileMagic):][:saltSize])
	values := map[uint64][]byte{}
	inUse := false
	closed := false
	var count uint64
	var marker string
	for ; len(rest) >= 4; count++ {
		size := int(binary.BigEndian.Uint32(rest))
		if size > len(rest)-4 {
			break
		}
		nonce := noise.Nonce(count)
		plain, err := aead.Open(rest[4:4], nonce[:], rest[4:][:size], nil)
		if err != nil || len(plain) < 8 {
			return nil, fmt.Errorf("%w: %s", errDamaged, f.Name())
		}
		switch key, value := binary.BigEndian.Uint64(plain), plain[8:]; {
		case key == copiedKey:
			inUse = true
		case key == closedKey:
			closed = true
		case key == markerKey:
			marker = string(value)
		case len(value) == 0:
			delete(values, key)
		default:
			values[key] = value
		}
		rest = rest[4+size:]
	}
	if !inUse {
		return nil, nil
	}
	if !closed && !bytes.HasSuffix(header, boot[:]) {
		// The last values may not have reached the disk.
		return nil, fmt.Errorf("%w: the machine stopped while %s was in use", errDamaged, f.Name())
	}
	if len(markers) == 0 { // the holder may have been creating or renaming the marker
		markers = readMarkers(f.Name())
	}
	// Nothing is appended to a closed file, so restoring it from a backup cannot lose values. Only
	// an unclosed file is checked against its marker.
	if reserved, ok := markers[marker]; !closed && (!ok || count < reserved) {
		return nil, fmt.Errorf("%w: %s may have been restored from a backup", errDamaged, f.Name())
	}
	return values, nil
}
