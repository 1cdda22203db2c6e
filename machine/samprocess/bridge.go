// Package samprocess implements "onelease sam": a SAM bridge on the operator's routers, configured by a
// file or flags. The bridge itself, which programs can link, is package plugins/sambridge.
//
// This package is unsupported: any release may change, move or delete it.
package samprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/backendstatus"
	"github.com/onelease/onelease/plugins/sambridge"
)

// A Bridge is a SAM bridge with its sockets. It serves clients while Run runs.
type Bridge struct {
	// LastReload is set by the caller after each SIGHUP, and reported by Watch.
	LastReload admin.LastReload

	cfg     Config
	hosting *onelease.Hosting
	edges   edgeRouters
	bridge  *sambridge.Bridge
	port    *samport.Port
	cluster *controlplane.Client // nil without Config.Frontends
	admin   *admin.Endpoint      // nil without Config.Admin
}

// New checks everything that does not need the network, and opens the sockets. It returns
// ErrConfig, or a file or socket error.
func New(c Config) (*Bridge, error) {
	c, err := c.complete()
	if err != nil {
		return nil, err
	}
	b := &Bridge{cfg: c}
	if err := b.prepare(); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

func (b *Bridge) prepare() error {
	hosts, err := b.cfg.routers()
	if err != nil {
		return err
	}
	b.port, err = samport.New(b.cfg.Settings)
	if err != nil {
		return err
	}
	frontends, err := b.join()
	if err != nil {
		return err
	}
	oneleaseRouters, err := b.edges.open(&b.cfg)
	if err != nil {
		return err
	}
	b.hosting, err = onelease.NewHosting(onelease.HostingConfig{
		Routers:             append(hosts, oneleaseRouters...),
		Frontends:           frontends,
		Near:                !b.cfg.Apart,
		AllowShorterTunnels: b.cfg.AllowShorterTunnels,
		Max:                 b.cfg.MaxSessions,
		MaxPerOwner:         b.cfg.MaxSessionsPerUser,
		Logger:              b.cfg.Logger,
		Names:               onelease.Names(b.cfg.Names),
	})
	if err != nil {
		return userfile.Mark(err, ErrConfig)
	}
	if err := b.port.Listen(context.Background(), b.cfg.Listen, b.cfg.UDP, "--"); err != nil {
		return err
	}
	b.admin, err = admin.Open(b.cfg.Address.Config("", b.cfg.Logger))
	if err != nil {
		return err
	}
	bridgeCfg := b.port.Config(b.cfg.Logger)
	bridgeCfg.Hosting = b.hosting
	b.bridge, err = sambridge.New(bridgeCfg)
	return err
}

// Addrs returns the addresses that clients connect to.
func (b *Bridge) Addrs() []string { return b.port.Addrs() }

// UDPAddr returns the address that clients send datagrams to, or "" if there is none.
func (b *Bridge) UDPAddr() string { return b.port.UDPAddr() }

// Run serves until ctx is canceled, which is not an error. It may be called only once.
func (b *Bridge) Run(ctx context.Context) error {
	var renewal sync.WaitGroup
	defer renewal.Wait()
	renewCtx, stop := context.WithCancel(ctx)
	defer stop()
	renewal.Go(func() { b.keepRenewed(renewCtx) })
	unwatch := b.admin.Serve(b.Watch)
	err := b.bridge.Run(ctx)
	unwatch()
	return errors.Join(err, b.Close())
}

// Close closes the sockets and all Destinations. It need not be called after Run.
func (b *Bridge) Close() (err error) {
	if b.port != nil {
		b.port.Close()
	}
	b.admin.Close()
	if b.hosting != nil {
		err = b.hosting.Close()
	}
	return errors.Join(err, b.edges.close())
}

// Reload reads the certificates and the users again. It is atomic: after an error nothing has
// changed. Open connections continue, but removed users cannot open new ones.
func (b *Bridge) Reload(next Config) error {
	return b.port.Reload(next.Settings, func() error {
		if b.cluster == nil {
			return nil
		}
		return b.cluster.Credentials().Reload()
	})
}

// A Status is the status of a bridge, in its JSON form. It names no client, session or Destination.
type Status struct {
	SAM          []string       `json:"sam"`
	UDP          string         `json:"udp"` // empty if there is no UDP port
	Routers      []RouterStatus `json:"routers"`
	Destinations int            `json:"destinations"`
	Connections  int            `json:"connections"` // client connections, including streams
	Sessions     map[string]int `json:"sessions"`    // by style
	Streams      int            `json:"streams"`
}

// A RouterStatus is the status of a router, or of its remote frontend.
type RouterStatus struct {
	Name         string   `json:"name"`
	Roles        []string `json:"roles"`
	Up           bool     `json:"up"`
	Destinations int      `json:"destinations"`
}

func (b *Bridge) statusOf(bridge sambridge.Status, hosts []assembly.RouterStatus) Status {
	s := Status{
		SAM:          b.Addrs(),
		UDP:          b.UDPAddr(),
		Destinations: b.hosting.Destinations(),
		Connections:  bridge.Conns,
		Sessions:     bridge.Sessions,
		Streams:      bridge.Streams,
		Routers:      []RouterStatus{},
	}
	for _, r := range hosts {
		s.Routers = append(s.Routers, RouterStatus{r.Name, b.rolesOf(r.Name), r.Up, r.Destinations})
	}
	return s
}

// Watch returns the bridge's checks, metrics and status.
func (b *Bridge) Watch() *admin.Snapshot {
	bridge := b.bridge.Status()
	hosts := assembly.HostingOf(b.hosting).Routers()
	s := &admin.Snapshot{Role: admin.RoleSAM, Status: b.statusOf(bridge, hosts)}
	s.Brief = fmt.Sprintf("%d Destinations, %d connections, %d streams", b.hosting.Destinations(), bridge.Conns, bridge.Streams)
	if routers := assembly.HostingOf(b.hosting).OwnStatus(); routers != nil {
		watchOneleaseRouters(s, routers)
	}
	b.checkRouters(s, hosts)
	samport.CheckDuplicates(s, b.hosting)
	for _, r := range b.edges.running {
		routerprocess.AddEmbedded(s, r.Name, r.Own.Running)
	}
	for _, r := range hosts {
		admin.MeasureIf(s, "onelease_sam_router_up", r.Up, r.Name)
		s.AddRouter(r.Name, r.Up)
		admin.Measure(s, "onelease_sam_router_destinations", r.Destinations, r.Name)
	}
	admin.Measure(s, "onelease_sam_destinations", b.hosting.Destinations())
	samport.Measure(s, bridge)
	return b.LastReload.AddTo(s)
}

// watchOneleaseRouters adds the checks and metrics that a bridge has only on Onelease routers.
func watchOneleaseRouters(s *admin.Snapshot, routers *assembly.OwnStatus) {
	backendstatus.CheckReachable(s, routers)
	for _, r := range routers.Routers {
		admin.Measure(s, "onelease_sam_router_suspicions_total", r.Suspicions, r.Name)
		admin.Measure(s, "onelease_sam_router_losses_total", r.Losses, r.Name)
	}
	admin.MeasureBy(s, "onelease_sam_messages_dropped_total", routers.Drops)
}

// checkRouters adds the checks of the routers: the bridge is ready while a new session could be
// served and found.
func (b *Bridge) checkRouters(s *admin.Snapshot, hosts []assembly.RouterStatus) {
	upByRole := map[string]int{}
	downHint := "unreachable: check that it is running with I2CP enabled"
	reasons := map[string]string{}
	if status := assembly.HostingOf(b.hosting).OwnStatus(); status != nil {
		downHint = "unreachable: check that it is running and its access file is current"
		for _, r := range status.Routers {
			if errors.Is(r.Err, ctlwire.ErrDirect) || (r.Err != nil && r.Embedded != nil) {
				reasons[r.Name] = r.Err.Error()
			}
		}
	}
	for _, r := range hosts {
		if r.Up {
			for _, role := range b.rolesOf(r.Name) {
				upByRole[role]++
			}
		}
		s.Advise("router "+r.Name, r.Up, "up", cmp.Or(reasons[r.Name], downHint))
	}
	s.NeedRoles(upByRole[routers.Member], upByRole[routers.Publisher])
}

func (b *Bridge) rolesOf(name string) (roles []string) {
	for _, r := range b.cfg.OwnRouters {
		if r.Name == name {
			return []string{routers.Member, routers.Publisher} // an Onelease router has both roles
		}
	}
	for _, r := range b.cfg.Routers {
		if r.Name == name {
			roles = append(roles, r.Roles...)
		}
	}
	for _, f := range b.cfg.Frontends {
		if f.Name == name {
			roles = append(roles, f.Roles...)
		}
	}
	for _, r := range b.cfg.Embedded {
		if r.Name == name && r.Member {
			roles = append(roles, routers.Member)
		}
		if r.Name == name && r.Publisher {
			roles = append(roles, routers.Publisher)
		}
	}
	return roles
}
