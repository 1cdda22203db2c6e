package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/guest"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/rolestatus"
	"github.com/onelease/onelease/internal/app/routerprocess"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/cluster/renew"
	"github.com/onelease/onelease/internal/lib/dirlock"
	"github.com/onelease/onelease/internal/lib/hostport"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// frontendFlags holds the flags of the frontend command.
type frontendFlags struct {
	file   configFile
	values *frontendFile
	log    logFlag
}

func frontendCommand() *cobra.Command {
	f := frontendFlags{values: newFrontendFile()}
	cmd := &cobra.Command{
		Use:   "frontend --dir DIR",
		Short: "Run a frontend, which connects one router to a cluster",
		Long: `Frontend connects one router to a cluster, until SIGINT or SIGTERM. For each of the
cluster's Destinations it holds a session at the router, passes packets to and from the
backends over SAM, and reports tunnels to the leader. --dir comes from "onelease cluster
join" with a frontend's token.

--router DIR names an i2pd 2.54 or later by its data directory, which is recommended. It
becomes an edge: the only peer of an embedded Onelease router. For a running Onelease
router give its access file, or "own" to embed one that connects directly. In a cluster
with edges, a directly connected router is refused without --allow-direct. Packets
then stay encrypted, and the frontend has no key for them. On either kind of router,
backends learn the --sam address from the cluster. The next three paragraphs apply only
to stock routers.

Run a stock router on the same machine, because I2CP carries keys unencrypted. A --member
(the default) serves visitors, and a --publisher publishes the LeaseSet. A cluster needs
at least one of each. A --refuge is a standby router: after a member is lost, it takes
the visitors that the others could not serve for minutes. The router's version is
detected automatically.

Backends attach at --sam with TLS and a backend's certificate. On the loopback, backends
of the first Destination need neither.

--guests lets other programs, such as "onelease sam", open their own Destinations on
this router, in this frontend's roles. --guests-of restricts who may do so.

--config names a file with the same settings, which flags override: see "onelease config
example frontend".

The certificate is renewed automatically, and SIGHUP reloads it. Without a balancer the
frontend keeps serving until its last LeaseSet expires: its status gives the time.`,
		Example: `  onelease frontend --dir router-1 --router /var/lib/i2pd --sam 10.0.0.5:7670
  onelease frontend --dir /var/lib/onelease/router-1 --router 127.0.0.1:7654 --sam 127.0.0.1:7670
  onelease frontend --dir router-3 --router 127.0.0.1:7674 --publisher --dont-publish auto
  onelease frontend --dir router-1 --sam 10.0.0.5:7670 --router-user u --router-password-file /etc/onelease/i2cp
  onelease frontend --dir router-1 --member --sam 10.0.0.5:7670 --guests 10.0.0.5:7671 --guests-of sam-1
  onelease frontend --dir router-1 --router /var/lib/onelease/router/router.access --sam 10.0.0.5:7670
  onelease frontend --config /etc/onelease/frontend.toml`,
		Args: noArgs,
		RunE: f.run,
	}
	f.file.add(cmd, f.values)
	f.log.add(cmd)
	return cmd
}

func (f *frontendFlags) run(cmd *cobra.Command, _ []string) error {
	file := newFrontendFile()
	if err := f.file.readChecked(cmd, file); err != nil {
		return err
	}
	cfg, client, err := f.configure(cmd, file)
	if err != nil {
		return startError(cmd, err)
	}
	// Two frontends with the same name would keep displacing each other at the balancers.
	lock, err := dirlock.Lock(file.Dir)
	if errors.Is(err, dirlock.ErrLocked) {
		return startError(cmd, err)
	} else if err == nil { // a read-only directory cannot be locked
		defer lock.Close()
	}
	if _, own := file.ownRouter(); own {
		router, err := file.openOwnRouter(&cfg)
		if err != nil {
			return startError(cmd, err)
		}
		defer router.Close()
	}
	endpoint, err := openAdmin(cmd, file.Address, cfg.Logger)
	if err != nil {
		return err
	}
	defer endpoint.Close()
	reload := func() error { return f.file.reload(cmd, file, newFrontendFile(), client.Credentials().Reload) }
	return runFrontend(cmd.Context(), cfg, client, &guestServer{file}, endpoint, reload)
}

