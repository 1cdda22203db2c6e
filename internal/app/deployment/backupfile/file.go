// Package backupfile reads and writes the files of "onelease backup". Besides the state, which package raftstate
// encodes, they can hold the definition and the content. With the first site's keys, all three are encrypted.
//
//	f, err := backupfile.Read(path)
//	err = f.Restore(&clustermember.Restoration{Dir: dir, Secret: passphrase})
package backupfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/deployment/revision"
	"github.com/onelease/onelease/internal/app/deployment/rollout"
	"github.com/onelease/onelease/internal/lib/statedir"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A file with only the state is version 1 of raftstate's format. Version 2 is:
//
//	magic | the header's size, in 4 bytes | Header, as JSON | a stream of objects | SHA-256 of all before
//
// Version 3 differs in that the Content and the objects are encrypted.
const (
	magic         = "onelease backup\n\x02"
	sealedMagic   = "onelease backup\n\x03"
	headerOffset  = int64(len(magic) + 4)
	maxHeaderSize = 64 << 20
)

// A Header is all of a backup but the revision's objects.
type Header struct {
	// State is a file of version 1.
	State []byte `json:"state"`
	// Keys are the first site's, as package keystore encrypts them.
	Keys []byte `json:"keys,omitempty"`
	// Sealed is the encrypted Content, which is zero until File.Open.
	Sealed []byte `json:"sealed,omitempty"`
	Content
}

// Content describes what the sites served. Their settings may hold secrets.
type Content struct {
	// OwnFile is the configuration of the machine that made the backup.
	OwnFile  string           `json:"own_file,omitempty"`
	Revision rollout.Revision `json:"revision,omitzero"`
	// Manifest is that of Revision, or nil.
	Manifest *revision.Manifest `json:"manifest,omitempty"`
	// Omitted describes what else the sites needed.
	Omitted []string `json:"omitted,omitempty"`
}

// A File is a backup.
type File struct {
	Header
	// Backup is the decoded State.
	Backup *raftstate.Backup

	objects func(io.Writer) error // writes the stream
	first   *i2p.Keys             // if set, Write encrypts the content
}

// New returns a File with only a state.
func New(state []byte) (*File, error) {
	backup, err := raftstate.ReadBackup(bytes.NewReader(state))
	if err != nil {
		return nil, err
	}
	return &File{Header: Header{State: state}, Backup: backup, objects: func(io.Writer) error { return nil }}, nil
}

// Write writes the file, in version 1 if that holds all of it.
func (f *File) Write(w io.Writer) error {
	if f.Manifest == nil && f.Keys == nil && f.OwnFile == "" {
		_, err := w.Write(f.State)
		return err
	}
	if f.first == nil {
		return write(w, magic, f.Header, f.objects)
	}
	header, objects, err := f.sealed()
	if err != nil {
		return err
	}
	return write(w, sealedMagic, header, objects)
}

func write(w io.Writer, magic string, h Header, objects func(io.Writer) error) error {
	header, err := json.Marshal(h)
	if err != nil {
		return err
	}

	hash := sha256.New()
	hashed := io.MultiWriter(w, hash)
	prefix := binary.BigEndian.AppendUint32([]byte(magic), uint32(len(header)))
	if _, err := hashed.Write(append(prefix, header...)); err != nil {
		return err
	}
	if err := objects(hashed); err != nil {
		return err
	}
	_, err = w.Write(hash.Sum(nil))
	return err
}

// Read verifies a backup of any version. Restore reads the file again.
func Read(path string) (*File, error) {
	file, err := statedir.Use(path, os.Open)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	f, err := read(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

func read(file *os.File) (*File, error) {
	start, err := io.ReadAll(io.LimitReader(file, maxHeaderSize))
	if err != nil {
		return nil, err
	}
	if !bytes.HasPrefix(start, []byte(magic)) && !bytes.HasPrefix(start, []byte(sealedMagic)) {
		return New(start)
	}

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("a backup with content is read twice: save it to a file first")
	}
	end := info.Size() - sha256.Size
	if err := verify(file, end); err != nil {
		return nil, err
	}

	f, offset, err := parseHeader(start)
	if err != nil {
		return nil, err
	}
	f.objects = func(w io.Writer) error {
		again, err := statedir.Use(file.Name(), os.Open)
		if err != nil {
			return err
		}
		defer again.Close()
		_, err = io.Copy(w, io.NewSectionReader(again, offset, end-offset))
		return err
	}
	return f, nil
}

var errDamaged = fmt.Errorf("%w: the file was changed or truncated; use another backup", ledger.ErrCorrupt)

// verify checks the digest at end.
func verify(file io.ReaderAt, end int64) error {
	if end < headerOffset {
		return errDamaged
	}
	hash := sha256.New()
	want := make([]byte, sha256.Size)
	if _, err := io.Copy(hash, io.NewSectionReader(file, 0, end)); err != nil {
		return err
	}
	if _, err := file.ReadAt(want, end); err != nil {
		return err
	}
	if !bytes.Equal(hash.Sum(nil), want) {
		return errDamaged
	}
	return nil
}

// parseHeader parses the start of a file of version 2 or 3, and returns the offset of its objects.
func parseHeader(start []byte) (*File, int64, error) {
	if int64(len(start)) < headerOffset {
		return nil, 0, errDamaged
	}
	offset := headerOffset + int64(binary.BigEndian.Uint32(start[len(magic):]))
	var header Header
	if offset > int64(len(start)) || json.Unmarshal(start[headerOffset:offset], &header) != nil {
		return nil, 0, errDamaged
	}

	f, err := New(header.State)
	if err != nil {
		return nil, 0, err
	}
	f.Header = header
	return f, offset, nil
}
