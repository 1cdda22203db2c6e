package backupfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/deployment/deploy"
	"github.com/onelease/onelease/internal/app/deployment/revision"
	"github.com/onelease/onelease/internal/app/deployment/rollout"
	"github.com/onelease/onelease/internal/app/process/backendprocess"
	"github.com/onelease/onelease/internal/app/process/clustermember"
	"github.com/onelease/onelease/internal/app/process/upprocess"
	"github.com/onelease/onelease/internal/lib/statedir"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// Collect adds what the "onelease up" at a control socket serves, and with a secret the keys. Without a secret
// it adds nothing unless that process follows revisions, so that other backups keep their size and format.
// ctx must last until Write has returned.
func (f *File) Collect(ctx context.Context, control string, secret *keystore.Secret) error {
	client := rollout.Client{Control: control}
	machine, err := deploy.Ask(ctx, client)
	isOtherRole := errors.Is(err, backendprocess.ErrNotRunning) || errors.Is(err, errors.ErrUnsupported)
	switch {
	case isOtherRole && secret == nil:
		return nil
	case isOtherRole:
		return userfile.Mistake(fmt.Errorf("only a running onelease up can add the keys to a backup: %w", err))
	case err != nil:
		return err
	case secret == nil && !machine.Follows:
		return nil
	}

	if secret != nil {
		if err := f.addKeys(machine.Keys, secret); err != nil {
			return err
		}
	}
	if content, err := os.ReadFile(machine.File); err == nil {
		f.OwnFile = string(userfile.Text(content))
	}
	if err := f.addSites(ctx, client, machine); err != nil {
		f.Omitted = append(f.Omitted, "the sites' files: "+err.Error())
	} else {
		f.noteOmissions(machine.OwnSites)
	}
	return ctx.Err()
}

// addKeys encrypts the first site's keys, which one of the files has. They then encrypt the content.
func (f *File) addKeys(files []string, secret *keystore.Secret) (err error) {
	for _, path := range files {
		keys, readErr := statedir.Use(path, i2p.ReadKeyFile)
		if readErr == nil && bytes.Equal(keys.Destination.Bytes(), f.Backup.Origin.GetDestination()) {
			f.first = keys
			f.Keys, err = clustermember.SealKeys(keys, secret)
			return err
		}
	}

	if !f.HasKeys() {
		return errors.New("cannot read the first site's key file: make the backup as root, or on a machine that has no passphrase")
	}
	f.first, err = clustermember.OpenKeys(f.Backup.Origin.GetSealedKeys(), secret)
	if err != nil {
		return userfile.Mistake(fmt.Errorf("the leader stores its keys encrypted, and the backup has them in that form: give the passphrase of %s, or none", f.Backup.Node))
	}
	return nil
}

// addSites adds the revision in force, or else makes one of the machine's own file.
func (f *File) addSites(ctx context.Context, client rollout.Client, machine deploy.Machine) error {
	switch {
	case machine.Manifest != nil:
		f.Revision = machine.Record.Confirmed
		f.Manifest = machine.Manifest
		f.objects = func(w io.Writer) error { return client.Export(ctx, f.Revision.Digest, w) }
		return nil
	case machine.Problem != "":
		f.OwnFile = "" // its sites are outdated, and may lack a protection
		return errors.New(machine.Problem)
	case machine.File == "":
		return errors.New("the process has neither a revision nor a configuration file")
	}

	bundle, err := machine.Pack(ctx, machine.File)
	if err != nil {
		return err
	}
	digest, err := bundle.Seal()
	if err != nil {
		return err
	}
	f.Revision = rollout.Revision{Number: machine.Record.LastNumber + 1, Digest: digest}
	f.Manifest = &bundle.Manifest
	f.objects = func(w io.Writer) error { return bundle.Send(w, bundle.Objects()) }
	f.noteOtherVersions(ctx, client.Control)
	return nil
}

// noteOtherVersions names each plugin that does not run its configured program, as after a rollback.
func (f *File) noteOtherVersions(ctx context.Context, control string) {
	status, _ := upprocess.Ask(ctx, control) // the backup is worth having without this note
	for _, s := range status.AllServices() {
		if len(s.Instances) == 0 || s.Instances[0].SHA256 == "" {
			continue
		}
		isRunning := func(p revision.Part) bool { return strings.EqualFold(p.Digest.String(), s.Instances[0].SHA256) }
		if !slices.ContainsFunc(f.Manifest.Parts, isRunning) {
			f.Omitted = append(f.Omitted, "the running version of plugin "+s.Name+": a restore starts the configured program; after a rollback, put the old one back, and repeat the backup")
		}
	}
}

func (f *File) noteOmissions(ownSites []string) {
	names := slices.Clone(ownSites)
	for _, d := range f.Backup.State.Destinations { // other machines may have sites of their own
		names = append(names, d.Name)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name != "" && !slices.Contains(f.Manifest.Sites, name) {
			f.Omitted = append(f.Omitted, "the settings and files of site "+name+", which is not in the definition")
		}
	}

	for _, p := range f.Manifest.Parts {
		if p.Kind == revision.Local && !strings.HasSuffix(p.Key, ": keys") {
			f.Omitted = append(f.Omitted, p.Source+", which the definition keeps local")
		}
	}
}

// HasKeys reports whether a secret is enough to restore the backup.
func (f *File) HasKeys() bool { return len(f.Keys)+len(f.Backup.Origin.GetSealedKeys()) > 0 }

// ExposesSettings reports whether a collected backup has settings that are not encrypted.
func (f *File) ExposesSettings() bool {
	return f.first == nil && (f.Manifest != nil || f.OwnFile != "")
}

// Lacks lists what the operator has to keep besides the backup.
func (f *File) Lacks() (all []string) {
	if len(f.Keys) > 0 {
		all = append(all, "the passphrase, or the --identity-file, that opens its keys")
	} else if f.HasKeys() { // each machine may have its own passphrase
		all = append(all, "the passphrase or --identity-file of "+f.Backup.Node+", which opens its keys; the first site's key file does too")
	} else if first, _, err := i2p.ParseDestination(f.Backup.Origin.GetDestination()); err == nil {
		all = append(all, "the key file of "+first.Base32()+", without which nothing can be restored; on a machine of onelease up, --passphrase-file includes it")
	}
	if f.Manifest == nil && f.OwnFile == "" {
		all = append(all, "the configuration, static files and plugins")
	}
	return append(append(all, f.Omitted...), "the data of plugins, and of the servers behind a proxy; for a plugin, run onelease plugin backup NAME FILE")
}
