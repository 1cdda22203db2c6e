// Package balancerprocess implements "onelease balancer", a member of a cluster that runs no other role.
//
//	p, err := balancerprocess.Start(config, secret, log)
//	err = p.Run(ctx, p.Reload)
//
// This package is unsupported: any release may change, move or delete it.
package balancerprocess

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/supervision"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/raftstate"
)

// A Config holds a balancer's settings from its file and flags.
type Config struct {
	Dir            string `toml:"dir" value:"directory" example:"/var/lib/onelease/b1" shown:"yes" comment:"the balancer's directory, from onelease cluster init or join"`
	Listen         string `toml:"listen" value:"host:port" example:"0.0.0.0:7660" comment:"host:port to listen on, if not the advertised address"`
	Preset         string `toml:"preset" default:"wan" comment:"Raft timing, the same on all balancers: wan for any distance, or lan"`
	PassphraseFile string `toml:"passphrase-file" flag:"-" value:"file" example:"/etc/onelease/passphrase" comment:"file with the passphrase of the keys; mode 0600"`
	IdentityFile   string `toml:"identity-file" flag:"-" value:"file" example:"/etc/onelease/identity" comment:"file with an age identity, instead of a passphrase"`
	admin.Address
}

// Default returns the default settings.
func Default() *Config { return &Config{Preset: "wan"} }

// Check returns the first configuration error that can be detected without the network.
func (f *Config) Check() error {
	switch {
	case f.Dir == "":
		return tomlconf.At(nodedir.ErrNotSet, "dir")
	case f.Preset != "lan" && f.Preset != "wan":
		return tomlconf.At(fmt.Errorf("--preset %q: want lan or wan", f.Preset), "preset")
	case f.PassphraseFile != "" && f.IdentityFile != "":
		return tomlconf.At(errors.New("passphrase-file and identity-file: give one of them"), "identity-file")
	}
	if err := tomlconf.CheckAddresses(f); err != nil {
		return err
	}
	return f.Address.Check()
}

// Secret returns the secret that the file names, or nil if it names none.
func (f *Config) Secret() (*keystore.Secret, error) {
	switch {
	case f.PassphraseFile != "":
		return keystore.PassphraseFile(f.PassphraseFile)
	case f.IdentityFile != "":
		return keystore.IdentityFile(f.IdentityFile)
	}
	return nil, nil
}

// A Process is a running balancer with its admin address.
type Process struct {
	*controlplane.Node
	dir   string
	admin *admin.Endpoint
	log   *slog.Logger
}

// Start starts the balancer of a valid Config. Without a secret it is locked. Call Run next.
func Start(f *Config, secret *keystore.Secret, log *slog.Logger) (*Process, error) {
	endpoint, err := admin.Open(f.Address.Config(f.Dir, log))
	if err != nil {
		return nil, err
	}

	cfg := controlplane.Config{
		Dir:       f.Dir,
		Listen:    f.Listen,
		LookEvery: balancer.LookEvery,
		Preset:    raftstate.WAN(),
		Secret:    secret,
		Logger:    log,
	}
	if f.Preset == "lan" {
		cfg.Preset = raftstate.LAN()
	}
	node, err := controlplane.Start(cfg)
	if err != nil {
		endpoint.Close()
		return nil, err
	}
	return &Process{node, f.Dir, endpoint, log}, nil
}

// Run serves until ctx is done or the balancer fails. It calls reload for each SIGHUP.
func (p *Process) Run(ctx context.Context, reload func() error) error {
	node := p.Node
	log := p.log
	var last admin.LastReload
	source := func() *admin.Snapshot { return last.AddTo(rolestatus.BalancerNode(node, time.Now())) }
	defer p.admin.Serve(source)()
	defer supervision.ServeStatus(p.dir, source, &last, log)()
	defer supervision.Serve(ctx, source, &last, "certificates", reload, log, 0)()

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
