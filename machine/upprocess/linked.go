package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/redact"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/sockets"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
)

// Linked describes a machine whose only site is served by the program that links Onelease. Errors
// name its settings by the flags of "onelease up".
type Linked struct {
	// Spec is the program's whole onelease.Config, from assembly.SpecOf. Routers are those that it leaves in the Config.
	Spec    assembly.Spec
	Routers []onelease.Router
	// Site is the site's name in the cluster. Token is the content that ClusterSettings.Join would have.
	Site, Token string
	// UnmanagedData is as in serviceset.Service.
	UnmanagedData bool
	ClusterSettings
	ServingSettings
	admin.Address
}

// StartLinked is like Start, for a linked program. ctx limits only the start. Call RunLinked next.
func StartLinked(ctx context.Context, l Linked) (*Process, error) {
	c := l.config()
	c.Environment.TCP = sockets.FromContext(ctx)
	if err := l.check(&c); err != nil {
		return nil, userfile.Mark(err, ErrConfig)
	}
	return open(ctx, c)
}

// check validates l, whose Config is c.
func (l *Linked) check(c *Config) error {
	if err := l.checkSite(); err != nil {
		return err
	}
	if err := c.TunnelSettings.check(c.hasOneleaseRouters()); err != nil {
		return err
	}
	if err := c.checkCluster(); err != nil {
		return err
	}
	if err := l.ServingSettings.check(c.hasOneleaseRouters(), l.Spec.Privacy.Auth != ""); err != nil {
		return err
	}
	return c.Address.Check()
}

// config returns the Config with which "onelease up" would be the same machine. It has the command's
// defaults, so that both kinds of machine agree on the tunnels.
func (l *Linked) config() Config {
	c := Default()
	policy := l.Spec.Balancer.Policy
	c.Linked = l
	c.ClusterSettings = l.ClusterSettings
	c.Address = l.Address
	c.Dir = l.Spec.Dir
	c.Control = backendprocess.ControlPath(l.Spec.Dir)
	c.Embedded = l.Routers
	c.Logger = redact.Logger(cmp.Or(l.Spec.Logger, assembly.DefaultLog()))
	c.DrainLimit = backend.Duration(l.Spec.Limits().Drain)
	c.TunnelSettings = TunnelSettings{
		Tunnels:    cmp.Or(policy.Tunnels, c.Tunnels),
		Hops:       cmp.Or(policy.Hops, c.Hops),
		Leases:     policy.Leases,
		SelectHops: policy.SelectHops,
		Gateways:   policy.Gateways,
	}
	c.Sites = []SiteConfig{{Name: l.siteName(), ServingSettings: l.ServingSettings}}
	return c
}

// siteName returns SiteConfig.Name.
func (l *Linked) siteName() string {
	if l.Site == MainSite {
		return ""
	}
	return l.Site
}

func (l *Linked) checkSite() error {
	name := l.siteName()
	dir := l.Spec.Dir
	if name == "" {
		return nil
	}
	if !frontend.ValidName(name) || name[0] == '.' {
		return fmt.Errorf("--site %.80q: %w, that does not begin with a dot", name, routers.ErrName)
	}
	holdsMainSite := userfile.Exists(filepath.Join(dir, onelease.KeysFile)) && !clustermember.Is(dir)
	if holdsMainSite && !userfile.Exists(SiteDir(dir, name)) {
		return fmt.Errorf("--site %s would get a new address, but %s already holds the site %s: omit --site", name, dir, MainSite)
	}
	return nil
}

// backendSpec returns Spec without the parts that the machine runs.
func (l *Linked) backendSpec() assembly.Spec {
	spec := l.Spec
	spec.Secrets = append(l.Spec.SecretPaths(), l.AdminTLSKey, l.AdminTokenFile, serviceset.SocketOf(l.Admin))
	spec.Routers = nil
	spec.Unpublished = false
	spec.Privacy = privacy.Change{}
	return spec
}

// link is the part of newSite that differs for a linked program.
func (s *Site) link(l *Linked) error {
	s.keys = l.Spec.Keys
	s.privacy = l.Spec.Privacy
	stored, err := i2p.ReadKeyFile(s.keysFile())
	if err == nil && s.keys != nil && stored.Destination.Hash() != s.keys.Destination.Hash() {
		return userfile.Mistake(fmt.Errorf("%s holds the keys of another Destination, %s: use another directory, or omit --keys", s.dir, stored.Destination.Base32()))
	}
	health := func() error { return s.member.Host().Health() }
	s.set = serviceset.NewLinked(l.Spec.Backends[0].Service, l.UnmanagedData, s.dir, s.limits.Patience, health, s.log)
	return nil
}

// linkedRouters is like configuredRouters, for the Onelease routers of a linked program.
func (c *Config) linkedRouters() (all []sharedRouter, err error) {
	for _, r := range c.Embedded {
		settings := *r.Own // the program keeps the original
		settings.Config.Dir = cmp.Or(settings.Config.Dir, filepath.Join(c.Dir, "router-"+r.Name))
		settings.Config.Log = cmp.Or(settings.Config.Log, c.Logger.With("router", r.Name))
		r.Own = &settings
		all = append(all, sharedRouter{Router: r, borrowed: settings.Running != nil})
	}
	if err := routers.JoinEdges(routersOf(all)); err != nil {
		return nil, userfile.Mark(err, ErrConfig)
	}
	for _, r := range all { // now, so that a mistake neither converts the directory nor costs a token
		if err := r.Own.Config.CheckEdge(); err != nil {
			return nil, userfile.Mark(fmt.Errorf("router %s: %w", r.Name, err), ErrConfig)
		}
	}
	return all, nil
}

// RunLinked is like Run, but leaves nothing running even if the balancer fails, since the program
// may continue. Only a disk that hangs makes it return earlier.
func (p *Process) RunLinked(ctx context.Context) error {
	return disk.AbandonIfHung(ctx, p.cfg.Dir, func() error { return p.runLinked(ctx) })
}

func (p *Process) runLinked(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := p.Run(ctx, context.Background())
	if p.finished {
		return err
	}
	cancel()
	s := p.Sites()[0]
	<-s.done
	return errors.Join(err, s.err, p.closeShared())
}

// Member returns the machine of a linked program, and the backend of its site.
func (p *Process) Member() (*clustermember.Machine, *clustermember.Backend) {
	if sites := p.Sites(); len(sites) > 0 {
		return p.machine, sites[0].member
	}
	return p.machine, nil
}
