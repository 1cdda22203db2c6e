// Package samd implements "onelease sam": a SAM bridge on the operator's routers, configured by a
// file or flags. The bridge itself, which programs can link, is package plugins/sambridge.
package samd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/backendwatch"
	"github.com/onelease/onelease/internal/app/routerd"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	"github.com/onelease/onelease/plugins/sambridge"
)

// A Bridge is a SAM bridge with its sockets. It serves clients while Run runs.
type Bridge struct {
	// LastReload is set by the caller after each SIGHUP, and reported by Watch.
	LastReload admin.LastReload

	cfg       Config
	hosting   *onelease.Hosting
	edges     edgeRouters
	bridge    *sambridge.Bridge
	listeners []net.Listener
	packets   net.PacketConn
	cluster   *cluster.Client // nil without Config.Frontends
	users     *sambridge.Users
	// cert is the certificate for new connections, nil without TLS.
	cert  atomic.Pointer[tls.Certificate]
	admin *admin.Endpoint // nil without Config.Admin
}

// New checks everything that does not need the network, and opens the sockets. It returns
// ErrConfig, or a file or socket error.
func New(c Config) (*Bridge, error) {
	c, err := c.complete()
	if err != nil {
		return nil, err
	}
	b := &Bridge{cfg: c, users: new(sambridge.Users)}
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
	bridgeCfg := sambridge.Config{
		AllowPlain: b.cfg.AllowPlain, Auth: b.cfg.Auth, ForwardAnywhere: b.cfg.ForwardAnywhere,
		Limits: sambridge.Limits{Conns: b.cfg.MaxConnections, Streams: b.cfg.MaxStreams},
		Logger: b.cfg.Logger,
	}
	if err := b.readFiles(&bridgeCfg); err != nil {
		return err
	}
	frontends, err := b.join()
	if err != nil {
		return err
	}
	ownRouters, err := b.edges.open(&b.cfg)
	if err != nil {
		return err
	}
	b.hosting, err = onelease.NewHosting(onelease.HostingConfig{
		Routers: append(hosts, ownRouters...), Frontends: frontends, Near: !b.cfg.Apart, AllowShorterTunnels: b.cfg.AllowShorterTunnels,
		Max: b.cfg.MaxSessions, MaxPerOwner: b.cfg.MaxSessionsPerUser, Logger: b.cfg.Logger, Names: b.cfg.Names,
	})
	if err != nil {
		return userfile.Mark(err, ErrConfig)
	}
	if err := b.listen(); err != nil {
		return err
	}
	b.admin, err = admin.Open(b.cfg.Address.Config(b.cfg.Logger))
	if err != nil {
		return err
	}
	bridgeCfg.Hosting, bridgeCfg.Listeners, bridgeCfg.Packets = b.hosting, b.listeners, b.packets
	b.bridge, err = sambridge.New(bridgeCfg)
	return err
}

// readFiles reads the certificate and the users.
func (b *Bridge) readFiles(bridgeCfg *sambridge.Config) (err error) {
	if b.cfg.Users != "" {
		b.users, err = sambridge.OpenUsers(b.cfg.Users)
		if err != nil {
			return err
		}
	}
	bridgeCfg.Users = b.users
	cert, err := b.cfg.certificate()
	if cert == nil || err != nil {
		return err
	}
	b.cert.Store(cert)
	bridgeCfg.TLS = &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return b.cert.Load(), nil },
	}
	return nil
}

// certificate loads the TLS certificate. It returns nil if none is configured.
func (c *Config) certificate() (*tls.Certificate, error) {
	if c.TLSCert == "" {
		return nil, nil
	}
	cert, err := userfile.KeyPair(c.TLSCert, c.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("certificate: %w", err)
	}
	return &cert, nil
}

func (b *Bridge) listen() error {
	for _, addr := range b.cfg.Listen {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			return fmt.Errorf("listen for SAM clients: %w; if a router serves SAM there, give another --listen", err)
		}
		b.listeners = append(b.listeners, ln)
	}
	if b.cfg.UDP == NoUDP {
		return nil
	}
	packets, err := net.ListenPacket("udp", b.cfg.UDP)
	if err != nil {
		return fmt.Errorf("listen for datagrams: %w; if a router serves SAM there, give another --udp, or none", err)
	}
	b.packets = packets
	return nil
}

// Addrs returns the addresses that clients connect to.
func (b *Bridge) Addrs() (addrs []string) {
	for _, ln := range b.listeners {
		addrs = append(addrs, ln.Addr().String())
	}
	return addrs
}

// UDPAddr returns the address that clients send datagrams to, or "" if there is none.
func (b *Bridge) UDPAddr() string {
	if b.packets == nil {
		return ""
	}
	return b.packets.LocalAddr().String()
}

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
	for _, ln := range b.listeners {
		ln.Close()
	}
	if b.packets != nil {
		b.packets.Close()
	}
	b.admin.Close()
	if b.hosting != nil {
		err = b.hosting.Close()
	}
	return errors.Join(err, b.edges.close())
}