// configure builds the frontend's Config from its settings and its node directory.
func (f *frontendFlags) configure(cmd *cobra.Command, file *frontendFile) (cfg frontend.Config, client *cluster.Client, err error) {
	if client, err = cluster.NewClient(file.Dir, file.Balancers...); err != nil {
		return cfg, nil, err
	}
	creds := client.Credentials()
	id := creds.Credentials().Identity()
	if id.Role != pki.Frontend {
		return cfg, nil, userfile.Mistake(fmt.Errorf("%s is the directory of a %s: create a frontend's with onelease cluster invite --role frontend", file.Dir, id.Role))
	}
	cfg.Logger, err = f.log.logger(cmd)
	if err != nil {
		return cfg, nil, err
	}
	cfg.Member, cfg.Publisher, cfg.Refuge = file.Member, file.Publisher, file.Refuge
	cfg.Router.Addr, cfg.Router.User = file.Router, file.RouterUser
	cfg.Router.Password, err = file.password()
	if err != nil {
		return cfg, nil, err
	}
	cfg.Name, cfg.Dir, cfg.DontPublish = id.Name, file.Dir, frontend.Quirk(file.DontPublish)
	cfg.Hybrid = cfg.Router.HybridTest(cfg.Logger)
	cfg.Control = frontend.ControlConfig{Balancers: client.Balancers(), Discover: client.Discover, TLS: pki.ClientTLS(creds, pki.Balancer, "")}
	cfg.Advertise = file.Advertise
	cfg.SAM, err = listenSAM(file.SAM)
	cfg.SAMTLS, cfg.BackendName, cfg.AllDestinations = backendTLS(creds), backendName, true
	return cfg, client, err
}

// password reads the router's password.
func (f *frontendFile) password() (string, error) {
	if f.RouterPasswordFile == "" {
		return "", nil
	}
	text, err := userfile.ReadSecret(f.RouterPasswordFile, "password")
	if err != nil {
		return "", fmt.Errorf("router's password: %w", err)
	}
	return text, nil
}

func listenSAM(addrs []string) (listeners []net.Listener, err error) {
	for _, addr := range addrs {
		ln, err := net.Listen("tcp", addr)
		if err != nil {
			return nil, fmt.Errorf("listen for backends: %w", err)
		}
		listeners = append(listeners, ln)
	}
	return listeners, nil
}

// runFrontend serves until ctx is done, and renews the certificate in the background.
func runFrontend(ctx context.Context, cfg frontend.Config, client *cluster.Client, guests *guestServer, endpoint *admin.Endpoint, reload func() error) error {
	f, err := frontend.New(cfg)
	if err != nil {
		return err
	}
	guestHost, serveGuests, err := guests.server(f, cfg, client.Credentials())
	if err != nil {
		return err
	}
	var lastReload admin.LastReload
	source := func() *admin.Snapshot {
		snapshot := watchFrontend(f, guestHost)
		rolestatus.AddFrontendDestinations(snapshot, f.Status(), f.Added(), time.Now())
		if own := cfg.Router.Own; own != nil {
			routerprocess.AddEmbedded(snapshot, cfg.Name, own.Embedded)
		}
		return lastReload.AddTo(snapshot)
	}
	defer endpoint.Serve(source)()
	defer serveOwnStatus(cfg.Dir, source, &lastReload, cfg.Logger)()
	defer serveManager(ctx, source, &lastReload, "certificates", reload, cfg.Logger)()
	var renewing sync.WaitGroup
	defer renewing.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	node := renew.Node{Dir: cfg.Dir, Credentials: client.Credentials(), Balancers: client.Balancers(), Pinned: len(guests.Balancers) > 0, Report: f.NodeReport}
	renewing.Go(func() { node.Maintain(ctx, cfg.Logger) })
	cfg.Logger.Info("frontend started", "name", cfg.Name, "router", guests.Router, "sam", addresses(cfg.SAM))
	defer cfg.Logger.Info("frontend stopped")
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.Run(groupCtx) })
	group.Go(func() error { return serveGuests(groupCtx) })
	return group.Wait()
}

func addresses(listeners []net.Listener) slog.Value {
	var all []string
	for _, ln := range listeners {
		all = append(all, ln.Addr().String())
	}
	return slog.AnyValue(all)
}

