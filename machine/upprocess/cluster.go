package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/raftstate"
)

// ClusterSettings make the process one machine of a cluster: see package clustermember.
type ClusterSettings struct {
	Cluster        string `toml:"cluster" value:"host:port" example:"10.0.0.1:7660" comment:"host:port at which other machines reach this one; makes the sites a cluster"`
	Join           string `toml:"join" value:"file" example:"/etc/onelease/token" comment:"with cluster: file with a token for the role node; read at the first start only"`
	Name           string `toml:"name" example:"east" comment:"with cluster: name of this machine; by default a random one"`
	Listen         string `toml:"listen" value:"host:port" example:"0.0.0.0:7660" comment:"with cluster: host:port to listen on, if not that of cluster"`
	Preset         string `toml:"preset" example:"lan" comment:"with cluster: Raft timing, the same on all machines: wan (the default) for any distance, or lan"`
	PassphraseFile string `toml:"passphrase-file" value:"file" example:"/etc/onelease/passphrase" comment:"with cluster: file with a passphrase that encrypts the stored keys; mode 0600"`
}

// maxMachineName leaves room for a router's name in the name of a frontend.
const maxMachineName = 24

// checkCluster validates the cluster settings, and refuses other settings that a cluster cannot
// honor.
func (c *Config) checkCluster() error {
	for _, setting := range [][2]string{{"join", c.Join}, {"name", c.Name}, {"listen", c.Listen}, {"preset", c.Preset}, {"passphrase-file", c.PassphraseFile}} {
		if key := setting[0]; c.Cluster == "" && setting[1] != "" {
			return tomlconf.At(fmt.Errorf("--%s requires --cluster: give the host:port at which other machines reach this one", key), key)
		}
	}
	switch {
	case c.Cluster == "":
		return nil
	case pki.HasToken(c.Join):
		return tomlconf.At(errors.New("--join takes the name of a file, not the token itself, which other users could read: put the token into a file with mode 0600"), "join")
	case assembly.CheckAdvertised(c.Cluster) != nil || strings.HasSuffix(c.Cluster, ":0"):
		return tomlconf.At(fmt.Errorf("--cluster %q: want the host:port at which other machines reach this one; to listen on another address, add --listen", c.Cluster), "cluster")
	case c.Name != "" && (!frontend.ValidName(c.Name) || len(c.Name) > maxMachineName || strings.Contains(c.Name, ".")):
		return tomlconf.At(fmt.Errorf(`--name %q: want 1 to %d of a-z, 0-9, "_" and "-"`, c.Name, maxMachineName), "name")
	case c.Preset != "" && c.Preset != "lan" && c.Preset != "wan":
		return tomlconf.At(fmt.Errorf("--preset %q: want lan or wan", c.Preset), "preset")
	case c.Replaces != "":
		return tomlconf.At(errors.New("--replaces cannot be combined with --cluster: move the sites first, and then start the new directory with --cluster"), "replaces")
	}
	for _, name := range c.routerNames() {
		if !frontend.ValidName(strings.Repeat("m", maxMachineName) + "." + name) {
			return tomlconf.At(fmt.Errorf("router %q: in a cluster the name is too long: %w", name, routers.ErrName), "cluster")
		}
	}
	for _, s := range c.sites() {
		if _, err := s.clusterTunnels(c.hasOneleaseRouters()); err != nil {
			return tomlconf.At(fmt.Errorf("site %s: %w", cmp.Or(s.Name, MainSite), err), "cluster")
		}
	}
	return nil
}

// mayLackKeys reports whether the sites' keys can come from a cluster, so that one configuration
// serves the machine that has the key files and those that do not.
func (c *Config) mayLackKeys() bool {
	return c.Cluster != "" && (c.Join != "" || userfile.Exists(filepath.Join(c.Dir, nodedir.FileName)))
}

// hasOneleaseRouters reports whether the routers are Onelease routers.
func (c *Config) hasOneleaseRouters() bool {
	if len(c.Embedded) > 0 {
		return c.Embedded[0].Own != nil
	}
	return len(c.OwnRouters) > 0
}

func (c *Config) routerNames() (names []string) {
	for _, r := range c.Embedded {
		names = append(names, r.Name)
	}
	for _, r := range c.OwnRouters {
		names = append(names, r.Name)
	}
	for _, r := range c.Routers {
		names = append(names, r.Name)
	}
	return names
}

