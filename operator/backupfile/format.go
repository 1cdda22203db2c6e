package backupfile

import (
	"archive/tar"
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A file of version 4 is one stream of age, which contains a tar archive with these entries:
//
//	format                              "onelease backup 4\n"
//	state                               a file of version 1, as package raftstate writes it
//	destination.dat                     the first site's keys, unless no balancer stores them
//	revision                            a stream of objects, if there is a Manifest
//	[sites/SITE/]services/NAME/data.tar for each plugin, as "onelease plugin backup" writes it
//	contents.json                       the Content
//
// The Content is last, since only then are the gaps known. An entry data.tar counts only if the Content names it.
const (
	agePrefix    = "age-encryption.org/v1\n"
	formatPrefix = "onelease backup "
	version      = 4

	formatEntry   = "format"
	stateEntry    = "state"
	keysEntry     = "destination.dat"
	revisionEntry = "revision"
	contentEntry  = "contents.json"

	// maxEntrySize limits what is read into memory, in bytes.
	maxEntrySize = 64 << 20
	maxEntries   = 1 << 16
	bufferSize   = 256 << 10
)

var errForeign = fmt.Errorf("%w: the file is encrypted, but is not an Onelease backup; use the file that onelease backup wrote", ledger.ErrCorrupt)

// dataEntry returns the name of a service's archive.
func dataEntry(site, service string) string {
	return plugindata.DataPath(upprocess.SiteDir(".", site), service) + ".tar"
}

// readArchive fills f from the decrypted file, and reads all of that once.
func (f *File) readArchive(plain *io.SectionReader) error {
	entries, err := listEntries(plain)
	if err != nil {
		return err
	}

	state, stateErr := readEntry(entries[stateEntry])
	content, contentErr := readEntry(entries[contentEntry])
	if stateErr != nil || contentErr != nil || json.Unmarshal(content, &f.Content) != nil {
		return errDamaged
	}
	if err := f.setState(state); err != nil {
		return err
	}
	if entries[keysEntry] != nil {
		keys, _ := readEntry(entries[keysEntry]) // ParseKeys then fails
		f.first, err = i2p.ParseKeys(keys)
		if err != nil {
			return errDamaged
		}
	}

	if err := f.verifyEntries(entries); err != nil {
		return err
	}
	f.entries = entries
	f.objects = func(w io.Writer) error {
		_, err := io.Copy(w, fromStart(entries[revisionEntry]))
		return err
	}
	return nil
}

// listEntries checks the version, and returns where each entry is.
func listEntries(plain *io.SectionReader) (map[string]*io.SectionReader, error) {
	archive := tar.NewReader(plain)
	h, err := archive.Next()
	if errors.Is(err, tar.ErrHeader) || plain.Size() < 1024 || (err == nil && h.Name != formatEntry) {
		return nil, errForeign
	}
	if err != nil {
		return nil, errDamaged
	}
	if err := checkFormat(archive); err != nil {
		return nil, err
	}

	entries := map[string]*io.SectionReader{}
	for len(entries) < maxEntries {
		h, err := archive.Next()
		if err == io.EOF {
			return entries, nil
		}
		if err != nil || h.Typeflag != tar.TypeReg || entries[h.Name] != nil {
			break
		}
		offset, _ := plain.Seek(0, io.SeekCurrent) // cannot fail
		entries[h.Name] = io.NewSectionReader(plain, offset, h.Size)
	}
	return nil, errDamaged
}

func checkFormat(entry io.Reader) error {
	text, err := io.ReadAll(io.LimitReader(entry, 64))
	if err != nil {
		return errDamaged
	}
	number, isBackup := strings.CutPrefix(strings.TrimSpace(string(text)), formatPrefix)
	found, err := strconv.Atoi(number)
	switch {
	case !isBackup || err != nil:
		return errForeign
	case found != version:
		return fmt.Errorf("backup has version %d, but this program reads versions up to %d; use the program that wrote it, or a newer one: %w", found, version, ledger.ErrVersion)
	}
	return nil
}

func readEntry(entry *io.SectionReader) ([]byte, error) {
	if entry == nil || entry.Size() > maxEntrySize {
		return nil, errDamaged
	}
	return io.ReadAll(fromStart(entry))
}

func fromStart(entry *io.SectionReader) io.Reader {
	return bufio.NewReaderSize(io.NewSectionReader(entry, 0, entry.Size()), bufferSize)
}

// verifyEntries checks that the entries are intact, and are those that the Content needs.
func (f *File) verifyEntries(entries map[string]*io.SectionReader) error {
	if f.Manifest != nil && entries[revisionEntry] == nil {
		return errDamaged
	}
	isArchive := map[string]bool{}
	for _, site := range f.Data {
		if !site.hasValidNames() {
			return errDamaged
		}
		for _, service := range site.Saved {
			name := dataEntry(site.Name, service)
			if entries[name] == nil || isArchive[name] {
				return errDamaged
			}
			isArchive[name] = true
		}
	}

	for name, entry := range entries {
		content := fromStart(entry)
		if isArchive[name] {
			if err := dircopy.CheckArchive(content); err != nil {
				return fmt.Errorf("%w (%s: %w)", errDamaged, name, err)
			}
		}
		if _, err := io.Copy(io.Discard, content); err != nil {
			return errDamaged
		}
	}
	return nil
}

// hasValidNames reports whether all names are safe as names of directories.
func (s SiteData) hasValidNames() bool {
	isPlain := func(name string) bool {
		return name != "" && name == path.Base(name) && name[0] != '.' && name[0] != '/'
	}
	if s.Name != "" && (!isPlain(s.Name) || !nodename.Valid(s.Name)) {
		return false
	}
	for _, name := range slices.AppendSeq(slices.Concat(s.Saved, s.Lacking), maps.Keys(s.Named)) {
		if !isPlain(name) {
			return false
		}
	}
	return true
}
