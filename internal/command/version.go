package command

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dircopy"
)

// An installed Version is a directory that is named after its checksum, and never changes:
//
//	command      the manifest, which stands for the version wherever a plugin's program would
//	bin/NAME     a copied program
//	files/       the copy of Source.Files
const (
	manifestName = "command"
	binName      = "bin"
	filesName    = "files"
)

// manifestHeader is the first line of a manifest. A Version in JSON follows.
const manifestHeader = "onelease-command 1\n"

// A Version is a command with the content of its files. It does not cover an installed program.
type Version struct {
	Args []string `json:"args"`
	// Program and Files are SHA-256 sums in hexadecimal, or "" if the Source has no such field.
	Program string `json:"program,omitempty"`
	Files   string `json:"files,omitempty"`

	source *Source // nil for a stored version
}

// Version reads the files, and returns the Version that they make up now.
func (s *Source) Version() (*Version, error) { return s.copyTo("") }

// ReadVersion returns the Version whose manifest is at path. It returns nil for any other file.
func ReadVersion(path string) (*Version, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	header := make([]byte, len(manifestHeader))
	if _, err := io.ReadFull(f, header); err != nil || string(header) != manifestHeader {
		return nil, nil
	}

	v := new(Version)
	if err := json.NewDecoder(f).Decode(v); err != nil || len(v.Args) == 0 {
		return nil, fmt.Errorf("the stored command %s is damaged", path)
	}
	return v, nil
}

func (v *Version) manifest() []byte {
	encoded, _ := json.Marshal(v) // cannot fail
	return append([]byte(manifestHeader), encoded...)
}

// Sum returns the SHA-256 of the manifest, in hexadecimal.
func (v *Version) Sum() string { return fmt.Sprintf("%x", sha256.Sum256(v.manifest())) }

// Dir returns the directory that Install creates in parent.
func (v *Version) Dir(parent string) string { return filepath.Join(parent, v.Sum()) }

// ManifestPath returns where Install puts the manifest.
func (v *Version) ManifestPath(parent string) string {
	return filepath.Join(v.Dir(parent), manifestName)
}

// Install copies the version's files to a directory in parent, unless that exists.
func (v *Version) Install(parent string) error {
	dir := v.Dir(parent)
	if _, err := os.Stat(v.ManifestPath(parent)); err == nil {
		return nil
	}
	if v.source == nil {
		return fmt.Errorf("the files of the stored version are missing from %s", dir)
	}

	incomplete := dir + ".incomplete"
	for _, leftover := range []string{dir, incomplete} {
		if err := os.RemoveAll(leftover); err != nil {
			return err
		}
	}
	defer os.RemoveAll(incomplete)

	if err := v.installAt(incomplete); err != nil {
		return fmt.Errorf("copy the command's files: %w", err)
	}
	return atomicfile.Move(incomplete, dir)
}

func (v *Version) installAt(dir string) error {
	if err := os.MkdirAll(filepath.Join(dir, binName), 0o700); err != nil {
		return err
	}

	copied, err := v.source.copyTo(dir)
	if err != nil {
		return err
	}
	if !bytes.Equal(copied.manifest(), v.manifest()) {
		return errors.New("they have changed since they were read: reload")
	}

	if err := os.WriteFile(filepath.Join(dir, manifestName), v.manifest(), 0o500); err != nil { // a catalog stores only programs
		return err
	}
	return dircopy.Sync(dir)
}

// copyTo returns the Version of the files that it has read. It copies them into dir, unless that is empty.
func (s *Source) copyTo(dir string) (v *Version, err error) {
	v = &Version{Args: s.Args, source: s}
	c := copier{dir: dir, buffer: make([]byte, 64<<10)}

	if s.Program != "" {
		open := func() (*os.File, error) { return os.Open(s.Program) }
		v.Program, err = c.file(filepath.Join(binName, filepath.Base(s.Args[0])), 0o500, open)
		if err != nil {
			return nil, err
		}
	}

	if s.Files != "" {
		v.Files, err = c.tree(s)
		if err != nil {
			return nil, fmt.Errorf("files: %w", err)
		}
	}
	return v, nil
}

// A copier computes checksums. It also writes what it reads below dir, unless that is empty.
type copier struct {
	dir    string
	buffer []byte
}

func (c copier) tree(s *Source) (sum string, err error) {
	if err := c.mkdir(filesName); err != nil {
		return "", err
	}

	listing := sha256.New()
	err = s.Walk(func(name string, info fs.FileInfo, open func() (*os.File, error)) error {
		path := filepath.Join(filesName, name)
		if info.IsDir() {
			fmt.Fprintf(listing, "%q\n", name)
			return c.mkdir(path)
		}

		sum, err := c.file(path, 0o400, open)
		if err == errSecret {
			return nil
		}
		fmt.Fprintf(listing, "%q %s\n", name, sum)
		return err
	})
	return fmt.Sprintf("%x", listing.Sum(nil)), err
}

func (c copier) mkdir(name string) error {
	if c.dir == "" {
		return nil
	}
	return os.Mkdir(filepath.Join(c.dir, name), 0o700)
}

func (c copier) file(name string, mode fs.FileMode, open func() (*os.File, error)) (sum string, err error) {
	from, err := open()
	if err != nil {
		return "", err
	}
	defer from.Close()

	hash := sha256.New()
	var to io.Writer = hash
	if c.dir != "" {
		copied, createErr := os.OpenFile(filepath.Join(c.dir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
		if createErr != nil {
			return "", createErr
		}
		defer func() { err = errors.Join(err, copied.Close()) }()
		to = io.MultiWriter(hash, copied)
	}

	_, err = io.CopyBuffer(to, struct{ io.Reader }{from}, c.buffer) // a File's WriteTo would allocate a buffer
	return fmt.Sprintf("%x", hash.Sum(nil)), err
}
