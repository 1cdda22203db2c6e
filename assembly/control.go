package assembly

import (
	"cmp"
	"context"
	"net"
	"sync"

	"google.golang.org/grpc"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/internal/localrpc"
	"github.com/onelease/onelease/internal/memconn"
)

// startControl connects the Site to its balancers, or starts one.
func (s *Site) startControl() (err error) {
	spec := &s.spec
	switch {
	case spec.Cluster != nil:
		return s.joinCluster()
	case spec.Balancers == nil && len(spec.Frontends) == 0:
		err = s.startBalancer()
	}
	if err == nil {
		s.log.Info("Destination loaded", "destination", s.keysAddress())
	}
	return err
}

func (s *Site) startBalancer() error {
	for _, step := range []func() error{s.openStore, s.openPrivacy, s.takeKey} {
		if err := step(); err != nil {
			return err
		}
	}
	spec := &s.spec
	config := spec.Balancer
	config.Keys = spec.Keys
	config.Store = s.store
	config.Logger = s.log
	for _, r := range spec.Routers {
		config.Expect += boolToInt(r.Member)
	}
	if spec.Replaces != nil {
		config.Predecessor = spec.Replaces.Retire
	}
	config.OwnRouters = spec.OwnRouters()
	if config.OwnRouters && spec.Dir != "" {
		config.Policy.Leases = cmp.Or(config.Policy.Leases, mimic.Tunnels)
		s.clearStaleDrains()
	}
	b, err := balancer.New(config)
	if err == nil {
		s.lead = startLocalLeader(b, s.recordExit)
	}
	return err
}

// controlFor returns the configuration with which a stock router's frontend connects to the
// balancers.
func (s *Site) controlFor(r Router) (frontend.ControlConfig, error) {
	switch {
	case s.lead != nil:
		return s.lead.config(), nil
	case s.spec.Balancers != nil:
		ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
		defer cancel()
		return s.spec.Balancers.Control(ctx, r.Name)
	}
	m, err := s.openMember(r.Dir, pki.Frontend, r.Name)
	if err != nil {
		return frontend.ControlConfig{}, err
	}
	return frontend.ControlConfig{Balancers: m.Balancers, Discover: m.Stored, Dial: m.Dial, TLS: m.balancerTLS()}, nil
}

// Balancer returns the leader if it is in this process, or nil.
func (s *Site) Balancer() *balancer.Balancer {
	switch {
	case s.lead != nil:
		return s.lead.balancer
	case s.spec.Balancers != nil:
		return s.spec.Balancers.Balancer()
	}
	return nil
}

// A localLeader is a Balancer that runs in this process, together with its control service. Frontends in
// this process call the service directly. Frontends in other processes use gRPC over an in-memory
// connection. The gRPC server is created on first use.
type localLeader struct {
	balancer *balancer.Balancer
	local    *localrpc.Conn
	onExit   func(part string, err error)
	part

	mu      sync.Mutex
	control *memconn.Listener // nil until first use
	server  *grpc.Server
}

// startLocalLeader runs b. It calls onExit with the result of each part that exits.
func startLocalLeader(b *balancer.Balancer, onExit func(part string, err error)) *localLeader {
	l := &localLeader{balancer: b, onExit: onExit, local: localrpc.New(&controlpb.Control_ServiceDesc, b.Control())}
	l.init()
	l.Go(func() { onExit("balancer", b.Run(l.ctx)) })
	return l
}

// config returns the configuration with which frontends connect to l. Frontends in this process use
// its Conn, and frontends in other processes use its Dial.
func (l *localLeader) config() frontend.ControlConfig {
	return frontend.ControlConfig{Balancers: []string{"local"}, Conn: l.local, Dial: l.dial}
}

// dial connects to the control service.
func (l *localLeader) dial(ctx context.Context, _ string) (net.Conn, error) {
	control, err := l.listener()
	if err != nil {
		return nil, err
	}
	return control.Dial(ctx)
}

// serveConn passes conn to the control service, which closes it when done.
func (l *localLeader) serveConn(ctx context.Context, conn net.Conn) error {
	control, err := l.listener()
	if err != nil {
		return err
	}
	return control.Hand(ctx, conn)
}

func (l *localLeader) listener() (*memconn.Listener, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return nil, net.ErrClosed
	}
	if l.control == nil {
		l.control = memconn.Listen("balancer")
		l.server = grpc.NewServer(dialer.ServerOptions()...)
		l.balancer.Register(l.server)
		l.Go(func() { l.onExit("control service", l.server.Serve(l.control)) })
	}
	return l.control, nil
}

func (l *localLeader) end() {
	l.local.Close()
	l.mu.Lock()
	l.stop() // prevents a new server
	server := l.server
	l.mu.Unlock()
	if server != nil {
		server.Stop()
	}
	l.part.end()
}
