package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate/ledger"
)

// siteKeysFlags select the keys of a site in a directory, instead of a key file.
type siteKeysFlags struct {
	site, dir string
	secret    secretFlags
}

func (f *siteKeysFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.site, "site", "", "`name` of a site, instead of FILE; main for the one without a name")
	cmd.Flags().StringVar(&f.dir, "dir", "", "with --site: `directory` of onelease up, or of a balancer")
	f.secret.add(cmd)
}

func (f *siteKeysFlags) checkArgs(cmd *cobra.Command, args []string) error {
	if f.site != "" {
		return noArgs(cmd, args)
	}
	for _, name := range []string{"dir", "passphrase-file", "passphrase-fd", "identity-file"} {
		if cmd.Flags().Changed(name) {
			return wrongUse(cmd, fmt.Errorf("--%s requires --site: name the site whose keys you want", name))
		}
	}
	return oneArg("key file")(cmd, args)
}

func (f *siteKeysFlags) read(cmd *cobra.Command) (*i2p.Keys, error) {
	if err := requireFlag(cmd, "dir", "name the directory of onelease up"); err != nil {
		return nil, err
	}
	if err := needExistingDir(cmd, f.dir); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), requestTimeout)
	defer cancel()
	paths, _ := upprocess.AskPaths(ctx, backendprocess.ControlPath(f.dir)) // only keys outside the directory need the process

	if _, err := nodedir.Read(f.dir); errors.Is(err, fs.ErrNotExist) {
		return f.readSingle(paths)
	}
	export := clustermember.Export{
		Dir:   f.dir,
		Files: paths.Keys,
		Read:  readKeys,
		Secret: func() (*keystore.Secret, error) {
			secret, err := f.secret.read(cmd)
			if secret == nil && err == nil && atTerminal() {
				return askPassphrase(cmd, keysSubject)
			}
			return secret, err
		},
	}
	return export.Keys(f.site)
}

// readSingle returns the keys of a site without a cluster.
func (f *siteKeysFlags) readSingle(paths upprocess.Paths) (*i2p.Keys, error) {
	if path := paths.SiteKeys[f.site]; path != "" {
		return readKeys(path)
	}

	dirs := []string{clustermember.SiteDir(f.dir, f.site)}
	if f.site == upprocess.MainSite {
		dirs = append([]string{f.dir}, dirs...)
	}
	for _, dir := range dirs {
		if path := filepath.Join(dir, onelease.KeysFile); ledger.ValidName("site", f.site) == nil && userfile.Exists(path) {
			return readKeys(path)
		}
	}
	return nil, userfile.Mistake(fmt.Errorf("%s has no keys of a site %.80q: check the name; a site with the setting keys has them in that file", f.dir, f.site))
}

// withStoredPrivacy returns keys that say that their site is private, if a process's directory says so. The file
// itself lacks that mark until this release has served the site.
func withStoredPrivacy(cmd *cobra.Command, keys *i2p.Keys, dir string) *i2p.Keys {
	stored, err := sitestate.Find(dir, keys.Destination.Hash())
	if err != nil && !stored.Private() && keys.Privacy() == "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: cannot determine whether the site is private; if it is, keep its setting private: %v\n", err)
	}
	return privacy.Mark(keys, blind.Auth(stored.Privacy.Auth))
}
