// Package deploy is the operator's side of "onelease apply". It reads a definition and the files that it names
// with the operator's rights, which the running process may not have, and hands them to that process.
//
//	machine, err := deploy.Ask(ctx, client)
//	plan, err := machine.Plan(ctx, "sites.toml")
//	err = client.Deploy(ctx, plan)
//
// This package is unsupported: any release may change, move or delete it.
package deploy

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/statedir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/upprocess"
)

// A Machine is what a command knows of the running process.
type Machine struct {
	upprocess.Paths
	rollout.Current
	client rollout.Client
	newDir string // see PackFirst
}

// Ask describes the process of a client.
func Ask(ctx context.Context, client rollout.Client) (m Machine, err error) {
	m.client = client
	m.Paths, err = upprocess.AskPaths(ctx, client.Control)
	if err == nil {
		m.Current, err = client.Current(ctx)
	}
	return m, err
}

// Plan has all machines check the definition in a file. An error in the operator's files is a userfile.ErrMistake.
func (m Machine) Plan(ctx context.Context, path string) (*rollout.Plan, error) {
	p, err := m.pack(ctx, path)
	if err != nil {
		return nil, userfile.Mistake(err)
	}
	bundle := p.Bundle
	next := p.Manifest
	if m.Manifest != nil && m.Manifest.ServesAs(&next) {
		bundle.Manifest = *m.Manifest
	}
	plan, err := m.client.Plan(ctx, m.Record, bundle)
	if err == nil {
		m.checkBase(plan, &next)
		plan.Losses = append(plan.Losses, p.skipped...)
	}
	return plan, err
}

// Pack collects a definition and its files. The machine's own file counts as the definition of its sites.
func (m Machine) Pack(ctx context.Context, path string) (*revision.Bundle, error) {
	p, err := m.pack(ctx, path)
	if err != nil {
		return nil, err
	}
	return p.Bundle, nil
}

func (m Machine) pack(ctx context.Context, path string) (*packer, error) {
	for protected, kind := range m.Protected {
		userfile.Protect(protected, kind)
	}
	if err := m.refuseCatalog(path); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	text, omitted, err := m.read(path)
	if err != nil {
		return nil, err
	}
	file, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	stamp, definition, err := cutStamp(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	p := &packer{Bundle: revision.NewBundle(definition), machine: m, dir: filepath.Dir(file), text: text, stamp: stamp}
	p.Origin = revision.Origin{
		At:     time.Now().UTC(),
		File:   revision.Place{Machine: m.Name, Path: file},
		Places: map[string]revision.Place{},
	}
	if stamp != nil {
		p.Origin.Base = &stamp.revision
	}
	p.Hidden = statedir.HiddenFromOwner(cmp.Or(m.newDir, m.client.Control))
	if len(omitted) > 0 {
		p.Notef("these keys belong to this machine, and are not applied: %s", strings.Join(omitted, ", "))
	}
	if err := p.pack(ctx); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return p, nil
}

// PackFirst is like Pack, for a machine that is to start in stateDir, and has no process yet.
func PackFirst(ctx context.Context, stateDir, path string) (*revision.Bundle, error) {
	return Machine{newDir: stateDir}.Pack(ctx, path)
}

// read returns the definition in a file, and the keys that it has left out of the machine's own file.
func (m Machine) read(path string) (text string, omitted []string, err error) {
	text, err = readText(path, "definition")
	if err != nil || !userfile.Same(path, m.File) {
		return text, nil, err
	}
	text, omitted, err = upprocess.DefinitionOf(text)
	if err != nil {
		return "", nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, omitted, nil
}

// maxText limits a definition or a settings file, in bytes.
const maxText = 1 << 20

// readText reads a file, and keeps it from being shipped as content.
func readText(path, kind string) (string, error) {
	content, err := userfile.Read(path, maxText, kind)
	if err != nil {
		return "", err
	}
	userfile.Protect(path, kind)

	text, err := userfile.TextOf(content)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return string(text), nil
}