// clusterTunnels expresses t as a cluster's policy, which has one length for both directions and
// no variance.
func (t *TunnelSettings) clusterTunnels(oneleaseRouters bool) (clustermember.Tunnels, error) {
	hops := cmp.Or(t.InboundLength, t.Hops)
	tunnels := cmp.Or(t.OutboundQuantity, t.Tunnels)
	leases := t.Leases
	switch {
	case t.InboundVariance != 0 || t.OutboundVariance != 0:
		return clustermember.Tunnels{}, errors.New("a cluster's tunnels have no variance: remove inbound-variance and outbound-variance")
	case hops != cmp.Or(t.OutboundLength, t.Hops):
		return clustermember.Tunnels{}, errors.New("a cluster's tunnels have one length: replace inbound-length and outbound-length with hops")
	case oneleaseRouters:
		leases = cmp.Or(t.InboundQuantity, leases, mimic.Tunnels)
	case tunnels != cmp.Or(t.InboundQuantity, t.Tunnels):
		return clustermember.Tunnels{}, errors.New("in a cluster, stock routers build as many tunnels in each direction: replace inbound-quantity and outbound-quantity with tunnels")
	}
	return clustermember.Tunnels{
		Tunnels:    uint32(tunnels),
		Hops:       int32(hops),
		Leases:     uint32(leases),
		SelectHops: t.SelectHops,
		Gateways:   uint32(t.Gateways),
	}, nil
}

// maxToken is an upper bound on the size of a token file, in bytes.
const maxToken = 64 << 10

// readToken reads the file of Join.
func (c *ClusterSettings) readToken() (*pki.Token, error) {
	content, err := userfile.Read(c.Join, maxToken, "token")
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf(`%w: --join takes the file of a token, not an address: create one with "onelease cluster invite" on a machine of the cluster`, err)
	}
	if err != nil {
		return nil, userfile.Mistake(fmt.Errorf("--join: %w", err))
	}
	return parseToken(string(userfile.Text(content)), "--join "+c.Join)
}

// parseToken parses a machine's token. Its errors begin with source.
func parseToken(text, source string) (*pki.Token, error) {
	token, err := pki.ParseToken(text)
	if err == nil && token.Node.Role != pki.Machine {
		err = fmt.Errorf("the token is for a %s: create one with \"onelease cluster invite\", without --role", token.Node.Role)
	}
	if err != nil {
		return nil, userfile.Mistake(fmt.Errorf("%s: %w", source, err))
	}
	return token, nil
}

// warnOfOpenToken logs a token file that other users can read, unless its token has expired.
func (c *Config) warnOfOpenToken() {
	token, err := c.readToken()
	if err != nil || time.Now().After(token.Expires) {
		return
	}
	if info, err := os.Stat(c.Join); err == nil && !userfile.IsPrivate(c.Join, info) {
		c.Logger.Warn("other users can read the token, and can obtain the private keys of all sites with it", "hint", "chmod 600 "+userfile.Quote(c.Join))
	}
}

// startMachine starts the balancer of a cluster.
func (p *Process) startMachine(ctx context.Context) (err error) {
	c := &p.cfg
	config := clustermember.Config{
		Dir:        c.Dir,
		Address:    c.Cluster,
		Listen:     c.Listen,
		Name:       c.Name,
		Logger:     p.log,
		Sites:      c.machineSites(p.sites),
		Routers:    c.routerNames(),
		OwnRouters: c.hasOneleaseRouters(),
		Network:    c.Environment.TCP,
		Now:        c.Environment.Now,
		WallClock:  c.Environment.WallClock,
	}
	if c.Preset == "lan" {
		config.Preset = raftstate.LAN()
	}
	if c.Join != "" {
		config.Token = c.readToken
		c.warnOfOpenToken()
	}
	if c.Linked != nil && c.Linked.Token != "" {
		config.Token = func() (*pki.Token, error) { return parseToken(c.Linked.Token, "--join") }
	}
	if c.PassphraseFile != "" {
		config.Secret, err = keystore.PassphraseFile(c.PassphraseFile)
		if err != nil {
			return userfile.Mistake(err)
		}
	}
	p.machine, err = clustermember.Start(ctx, config)
	return err
}

