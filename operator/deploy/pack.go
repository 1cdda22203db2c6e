package deploy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/safeguard"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/plugins/site"
)

// A packer adds what a definition names to its Bundle.
type packer struct {
	*revision.Bundle
	machine Machine
	dir     string   // of the definition
	text    string   // the definition with its stamp, so that errors name the right lines
	stamp   *stamp   // nil unless the definition was printed
	local   []string // upprocess.Definition.Local
	temp    string   // holds the settings files that only the revision in force has

	// skipped has the changed files that a printed definition leaves out.
	skipped []safeguard.Loss
	// directories are read last, when all files that must not be shipped as content are known.
	directories []func(context.Context) error
}

func (p *packer) pack(ctx context.Context) error {
	d, err := upprocess.ParseDefinition(p.text)
	if err != nil {
		return err
	}
	p.local = d.Local
	defer func() { os.RemoveAll(p.temp) }()
	sites, err := d.Locate(func(part revision.Part, settings tomlconf.Table) (string, error) {
		return p.locate(ctx, part, settings)
	})
	if err != nil {
		return err
	}

	for _, source := range d.Local {
		if !slices.ContainsFunc(p.Parts, func(part revision.Part) bool { return part.Source == source }) {
			return fmt.Errorf("local: no setting names %q: write it as that setting does", source)
		}
	}
	if err := p.addDirectories(ctx); err != nil {
		return err
	}

	if base := p.machine.Manifest; base != nil {
		p.Sites = slices.Clone(base.Sites)
	}
	for _, s := range sites {
		if !slices.Contains(p.Sites, s.Called()) {
			p.Sites = append(p.Sites, s.Called())
		}
		for _, service := range s.Services {
			p.DeniesNetwork = p.DeniesNetwork || service.IsOffline() // otherwise an unchanged definition stays so
		}
	}
	p.Alone = p.machine.Alone
	return nil
}

func (p *packer) addDirectories(ctx context.Context) error {
	for _, add := range p.directories {
		if err := add(ctx); err != nil {
			return err
		}
	}
	return nil
}

// locate implements upprocess.Locator.
func (p *packer) locate(ctx context.Context, part revision.Part, settings tomlconf.Table) (string, error) {
	path, err := resolve(part, p.dir)
	if err != nil {
		return "", err
	}
	if slices.Contains(p.local, part.Source) {
		part.Kind = revision.Local
	}

	origin, isElsewhere, err := p.originElsewhere(ctx, part, path, settings)
	if err != nil {
		return "", err
	}
	if isElsewhere {
		if old, ok := p.inForce(part); ok {
			p.directories = append(p.directories, func(ctx context.Context) error {
				return p.checkSkipped(ctx, old, path, origin, settings)
			})
			return p.keep(old, path, "came from another place", "; to read it here, write the path in another way, or remove its line from the top")
		}
		if origin.Path == "" {
			return "", fmt.Errorf("%s is not in %v, and came from another place: to read it here, remove its line from the top", part.Source, p.machine.Record.Confirmed)
		}
		path = origin.Path // that of a machine's own file, or of an earlier revision
	}
	p.Origin.Places[part.Source] = revision.Place{Machine: p.machine.Name, Path: path}

	err = p.fill(&part, path, settings)
	if old, ok := p.inForce(part); errors.Is(err, fs.ErrNotExist) && ok {
		return p.keep(old, path, "does not exist here", "")
	}
	if err != nil && part.Kind != revision.Local { // each machine checks its own files
		return "", err
	}
	p.Parts = append(p.Parts, part)
	return path, nil
}

// resolve returns the absolute path of a part's source.
func resolve(part revision.Part, dir string) (string, error) {
	path, _, err := userfile.Expand(part.Source, dir)
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	return path, err
}

// fill completes a part from the operator's files.
func (p *packer) fill(part *revision.Part, path string, settings tomlconf.Table) (err error) {
	switch part.Kind {
	case revision.Local:
		part.Text = path
		_, err = os.Stat(path)
	case revision.Settings:
		part.Text, err = readText(path, "settings file")
	case revision.Directory:
		err = p.planDirectory(path, settings)
	case revision.Program:
		err = p.fillProgram(part, path)
	case revision.File:
		err = p.AddFile(part, path)
	}
	return err
}

func (p *packer) fillProgram(part *revision.Part, path string) error {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return err
	case info.Mode()&0o111 == 0:
		return fmt.Errorf("%s cannot be executed: if it is a plugin, run: chmod 0755 %s", path, userfile.Quote(path))
	case info.Mode()&0o002 != 0:
		return fmt.Errorf("%s can be written to by all users: check that nobody has changed it, then run: chmod o-w %s", path, userfile.Quote(path))
	}
	return p.AddFile(part, path)
}

// planDirectory arranges for the next part to get the listing of a directory. Without settings it has the files of a command.
func (p *packer) planDirectory(path string, settings tomlconf.Table) error {
	if _, err := os.Stat(path); err != nil {
		return err
	}
	if settings == nil {
		p.planListing(func(ctx context.Context, part *revision.Part) error { return p.AddCommandFiles(ctx, part, path) })
		return nil
	}

	static, err := staticService(path, settings)
	if err != nil {
		return err
	}
	p.planListing(func(ctx context.Context, part *revision.Part) error { return p.AddDirectory(ctx, part, static) })
	return static.Check()
}

// planListing makes addDirectories call add for the next part.
func (p *packer) planListing(add func(context.Context, *revision.Part) error) {
	index := len(p.Parts)
	p.directories = append(p.directories, func(ctx context.Context) error {
		if err := add(ctx, &p.Parts[index]); err != nil {
			return fmt.Errorf("%s: %w", p.Parts[index].Key, err)
		}
		return nil
	})
}

// staticService returns the service that would serve a directory with the given settings.
func staticService(root string, settings tomlconf.Table) (*site.Service, error) {
	static, err := upprocess.StaticService(settings)
	if err == nil {
		static.Root = root
	}
	return static, err
}

// inForce returns what the revision in force has for the same value, preferably of the same setting.
func (p *packer) inForce(part revision.Part) (revision.Part, bool) {
	if p.machine.Manifest == nil {
		return part, false
	}
	matches := func(old revision.Part) bool { return old.Kind == part.Kind && old.Source == part.Source }
	old, _ := p.machine.Manifest.Part(part.Key)
	if i := slices.IndexFunc(p.machine.Manifest.Parts, matches); i >= 0 && !matches(old) && p.stamp != nil { // its service was renamed
		old = p.machine.Manifest.Parts[i]
		old.Key = part.Key
	}
	return old, matches(old)
}

// keep takes a part from the revision in force, so that a setting can be changed on a machine without the sources.
func (p *packer) keep(part revision.Part, path, reason, remedy string) (_ string, err error) {
	p.Parts = append(p.Parts, part)
	delete(p.Origin.Places, part.Source)
	if place, known := p.machine.Manifest.Origin.Places[part.Source]; known {
		p.Origin.Places[part.Source] = place
	}
	if part.Kind != revision.Local {
		p.Notef("%s %s, so it stays as in %v%s", part.Source, reason, p.machine.Record.Confirmed, remedy)
	}
	if part.Kind != revision.Settings {
		return path, nil
	}

	if p.temp == "" {
		p.temp, err = os.MkdirTemp("", "onelease-apply-")
		if err != nil {
			return "", err
		}
	}
	path = filepath.Join(p.temp, fmt.Sprint(len(p.Parts)))
	return path, os.WriteFile(path, []byte(part.Text), 0o600)
}
