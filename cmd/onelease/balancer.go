package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/cluster/nodedir"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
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
	f := balancerFlags{values: newBalancerFile()}
	cmd := &cobra.Command{
		Use:     "balancer --dir DIR",
		Short:   "Run a balancer, which plans and signs the LeaseSets of a cluster",
		Long:    balancerLong,
		Example: balancerExample,
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			file := newBalancerFile()
			if err := f.file.readChecked(cmd, file); err != nil {
				return err
			}
			cfg, err := f.config(cmd, file)
			if err != nil {
				return startError(cmd, err)
			}
			endpoint, err := openAdmin(cmd, file.Address, cfg.Logger)
			if err != nil {
				return err
			}
			defer endpoint.Close()
			node, err := cluster.Start(cfg)
			if errors.Is(err, ledger.ErrVersion) && cfg.MaxVersion != 0 {
				return fmt.Errorf("--max-format %d: %w", cfg.MaxVersion, err)
			}
			if err != nil {
				return startError(cmd, err)
			}
			var last admin.LastReload
			source := func() *admin.Snapshot { return last.AddTo(watchBalancer(node)) }
			defer endpoint.Serve(source)()
			defer serveOwnStatus(cfg.Dir, source, &last, cfg.Logger)()
			reload := func() error { return f.file.reload(cmd, file, newBalancerFile(), node.Reload) }
			defer serveManager(cmd.Context(), source, &last, "certificates", reload, cfg.Logger)()
			return runBalancer(cmd.Context(), node, cfg.Logger)
		},
	}
	f.add(cmd)
	return cmd
}

type balancerFlags struct {
	file   configFile
	values *balancerFile
	secret secretFlags
	log    logFlag
}

func (f *balancerFlags) add(cmd *cobra.Command) {
	f.file.add(cmd, f.values)
	f.secret.add(cmd)
	f.log.add(cmd)
}

// config returns the balancer's configuration. It prompts for the passphrase if necessary.
func (f *balancerFlags) config(cmd *cobra.Command, file *balancerFile) (cfg cluster.Config, err error) {
	cfg.Dir, cfg.Listen, cfg.MaxVersion, cfg.LookEvery = file.Dir, file.Listen, file.MaxFormat, balancer.LookEvery
	cfg.Preset, err = presetOf(cmd, file.Preset)
	if err != nil {
		return cfg, err
	}
	cfg.Logger, err = f.log.logger(cmd)
	if err != nil {
		return cfg, err
	}
	cfg.Secret, err = balancerSecret(cmd, file, f.secret, cfg.Logger)
	return cfg, err
}

func presetOf(cmd *cobra.Command, name string) (raftstate.Preset, error) {
	if name == "lan" {
		return raftstate.LAN(), nil
	}
	return raftstate.WAN(), oneOf(cmd, "preset", name, "lan", "wan")
}

// balancerSecret returns the secret that decrypts the balancer's keys, or nil if the balancer is to
// run locked.
func balancerSecret(cmd *cobra.Command, file *balancerFile, flags secretFlags, log *slog.Logger) (*keystore.Secret, error) {
	if _, err := nodedir.Read(file.Dir); err != nil {
		return nil, err
	}
	secret, err := flags.read(cmd)
	if secret == nil && err == nil {
		secret, err = file.secret()
	}
	stored := cluster.HasKeys(file.Dir)
	switch {
	case secret != nil || err != nil:
		return secret, err
	case stored && atTerminal():
		return askPassphrase(cmd)
	case stored:
		log.Warn("balancer is locked", "hint", "start it with --passphrase-file, --passphrase-fd or --identity-file, or unlock it with \"onelease cluster unlock\"")
	default:
		log.Warn("balancer is locked: no stored keys", "hint", "unlock it with \"onelease cluster unlock\"")
	}
	return nil, nil
}

// runBalancer runs node until ctx is done or the node fails.
func runBalancer(ctx context.Context, node *cluster.Node, log *slog.Logger) error {
	log.Info("balancer started", "name", node.Name(), "addr", node.Address())
	select {
	case <-ctx.Done():
		log.Info("balancer stopping")
		return node.Close()
	case <-node.Failed():
		err := node.Err()
		node.Kill()
		return fmt.Errorf("balancer %s cannot continue: %w", node.Name(), err)
	}
}

// A balancerFile holds a balancer's settings from its file and flags. The flags for secrets are in
// secretFlags, which other commands share.
type balancerFile struct {
	Dir            string `toml:"dir" value:"directory" example:"/var/lib/onelease/b1" shown:"yes" comment:"the balancer's directory, from onelease cluster init or join"`
	Listen         string `toml:"listen" value:"host:port" example:"0.0.0.0:7660" comment:"host:port to listen on, if not the advertised address"`
	Preset         string `toml:"preset" default:"wan" comment:"Raft timing, the same on all balancers: wan for any distance, or lan"`
	MaxFormat      uint32 `toml:"max-format" value:"format" example:"1" comment:"newest state format to allow, so that a downgrade stays possible"`
	PassphraseFile string `toml:"passphrase-file" flag:"-" value:"file" example:"/etc/onelease/passphrase" comment:"file with the passphrase of the keys; mode 0600"`
	IdentityFile   string `toml:"identity-file" flag:"-" value:"file" example:"/etc/onelease/identity" comment:"file with an age identity, instead of a passphrase"`
	admin.Address
}

// newBalancerFile returns the default settings.
func newBalancerFile() *balancerFile { return &balancerFile{Preset: "wan"} }

// check returns the first configuration error that can be detected without the network.
func (f *balancerFile) check() error {
	switch {
	case f.Dir == "":
		return tomlconf.At(errNoDir, "dir")
	case f.Preset != "lan" && f.Preset != "wan":
		return tomlconf.At(fmt.Errorf("--preset %q: want lan or wan", f.Preset), "preset")
	case f.MaxFormat > ledger.Version:
		return tomlconf.At(fmt.Errorf("--max-format %d: this program supports formats up to %d; omit it for the newest", f.MaxFormat, ledger.Version), "max-format")
	case f.PassphraseFile != "" && f.IdentityFile != "":
		return tomlconf.At(errors.New("passphrase-file and identity-file: give one of them"), "identity-file")
	}
	return cmp.Or(tomlconf.CheckAddresses(f), f.Address.Check())
}

// secret returns the secret that the file names, or nil if it names none.
func (f *balancerFile) secret() (*keystore.Secret, error) {
	switch {
	case f.PassphraseFile != "":
		return keystore.PassphraseFile(f.PassphraseFile)
	case f.IdentityFile != "":
		return keystore.IdentityFile(f.IdentityFile)
	}
	return nil, nil
}