// machineSites describes sites for package clustermember.
func (c *Config) machineSites(sites []*Site) (all []clustermember.Site) {
	for _, s := range sites {
		tunnels, _ := s.cfg.clusterTunnels(c.hasOneleaseRouters()) // checkCluster has accepted them
		all = append(all, clustermember.Site{
			Name:        s.Name(),
			Dir:         s.dir,
			Keys:        s.keys,
			KeyFile:     s.cfg.Keys,
			KeysErr:     s.keysErr,
			Tunnels:     tunnels,
			Privacy:     s.privacy,
			AccessLists: s.accessLists(),

			ServeWithoutMajority: s.cfg.ServeWithoutMajority,
		})
	}
	return all
}

// startFrontends starts a machine's first frontends, and confirms a cluster that it has just founded. Onelease
// routers build their tunnels meanwhile, since they publish nothing without a backend.
func (p *Process) startFrontends(ctx context.Context, change *routerChange) error {
	if !p.cfg.hasOneleaseRouters() {
		if err := p.machine.ConfirmFounding(ctx); err != nil {
			return err
		}
	}
	if err := p.changeFrontends(change); err != nil {
		return err
	}
	return p.machine.ConfirmFounding(ctx)
}

// changeFrontends stops and starts the frontends of a machine's routers.
func (p *Process) changeFrontends(change *routerChange) (err error) {
	for _, r := range change.remove {
		err = errors.Join(err, p.machine.StopFrontend(r.Name))
	}
	for _, r := range assembly.RoutersOf(routersOf(change.add)) {
		err = errors.Join(err, p.machine.StartFrontend(r))
	}
	return err
}

// leaderTimeout is how long a site that is new to this machine waits for the cluster's leader.
const leaderTimeout = time.Minute

// startInCluster is like Site.start, for a machine of a cluster.
func (p *Process) startInCluster(ctx context.Context, s *Site) (err error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	config := p.cfg.machineSites([]*Site{s})[0]
	if err := makeDir(s.dir); err != nil {
		return s.wrap(err)
	}
	spec := p.cfg.siteSpec(s)
	spec.Backends = []assembly.Backend{{Service: backend.ServiceFunc(s.serve)}}
	spec.ReloadPlugin = s.set.ReloadPlugin
	spec.GuardData = s.set.GuardData
	s.set.SetDialer(p.dialerFor(s, moveChannel))
	s.set.SetReplicaDialer(p.dialerFor(s, replicaChannel))
	spec.Logger = s.log
	spec.DrainLimit = s.limits.Drain
	spec.Balancer.Policy = balancer.Policy{Hops: int(config.Tunnels.Hops)}
	spec.AllowShorterTunnels = true
	spec.Cluster = &assembly.Cluster{
		OneAtATime:    s.cfg.OneAtATime,
		FailoverDelay: time.Duration(s.cfg.FailoverDelay),
		Weight:        s.cfg.Weight,
		Standby:       s.cfg.Standby,
	}
	spec.SharedRouters = func() []assembly.Router { return assembly.RoutersOf(routersOf(p.routers.current())) }
	s.member, err = p.machine.StartBackend(ctx, config, spec)
	if err != nil {
		return s.wrap(err)
	}
	s.running = s.member
	s.b32 = s.member.Destination().Base32()
	s.newKeys = p.machine.Generated(s.Name())
	s.view = View{Destination: s.b32, Address: s.member.Address, Since: s.since}
	if p.cfg.Linked == nil { // a program has no settings that the cluster could compare
		s.announceServices()
	}
	return nil
}

// siteSpec returns the settings of a site that concern only its own backend.
func (c *Config) siteSpec(s *Site) assembly.Spec {
	if c.Linked != nil {
		return c.Linked.backendSpec()
	}
	return assembly.Spec{Visitors: assembly.Visitors(s.cfg.Visitors), Names: assembly.Names(s.cfg.Names), Patience: s.limits.Site()}
}

// announceServices lets the cluster compare the site's services with those on other machines.
func (s *Site) announceServices() {
	if s.member == nil {
		return
	}

	cfg := s.config()
	s.comparison.Store(newComparison(cfg))
	if cfg.deployed { // its paths differ between machines
		s.member.SetDigest("")
	} else {
		s.member.SetDigest(serviceset.Digest(cfg.Services))
	}
}

// machineFailed returns a channel that is closed when the balancer of a cluster cannot continue.
func (p *Process) machineFailed() <-chan struct{} {
	if p.machine == nil {
		return nil
	}
	return p.machine.Node().Failed()
}

// Machine returns the name of the machine in its cluster, or "" without a cluster.
func (p *Process) Machine() string {
	if p.machine == nil {
		return ""
	}
	return p.machine.Name()
}