// errTLS is returned for a reload that would enable or disable TLS.
var errTLS = errors.New("restart the bridge to enable or disable TLS")

// errUsers is returned for a reload that would change the path of the users file.
var errUsers = errors.New("restart the bridge to add, remove or change --users")

// Reload reads the certificates and the users again. It is atomic: after an error nothing has
// changed. Open connections continue, but removed users cannot open new ones.
func (b *Bridge) Reload(next Config) error {
	switch {
	case (next.TLSCert == "") != (b.cfg.TLSCert == ""):
		return errTLS
	case next.Users != b.cfg.Users:
		return errUsers
	}
	cert, err := next.certificate()
	if err != nil {
		return err
	}
	err = b.users.Reload(func() error {
		if b.cluster == nil {
			return nil
		}
		return b.cluster.Credentials().Reload()
	})
	if err == nil && cert != nil {
		b.cert.Store(cert)
	}
	return err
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

func (b *Bridge) statusOf(bridge sambridge.Status, hosts []onelease.RouterStatus) Status {
	s := Status{
		SAM: b.Addrs(), UDP: b.UDPAddr(), Destinations: b.hosting.Destinations(),
		Connections: bridge.Conns, Sessions: bridge.Sessions, Streams: bridge.Streams, Routers: []RouterStatus{},
	}
	for _, r := range hosts {
		s.Routers = append(s.Routers, RouterStatus{r.Name, b.rolesOf(r.Name), r.Up, r.Destinations})
	}
	return s
}

// Watch returns the bridge's checks, metrics and status.
func (b *Bridge) Watch() *admin.Snapshot {
	bridge, hosts := b.bridge.Status(), b.hosting.Routers()
	s := &admin.Snapshot{Role: admin.RoleSAM, Status: b.statusOf(bridge, hosts)}
	s.Brief = fmt.Sprintf("%d Destinations, %d connections, %d streams", b.hosting.Destinations(), bridge.Conns, bridge.Streams)
	if own := b.hosting.OwnRouters(); own != nil {
		watchOwn(s, own)
	}
	b.checkRouters(s, hosts)
	for _, r := range b.edges.running {
		routerd.AddEmbedded(s, r.Name, r.Own.Running)
	}
	for _, r := range hosts {
		admin.MeasureIf(s, "onelease_sam_router_up", r.Up, r.Name)
		admin.Measure(s, "onelease_sam_router_destinations", r.Destinations, r.Name)
	}
	admin.Measure(s, "onelease_sam_destinations", b.hosting.Destinations())
	measureBridge(s, bridge)
	return b.LastReload.AddTo(s)
}

// watchOwn adds the checks and metrics that a bridge has only on Onelease routers.
func watchOwn(s *admin.Snapshot, own *onelease.OwnStatus) {
	backendwatch.CheckReachable(s, own)
	for _, r := range own.Routers {
		admin.Measure(s, "onelease_sam_router_suspicions_total", r.Suspicions, r.Name)
		admin.Measure(s, "onelease_sam_router_losses_total", r.Losses, r.Name)
	}
	admin.MeasureBy(s, "onelease_sam_messages_dropped_total", own.Drops)
}

// checkRouters adds the checks of the routers: the bridge is ready while a new session could be
// served and found.
func (b *Bridge) checkRouters(s *admin.Snapshot, hosts []onelease.RouterStatus) {
	upByRole, downHint := map[string]int{}, "unreachable: check that it is running with I2CP enabled"
	reasons := map[string]string{}
	if own := b.hosting.OwnRouters(); own != nil {
		downHint = "unreachable: check that it is running and its access file is current"
		for _, r := range own.Routers {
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

func measureBridge(s *admin.Snapshot, b sambridge.Status) {
	for style, count := range b.Sessions {
		admin.Measure(s, "onelease_sam_sessions", count, style)
	}
	admin.MeasureAll(s, map[string]uint64{
		"onelease_sam_connections": uint64(b.Conns), "onelease_sam_streams": uint64(b.Streams),
		"onelease_sam_sessions_created_total": b.Created, "onelease_sam_streams_connected_total": b.Connected,
		"onelease_sam_streams_accepted_total": b.Accepted, "onelease_sam_streams_refused_total": b.RefusedStreams,
		"onelease_sam_forwards_failed_total": b.ForwardsFailed, "onelease_sam_connections_refused_total": b.RefusedConns,
		"onelease_sam_connections_evicted_total": b.Evicted, "onelease_sam_wrong_passwords_total": b.WrongPasswords,
		"onelease_sam_datagrams_delivered_total": b.DeliveredDatagrams, "onelease_sam_datagrams_dropped_total": b.DroppedDatagrams,
		"onelease_sam_datagrams_sent_total": b.SentDatagrams, "onelease_sam_datagrams_unsent_total": b.UnsentDatagrams,
		"onelease_sam_datagrams_bad_total": b.BadDatagrams,
	})
}
