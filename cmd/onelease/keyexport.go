package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/operator/keyfile"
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
	return keyfile.OfSite(ctx, f.dir, f.site, func() (*keystore.Secret, error) {
		secret, err := f.secret.read(cmd)
		if secret == nil && err == nil && atTerminal() {
			return askPassphrase(cmd, keysSubject)
		}
		return secret, err
	})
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
