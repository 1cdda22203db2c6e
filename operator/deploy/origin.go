package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/safeguard"
)

// A printed definition reads a path only where its content came from. Elsewhere it keeps the content in force, but
// not silently if the operator may have meant to publish other content.

// SkippedLoss is the name with which an operator applies a printed definition although it leaves out changed files.
const SkippedLoss = "files"

// originElsewhere returns where a part of a printed definition came from, and reports whether that is not path. It
// does not for a part that the operator has edited.
func (p *packer) originElsewhere(ctx context.Context, part revision.Part, path string, settings tomlconf.Table) (revision.Place, bool, error) {
	if p.stamp == nil {
		return revision.Place{}, false, nil
	}
	origin, isUnedited := p.stamp.origins[part.Source]
	if !isUnedited || p.machine.isHere(origin, path) {
		return origin, false, nil
	}
	old, isInForce := p.inForce(part)
	if origin != (revision.Place{}) || !isInForce || part.Kind == revision.Local {
		return origin, true, nil
	}

	// A stored revision may have no origins. Its paths were read beside the definition.
	if part.Kind != revision.Directory {
		return origin, false, nil
	}
	isSource, err := p.resemblesSource(ctx, old, path, settings)
	return origin, !isSource, err
}

// resemblesSource reports whether the files of old evidently came from dir.
func (p *packer) resemblesSource(ctx context.Context, old revision.Part, dir string, settings tomlconf.Table) (bool, error) {
	known, err := p.knownFiles(ctx, old, dir)
	if known == 0 || !p.liesIn(dir) {
		return known > 0, err
	}

	// A path such as "." exists everywhere, so its name is no evidence. Most of its files must be known.
	static, err := staticService(dir, settings)
	if err != nil {
		return false, err
	}
	found := 0
	err = static.Walk(func(_ string, info fs.FileInfo, open func() (*os.File, error)) error {
		if info.IsDir() {
			return nil
		}
		if f, err := open(); err == nil { // which excludes the definition
			f.Close()
			found++
		}
		if found >= 2*known {
			return fs.SkipAll
		}
		return ctx.Err()
	})
	return err == nil && !revision.IsHome(dir), nil
}

// liesIn reports whether the definition is in dir, or below it.
func (p *packer) liesIn(dir string) bool {
	below, err := filepath.Rel(dir, p.dir)
	return err == nil && filepath.IsLocal(below)
}

// knownFiles returns how many of the files of a directory in force exist in dir, with any content.
func (p *packer) knownFiles(ctx context.Context, old revision.Part, dir string) (n int, err error) {
	if _, err := os.Stat(dir); err != nil {
		return 0, nil
	}
	objects, w := io.Pipe()
	defer objects.Close()
	go func() { w.CloseWithError(p.machine.client.Export(ctx, p.machine.Record.Confirmed.Digest, w)) }()
	names, err := revision.ListedFiles(objects, old)
	if err != nil {
		return 0, fmt.Errorf("comparing %s with %v: %w", dir, p.machine.Record.Confirmed, err)
	}

	for name := range names {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			n++
		}
	}
	return n, nil
}

// checkSkipped records a loss if old is kept, although path or its origin on this machine has other content.
func (p *packer) checkSkipped(ctx context.Context, old revision.Part, path string, origin revision.Place, settings tomlconf.Table) error {
	if old.Kind == revision.Local {
		return nil
	}
	skip := func(what, remedy string) {
		p.skipped = append(p.skipped, safeguard.Loss{
			Name: SkippedLoss,
			Text: fmt.Sprintf(
				"%s differs from %v, and would not be published. To publish it, %s. Otherwise it is skipped", what, p.machine.Record.Confirmed, remedy),
		})
	}

	isOnThisMachine := origin.Path != "" && p.machine.isHere(origin, origin.Path)
	if isOnThisMachine && p.differs(ctx, old, origin.Path, settings) {
		skip(origin.Path, fmt.Sprintf("write that path instead of %q, or apply the definition where it was before", old.Source))
	}

	if old.Kind == revision.Directory && p.liesIn(path) {
		if known, err := p.knownFiles(ctx, old, path); known == 0 { // the definition merely lies there
			return err
		}
	}
	if p.differs(ctx, old, path, settings) {
		skip(path, fmt.Sprintf("remove the line of %q from the top of the definition", old.Source))
	}
	return ctx.Err()
}

// differs reports whether path exists, and cannot be shown to have the content of old.
func (p *packer) differs(ctx context.Context, old revision.Part, path string, settings tomlconf.Table) bool {
	scratch := &packer{Bundle: revision.NewBundle(""), machine: p.machine}
	scratch.Hidden = p.Hidden
	part := revision.Part{Key: old.Key, Source: old.Source, Kind: old.Kind}
	err := scratch.fill(&part, path, settings)
	scratch.Parts = append(scratch.Parts, part)
	if err == nil {
		err = scratch.addDirectories(ctx)
	}
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return scratch.Parts[0] != old
}
