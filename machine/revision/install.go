package revision

import (
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// An Installed is a revision whose parts have paths on this machine.
type Installed struct {
	*Manifest
	store *Store
}

// Path returns where a part is.
func (i *Installed) Path(p Part) string {
	if p.Kind == Local {
		return p.Text
	}
	return filepath.Join(i.store.partDir(p), string(p.Kind))
}

func (s *Store) partDir(p Part) string { return filepath.Join(s.dir, partsName, p.id().String()) }

// Open returns a revision that Install has installed. It writes nothing.
func (s *Store) Open(revision Digest) (*Installed, error) {
	m, err := s.Manifest(revision)
	if err != nil {
		return nil, err
	}
	return &Installed{m, s}, nil
}

// Install creates the parts of a complete revision, unless they exist. It refuses a program for another
// architecture.
func (s *Store) Install(ctx context.Context, revision Digest) (*Installed, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	installed, err := s.Open(revision)
	if err != nil {
		return nil, err
	}

	for _, p := range installed.Parts {
		if p.Kind == Local || userfile.Exists(s.partDir(p)) {
			continue
		}
		if err := s.installPart(ctx, p); err != nil {
			return nil, fmt.Errorf("%s: %w", p.Key, err)
		}
	}
	return installed, nil
}

func (s *Store) installPart(ctx context.Context, p Part) error {
	if err := s.checkSpace(2 * p.Size); err != nil { // a plugin's supervisor keeps another copy
		return err
	}
	temp, err := s.tempDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)

	path := filepath.Join(temp, string(p.Kind))
	files := 1
	switch p.Kind {
	case Directory:
		files, err = s.installDirectory(ctx, p.Digest, path)
	case File:
		err = s.copyTo(p.Digest, path, 0o600)
	case Program:
		err = s.installProgram(p.Digest, path)
	case Plugin:
		err = s.installPlugin(p, path)
	case Settings:
		err = os.WriteFile(path, []byte(p.Text), 0o600)
	}
	if err == nil {
		err = syncTree(temp, files)
	}
	if err != nil {
		return err
	}
	return atomicfile.Move(temp, s.partDir(p))
}

// installDirectory stays within dir, since it creates no symbolic links, and checkName has accepted each name.
func (s *Store) installDirectory(ctx context.Context, listing Digest, dir string) (files int, err error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return 0, err
	}
	err = s.readListing(listing, func(e entry) error {
		files++
		path := filepath.Join(dir, e.name)
		if e.isDir() {
			return errors.Join(s.checkSpace(blockSize), os.Mkdir(path, 0o700))
		}
		if os.Link(s.objectPath(e.digest), path) != nil { // there may be too many links, or no support for them
			return s.copyTo(e.digest, path, objectMode)
		}
		return ctx.Err()
	})
	return files, err
}

func (s *Store) copyTo(d Digest, path string, mode fs.FileMode) error {
	object, err := os.Open(s.objectPath(d))
	if err != nil {
		return err
	}
	defer object.Close()

	info, err := object.Stat()
	if err == nil {
		err = s.checkSpace(info.Size())
	}
	if err != nil {
		return err
	}
	return create(path, mode, func(w io.Writer) error { return copyObject(w, object, d, info.Size(), nil) })
}

func (s *Store) installProgram(d Digest, path string) error {
	if err := checkArchitecture(s.objectPath(d)); err != nil {
		return err
	}
	return s.copyTo(d, path, 0o500)
}

// installPlugin creates a catalog with one entry.
func (s *Store) installPlugin(p Part, dir string) error {
	const settings = "registered-settings.toml"
	program := dir + ".program"
	if err := errors.Join(s.installProgram(p.Digest, program), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	defer os.Remove(program)
	if err := os.WriteFile(filepath.Join(dir, settings), []byte(p.Text), 0o600); err != nil {
		return err
	}

	plugins, err := catalog.Open(dir)
	if err != nil {
		return err
	}
	_, err = plugins.Add(catalog.Entry{Name: p.Source, NoTLS: p.NoTLS, Limits: p.Limits, Settings: settings}, program)
	return err
}

var elfMachines = map[string]elf.Machine{
	"386": elf.EM_386, "amd64": elf.EM_X86_64, "arm": elf.EM_ARM, "arm64": elf.EM_AARCH64,
	"loong64": elf.EM_LOONGARCH, "ppc64le": elf.EM_PPC64, "riscv64": elf.EM_RISCV, "s390x": elf.EM_S390,
}

// checkArchitecture refuses an ELF program for another processor. Any other file, such as a script, has to
// pass its probation.
func checkArchitecture(path string) error {
	program, err := elf.Open(path)
	if err != nil {
		return nil
	}
	defer program.Close()

	if own, known := elfMachines[runtime.GOARCH]; known && program.Machine != own {
		built := strings.ToLower(strings.TrimPrefix(program.Machine.String(), "EM_"))
		return fmt.Errorf("the program is built for the architecture %s, but this machine is %s: name it in the definition's key local, and install a build on each machine", built, runtime.GOARCH)
	}
	return nil
}
