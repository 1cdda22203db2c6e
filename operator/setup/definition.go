package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/deploy"
)

// A machine that starts from a definition gets that as its first revision, and a file without sites.

// readDefinition collects the file of Options.Definition, with all that it names.
func (p *Plan) readDefinition(ctx context.Context, path string) (err error) {
	p.definition, err = deploy.PackFirst(ctx, p.host.path(stateDir), path)
	if err != nil {
		return fmt.Errorf("--definition: %w", err)
	}
	p.notes = append(p.notes, p.definition.Notes...)

	p.invitedSites = map[string]i2p.Hash{}
	for _, part := range p.definition.Parts {
		site, isKeys := strings.CutSuffix(strings.TrimPrefix(part.Key, "site "), ": keys")
		if !isKeys {
			continue
		}
		if err := p.checkKeys(ctx, upprocess.SiteConfig{Keys: part.Text}); err != nil {
			return fmt.Errorf("--definition: %s: %w", part.Key, err)
		}
		keys, err := i2p.ReadKeyFile(part.Text)
		if err != nil {
			return err
		}
		p.invitedSites[site] = keys.Destination.Hash()
	}
	return nil
}

// planDefinition creates the state directory with the first revision, unless an earlier run has.
func (p *Plan) planDefinition(cfg upprocess.Config) error {
	if !cfg.FollowRevisions {
		return errors.New("--definition: this machine's file does not follow revisions: add --follow-revisions")
	}
	p.definition.Alone = cfg.Cluster == ""
	if userfile.Exists(cfg.Dir) {
		served, err := servedManifest(cfg)
		if err == nil && (served == nil || !served.ServesAs(p.expected)) {
			err = fmt.Errorf("--definition: %s has other sites already: omit the flag, and deploy the file with onelease apply", cfg.Dir)
		}
		return err
	}

	digest, err := p.definition.Seal()
	if err != nil {
		return err
	}
	p.add(&firstRevision{stateCreation{cfg.Dir, p.host.service}, p.definition, digest})
	return nil
}

// awaitsProgram reports whether a site of the definition is served only once a SAM program has connected.
func (p *Plan) awaitsProgram() bool {
	isBridge := func(s serviceset.Service) bool { return s.Builtin == "sam" }
	return p.definition != nil && slices.ContainsFunc(p.config.AllSites(), func(s upprocess.SiteConfig) bool {
		return slices.ContainsFunc(s.Services, isBridge)
	})
}

// A firstRevision creates the state directory from a definition.
type firstRevision struct {
	stateCreation
	bundle *revision.Bundle
	digest revision.Digest
}

func (f *firstRevision) describe() []string {
	lines := []string{fmt.Sprintf("create %s with %s as revision 1, for the sites %s", f.dir, f.bundle.Origin.File.Path, strings.Join(f.bundle.Sites, ", "))}
	for _, part := range f.bundle.Parts {
		if part.Kind != revision.Local {
			lines = append(lines, "    copy "+f.bundle.Origin.Places[part.Source].Path)
		}
	}
	return lines
}

// apply reads the operator's files first, since the directory's owner may not be allowed to.
func (f *firstRevision) apply() error {
	objects, err := os.CreateTemp("/var/tmp", "onelease-setup-")
	if err != nil {
		return err
	}
	defer objects.Close()
	os.Remove(objects.Name())
	if err := f.bundle.Send(objects, f.bundle.Objects()); err != nil {
		return err
	}
	if _, err := objects.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return f.create(func(dir string) error { return rollout.Found(dir, f.digest, objects) })
}
