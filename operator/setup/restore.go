package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/backupfile"
)

// passphraseFile is where a restored cluster that encrypts its keys gets its passphrase.
const passphraseFile = etcDir + "/passphrase"

// A Restore is a backup, with what opens it.
type Restore struct {
	*backupfile.File
	// FirstKeys and Secret are as in clustermember.Restoration. PassphraseFile is set if Secret is from there.
	FirstKeys      *i2p.Keys
	Secret         *keystore.Secret
	PassphraseFile string
}

func (r *Restore) firstSite() string {
	return cmp.Or(r.Backup.Origin.GetFirstSite(), upprocess.MainSite)
}

// restoredSites is newSites for a backup.
func (p *Plan) restoredSites(o Options) (string, error) {
	r := o.Restore
	if r.Manifest == nil {
		return "", fmt.Errorf("--restore: the backup lacks the sites' definition: first put the lost machine's file at %s, and the sites' files in place", p.host.path(configFile))
	}
	share := func(site string) bool { return clustermember.IsSingle(r.Backup) || o.shares(site) }
	return p.withoutSites(r.OwnFile, share, "router", "allow-direct", "replaces", "control", "plugins", "passphrase-file")
}

// planRestore creates the state directory from the backup, and returns the configuration for that.
func (p *Plan) planRestore(o Options, text string) (string, error) {
	r := o.Restore
	cfg, err := p.decode(text)
	if err != nil {
		return "", err
	}
	if err := r.checkPlace(cfg); err != nil {
		return "", fmt.Errorf("--restore: %w", err)
	}

	into := &clustermember.Restoration{
		Dir:     cfg.Dir,
		Keys:    r.FirstKeys,
		Secret:  r.Secret,
		Name:    cfg.Name,
		Address: cfg.Cluster,
		Dial:    p.host.connect,
	}
	if err := r.Prepare(into); err != nil {
		return "", fmt.Errorf("--restore: %w", err)
	}
	p.add(&restoration{stateCreation{into.Dir, p.host.service}, r.File, *into})
	p.restores = true

	p.invitedSites = map[string]i2p.Hash{r.firstSite(): into.Keys.Destination.Hash()}
	for _, hash := range r.Backup.State.Added() {
		p.invitedSites[r.Backup.State.Destination(hash).Name] = hash
	}
	if err := p.checkRestoredNames(cfg); err != nil {
		return "", err
	}

	restored, err := p.inForce(cfg)
	if err != nil {
		return "", fmt.Errorf("--restore: %w", err)
	}
	r.ExpectPlugins(restored.AllSites())

	p.notef("the lost machines must never return, since they would publish the same addresses")
	for _, note := range r.Notes(into) {
		p.notef("%s", note)
	}
	isEncrypted := into.Secret != nil || len(r.Backup.Origin.GetSealedKeys()) > 0
	if !isEncrypted || cfg.PassphraseFile != "" {
		return text, nil
	}
	return setKey(text, "passphrase-file", p.host.path(passphraseFile)), p.copyPassphrase(r.PassphraseFile)
}

func (r *Restore) checkPlace(cfg upprocess.Config) error {
	switch single := clustermember.IsSingle(r.Backup); {
	case userfile.Exists(cfg.Dir):
		return fmt.Errorf("%s exists, and may hold keys: if an earlier run has restored it, omit --restore; otherwise run onelease setup --undo, and move it away", cfg.Dir)
	case single && cfg.Cluster != "":
		return errors.New("the backup is of a machine without a cluster: restore it without --cluster, and then run setup again with that")
	case !single && cfg.Cluster == "":
		return errors.New("the backup is of a cluster: add --cluster with the host:port at which other machines reach this one")
	case r.Manifest != nil && !cfg.FollowRevisions:
		return errors.New("the backup's sites are a revision, but this machine's file does not follow revisions: add --follow-revisions")
	}
	return nil
}

// checkRestoredNames refuses a site in a kept file that would get a new address instead of a restored one.
func (p *Plan) checkRestoredNames(cfg upprocess.Config) error {
	for _, s := range cfg.AllSites() {
		if _, restored := p.invitedSites[s.Called()]; !restored && s.Keys == "" {
			return fmt.Errorf("--restore: the backup has no site %s, so that would get a new address: correct %s, or move it away", s.Called(), p.host.path(configFile))
		}
	}
	return nil
}

func (p *Plan) copyPassphrase(from string) error {
	if from == "" {
		return errors.New("--restore: the cluster stores its keys encrypted, so its unit needs the passphrase: give it with --passphrase-file")
	}
	content, err := readText(from)
	p.add(&creation{
		path:    p.host.path(passphraseFile),
		content: content,
		mode:    0o600,
		owner:   p.host.service,
		secret:  "a copy of the passphrase",
	})
	return err
}

// A restoration creates the state directory from a backup.
type restoration struct {
	stateCreation
	file *backupfile.File
	into clustermember.Restoration
}

func (r *restoration) describe() []string {
	return []string{"restore the backup of " + r.file.Backup.Created.UTC().Format("2006-01-02 15:04:05 MST") + " into " + r.into.Dir}
}

func (r *restoration) apply() error {
	return r.create(func(dir string) error {
		staged := r.into
		staged.Dir = dir
		return r.file.Restore(context.Background(), &staged)
	})
}

func (p *Plan) restoresCluster() bool { return p.restores && p.config.Cluster != "" }