// A frontendFile holds a frontend's settings from its file and flags.
type frontendFile struct {
	Dir                string   `toml:"dir" value:"directory" example:"/var/lib/onelease/router-1" shown:"yes" comment:"the frontend's directory, from onelease cluster join"`
	Balancers          []string `toml:"balancers" flag:"balancer" value:"host:port" example:"10.0.0.1:7660,10.0.0.2:7660" comment:"host:port of a balancer, instead of those in dir"`
	Router             string   `toml:"router" value:"router" default:"127.0.0.1:7654" comment:"an i2pd edge's data directory, a stock router's local I2CP host:port, an Onelease router's access file, or own to embed one"`
	RouterUser         string   `toml:"router-user" value:"user" example:"onelease" comment:"user for Java I2P with i2cp.auth"`
	RouterPasswordFile string   `toml:"router-password-file" value:"file" example:"/etc/onelease/i2cp-password" comment:"file with that user's password; mode 0600"`
	Member             bool     `toml:"member" default:"false" comment:"the router serves visitors (the default role)"`
	Publisher          bool     `toml:"publisher" default:"false" comment:"the router publishes the LeaseSet"`
	Refuge             bool     `toml:"refuge" default:"false" comment:"standby router, which takes stranded visitors after a loss"`
	DontPublish        string   `toml:"dont-publish" default:"normal" comment:"how an unknown router reads i2cp.dontPublishLeaseSet: normal, inverted or auto"`
	SAM                []string `toml:"sam" value:"host:port" example:"127.0.0.1:7670" comment:"host:port for backends; requires TLS except on the loopback"`
	Guests             string   `toml:"guests" value:"host:port" example:"10.0.0.5:7671" comment:"host:port at which guests open their own Destinations, over TLS"`
	GuestsOf           []string `toml:"guests-of" value:"names" example:"sam-1" comment:"names of the permitted guests and backends: all by default"`
	GuestsMax          int      `toml:"guests-max" default:"1000" comment:"maximum Destinations of all guests"`
	GuestsPerBackend   int      `toml:"guests-per-backend" example:"100" comment:"maximum Destinations per guest: guests-max by default"`

	Advertise           string   `toml:"advertise" value:"host:port" example:"10.0.0.5:7670" comment:"host:port at which backends reach sam, if that differs"`
	AllowShorterTunnels bool     `toml:"allow-shorter-tunnels" default:"false" comment:"on an Onelease router: apply a cluster policy of fewer than 3 hops instead of warning"`
	EdgeAddress         string   `toml:"edge-address" value:"ip:port" example:"192.175.48.201:PORT" comment:"with an edge: ip:port at which it accepts NTCP2; by default its port at a public address of this machine"`
	AllowDirect         bool     `toml:"allow-direct" default:"false" comment:"on a directly connected Onelease router: serve beside routers behind an edge, although that exposes the site"`
	Addresses           []string `toml:"address" value:"ip:port" example:"203.0.113.7:PORT" comment:"with router own: ip:port to publish for other routers, or auto"`
	SSU2                string   `toml:"ssu2" value:"mode" example:"outbound" comment:"with router own: UDP mode: introducers, outbound or off"`
	Bandwidth           int      `toml:"bandwidth" value:"KiB/s" example:"1024" comment:"with router own or an edge: limit in KiB/s for each direction, by default 256 or 8192"`
	Network             string   `toml:"network" value:"file" example:"/etc/onelease/network.toml" comment:"with router own: file that describes a private network, for tests" empty:"the router joins the PUBLIC I2P network"`
	admin.Address
}

// newFrontendFile returns the default settings.
func newFrontendFile() *frontendFile {
	return &frontendFile{Router: "127.0.0.1:7654", DontPublish: string(frontend.Normal), GuestsMax: 1000}
}

// check returns the first configuration error that can be detected without the network.
func (f *frontendFile) check() error {
	if f.Dir == "" {
		return tomlconf.At(errNoDir, "dir")
	}
	return cmp.Or(f.checkKind(), f.checkRoles(), f.checkGuests(), f.Address.Check(), tomlconf.CheckAddresses(f))
}

// checkRouter validates the settings of a stock router. It keeps secrets from crossing a network
// unencrypted.
func (f *frontendFile) checkRouter() error {
	_, _, err := net.SplitHostPort(f.Router)
	switch {
	case err != nil:
		return tomlconf.At(fmt.Errorf("--router %q: want host:port of the router's I2CP, an access file, or own", f.Router), "router")
	case hostport.Check(f.Router) != nil:
		return tomlconf.At(fmt.Errorf("--router %q: %w", f.Router, hostport.Check(f.Router)), "router")
	case !dialer.Loopback(f.Router):
		return tomlconf.At(fmt.Errorf("--router %s is not on this machine, so LeaseSet keys would cross the network unencrypted: run the frontend on the router's machine", f.Router), "router")
	case (f.RouterUser == "") != (f.RouterPasswordFile == ""):
		key := "router-user"
		if f.RouterUser == "" {
			key = "router-password-file"
		}
		return tomlconf.At(errors.New("--router-user and --router-password-file: give both, or neither"), key)
	}
	return nil
}

