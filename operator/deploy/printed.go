package deploy

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/safeguard"
	"github.com/onelease/onelease/machine/upprocess"
)

// A printed definition changes only what the operator has edited. It begins with a stamp, in comments that are no
// part of a revision.

const (
	stampPrefix    = "#: "
	stampAdvice    = "Printed by onelease apply --show. With these lines, applying it undoes no newer revision, and reads a path only where it came from."
	revisionFormat = "revision %d"
	originFormat   = "%q from machine %q at %q"
)

// A stamp records the revision of a printed definition, and where its content came from.
type stamp struct {
	revision uint64
	origins  map[string]revision.Place // by the path as written
}

// cutStamp returns the stamp of a definition, or nil, and the text without it.
func cutStamp(text string) (s *stamp, rest string, err error) {
	var others strings.Builder
	for line := range strings.Lines(text) {
		entry, isStamp := strings.CutPrefix(strings.TrimSpace(line), stampPrefix)
		if !isStamp || (s == nil && entry != stampAdvice) {
			others.WriteString(line)
			continue
		}
		if s == nil {
			s = &stamp{origins: map[string]revision.Place{}}
		}
		if err := s.parse(entry); err != nil {
			return nil, "", fmt.Errorf("damaged line %.100q: print the definition again, or remove all lines that begin with %q", stampPrefix+entry, stampPrefix)
		}
	}
	return s, others.String(), nil
}

func (s *stamp) parse(entry string) error {
	if entry == stampAdvice {
		return nil
	}
	if _, err := fmt.Sscanf(entry, revisionFormat, &s.revision); err == nil {
		return nil
	}
	var source string
	var place revision.Place
	_, err := fmt.Sscanf(entry, originFormat, &source, &place.Machine, &place.Path)
	s.origins[source] = place
	return err
}

// Definition returns the definition in force, with its stamp. Before the first revision that is the sites of the
// machine's file.
func (m Machine) Definition() (string, error) {
	manifest, err := m.manifestInForce()
	if err != nil {
		return "", err
	}

	lines := []string{stampAdvice, fmt.Sprintf(revisionFormat, m.Record.Confirmed.Number)}
	for _, part := range manifest.Parts {
		place, known := manifest.Origin.Places[part.Source]
		if !known && filepath.IsAbs(part.Source) { // the stored revision has no origins
			place.Path = part.Source
		}
		if line := fmt.Sprintf(originFormat, part.Source, place.Machine, place.Path); !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return stampPrefix + strings.Join(lines, "\n"+stampPrefix) + "\n" + manifest.Definition, nil
}

// manifestInForce returns m.Manifest, or else the outline of one for the machine's file.
func (m Machine) manifestInForce() (*revision.Manifest, error) {
	switch {
	case m.Manifest != nil:
		return m.Manifest, nil
	case m.Problem != "":
		return nil, errors.New(m.Problem)
	case m.File == "":
		return nil, errors.New("no revision has been applied, and the process has no configuration file")
	}
	text, _, err := m.read(m.File)
	if err != nil {
		return nil, err
	}

	outline := &revision.Manifest{Definition: text, Origin: revision.Origin{Places: map[string]revision.Place{}}}
	if d, err := upprocess.ParseDefinition(text); err == nil { // otherwise the operator has yet to complete it
		_, _ = d.Locate(func(part revision.Part, _ tomlconf.Table) (string, error) {
			path, err := resolve(part, filepath.Dir(m.File))
			outline.Parts = append(outline.Parts, part)
			outline.Origin.Places[part.Source] = revision.Place{Machine: m.Name, Path: path}
			return path, err
		})
	}
	return outline, nil
}

// isHere reports whether a place is the given path on this machine. A machine without a cluster has no name.
func (m Machine) isHere(place revision.Place, path string) bool {
	isSamePath := place.Path == path || userfile.Same(place.Path, path)
	return isSamePath && (place.Machine == "" || place.Machine == m.Name)
}

// OutdatedLoss is the name with which an operator applies a printed definition although newer revisions exist.
const OutdatedLoss = "revision"

// checkBase adds a loss to the plan if a printed definition would undo a newer revision. Revisions that came from the
// same file, or have the same text, are not newer than that.
func (m Machine) checkBase(p *rollout.Plan, next *revision.Manifest) {
	base := next.Origin.Base
	if base == nil || *base == m.Record.Confirmed.Number {
		return
	}
	if now := m.Manifest; now != nil {
		isSameFile := now.Origin.File == next.Origin.File && now.Origin.Base != nil && *now.Origin.Base == *base
		if isSameFile || now.Definition == next.Definition {
			return
		}
	}
	p.Losses = append(p.Losses, safeguard.Loss{
		Name: OutdatedLoss,
		Text: fmt.Sprintf(
			"the definition was printed from revision %d, and would undo what %v has changed; print it again with onelease apply --show", *base, m.Record.Confirmed),
	})
}
