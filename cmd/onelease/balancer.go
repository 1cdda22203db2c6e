package main

import (
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/machine/balancerprocess"
)

const balancerLong = `Balancer runs the balancer in a directory from "onelease cluster init" or "onelease
cluster join". On SIGINT or SIGTERM it transfers the leadership and exits. A new
balancer becomes a member at its first start, and votes once it has caught up.

All other nodes connect to one port, with mutual TLS. The certificate is renewed
automatically, and SIGHUP reloads it. --config names a file with the same settings,
which flags override: see "onelease config example balancer".

` + secretHelp + `
Without these flags the balancer prompts at the terminal. Without a terminal or stored
keys it runs locked until "onelease cluster unlock": it votes, but passes the leadership
to an unlocked balancer, and issues no tokens or certificates.

Cluster commands with this directory use its commands.sock, which only the balancer's
user and root can open.

Exit codes: 0 stopped by a signal; 1 failure, such as a state of a newer version;
2 invalid usage.`

const balancerExample = `  onelease balancer --dir /var/lib/onelease/b1
  onelease balancer --dir /var/lib/onelease/b1 --passphrase-file /etc/onelease/passphrase
  onelease balancer --dir /var/lib/onelease/b1 --passphrase-fd 3 3< <(pass show onelease)
  onelease balancer --dir /var/lib/onelease/b1 --listen 0.0.0.0:7660
  onelease balancer --config /etc/onelease/balancer.toml`

func balancerCommand() *cobra.Command {
	f := balancerFlags{values: balancerprocess.Default()}
	cmd := &cobra.Command{
		Use:     "balancer --dir DIR",
		Short:   "Run a balancer, which plans and signs the LeaseSets of a cluster",
		Long:    balancerLong,
		Example: balancerExample,
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			file := balancerprocess.Default()
			if err := f.file.readChecked(cmd, file); err != nil {
				return err
			}
			log, err := f.log.logger(cmd)
			if err != nil {
				return err
			}
			secret, err := balancerSecret(cmd, file, f.secret, log)
			if err != nil {
				return startError(cmd, err)
			}
			p, err := balancerprocess.Start(file, secret, log)
			if err != nil {
				return startError(cmd, err)
			}
			markStarted(cmd)
			return p.Run(cmd.Context(), func() error { return f.file.reload(cmd, file, balancerprocess.Default(), p.Reload) })
		},
	}
	f.add(cmd)
	return cmd
}

type balancerFlags struct {
	file   configFile
	values *balancerprocess.Config
	secret secretFlags
	log    logFlag
}

func (f *balancerFlags) add(cmd *cobra.Command) {
	f.file.add(cmd, f.values)
	f.secret.add(cmd)
	f.log.add(cmd)
}

// balancerSecret returns the secret that decrypts the balancer's keys, or nil if the balancer is to
// run locked.
func balancerSecret(cmd *cobra.Command, file *balancerprocess.Config, flags secretFlags, log *slog.Logger) (*keystore.Secret, error) {
	if _, err := nodedir.Read(file.Dir); err != nil {
		return nil, err
	}
	secret, err := flags.read(cmd)
	if secret == nil && err == nil {
		secret, err = file.Secret()
	}
	stored := controlplane.HasKeys(file.Dir)
	switch {
	case secret != nil || err != nil:
		return secret, err
	case stored && atTerminal():
		return askPassphrase(cmd, keysSubject)
	case stored:
		log.Warn("balancer is locked", "hint", "start it with --passphrase-file, --passphrase-fd or --identity-file, or unlock it with \"onelease cluster unlock\"")
	default:
		log.Warn("balancer is locked: no stored keys", "hint", "unlock it with \"onelease cluster unlock\"")
	}
	return nil, nil
}