func (f *frontendFile) checkRoles() error {
	switch f.DontPublish {
	case "normal", "inverted", "auto":
	default:
		return tomlconf.At(fmt.Errorf("--dont-publish %q: want normal, inverted or auto", f.DontPublish), "dont-publish")
	}
	if f.Refuge && (f.Member || f.Publisher) {
		return tomlconf.At(errors.New("--refuge conflicts with --member and --publisher: a standby router uses a different key; give it a router of its own"), "refuge")
	}
	if !f.Member && f.Publisher && len(f.SAM) > 0 {
		return tomlconf.At(errors.New("--sam with a router that only publishes, and so serves no backends: omit --sam, or add --member"), "sam")
	}
	for _, addr := range f.SAM {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return tomlconf.At(fmt.Errorf("--sam %q: want host:port to serve backends on", addr), "sam")
		}
	}
	return nil
}

func (f *frontendFile) checkGuests() error {
	const needsGuests = "--guests-of, --guests-max and --guests-per-backend require --guests: give its host:port"
	switch {
	case f.Guests == "" && len(f.GuestsOf) > 0:
		return tomlconf.At(errors.New(needsGuests), "guests-of")
	case f.Guests == "" && f.GuestsMax != newFrontendFile().GuestsMax:
		return tomlconf.At(errors.New(needsGuests), "guests-max")
	case f.Guests == "" && f.GuestsPerBackend != 0:
		return tomlconf.At(errors.New(needsGuests), "guests-per-backend")
	case slices.ContainsFunc(f.GuestsOf, func(name string) bool { return !frontend.ValidName(name) }):
		return tomlconf.At(fmt.Errorf("--guests-of %s: %w", strings.Join(f.GuestsOf, ","), routers.ErrName), "guests-of")
	case f.GuestsMax < 1:
		return tomlconf.At(fmt.Errorf("--guests-max %d: want 1 or more; omit --guests to allow none", f.GuestsMax), "guests-max")
	case f.GuestsPerBackend < 0:
		return tomlconf.At(fmt.Errorf("--guests-per-backend %d: want 1 or more; omit --guests to allow none", f.GuestsPerBackend), "guests-per-backend")
	}
	return nil
}

// A guestServer lets guests open their own Destinations on a frontend's router, as configured in
// the frontend's file.
type guestServer struct{ *frontendFile }

// server listens for guests of f's router, and returns a function that serves them. Without
// --guests the server is nil, and serve returns immediately.
func (g *guestServer) server(f *frontend.Frontend, cfg frontend.Config, creds *pki.Reloader) (server *guest.Server, serve func(context.Context) error, err error) {
	if g.Guests == "" {
		return nil, func(context.Context) error { return nil }, nil
	}
	ln, err := net.Listen("tcp", g.Guests)
	if err != nil {
		return nil, nil, fmt.Errorf("listen for guests: %w", err)
	}
	ln, tlsConfig := f.Guard(ln, guestTLS(creds, guest.ALPN))
	status := f.Status()
	server, err = guest.NewServer(guest.ServerConfig{
		Frontend: func() (frontend.Config, error) { return guestTemplate(f.Status(), cfg) },
		Name:     cfg.Name, Member: status.Member && !status.Refuge, Publisher: status.Publisher, Refuge: status.Refuge,
		TLS: tlsConfig, BackendName: guestName,
		Backends: g.GuestsOf, MaxGuests: g.GuestsMax, MaxPerBackend: g.GuestsPerBackend, Logger: cfg.Logger,
	})
	if err != nil {
		ln.Close()
		return nil, nil, err
	}
	cfg.Logger.Info("listening for guests", "addr", ln.Addr().String(), "allowed", g.GuestsOf)
	return server, func(ctx context.Context) error {
		defer server.Close()
		return server.Serve(ctx, ln)
	}, nil
}

// guestName returns the name in a guest's certificate. It rejects the backends of added
// Destinations, whose names need not be unique in the cluster.
func guestName(cert *x509.Certificate) (string, error) {
	id, err := pki.IdentityOf(cert)
	if err == nil && id.Destination != "" {
		err = errors.New("the backend of an added Destination cannot be a guest: join with --role guest")
	}
	return id.Name, err
}

// guestTemplate returns the configuration template for guests' frontends, which inherit the router
// compatibility settings that this frontend has detected.
func guestTemplate(status frontend.Status, cfg frontend.Config) (frontend.Config, error) {
	if status.Quirk == frontend.Auto {
		return frontend.Config{}, errors.New("the frontend is still testing how its router reads i2cp.dontPublishLeaseSet")
	}
	return frontend.Config{
		Router: cfg.Router, DontPublish: status.Quirk, Hybrid: func(context.Context) bool { return status.Hybrid },
	}, nil
}
