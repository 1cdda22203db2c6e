package frontend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/sealed"
	"github.com/onelease/onelease/frontend/driver"
	"github.com/onelease/onelease/i2p"
)

// OwnConfig describes an Onelease router. Its frontend forwards packets without decrypting them to
// the backend that the leader has made the owner. The frontend never gets a key that decrypts them.
//
// Set Embedded to a running *router.Router, or Link to link.Share(access.Dial), and Address to the
// host:port at which backends reach Config.SAM.
type OwnConfig = driver.Config

var errSealed = errors.New("packets of an Onelease router are encrypted, and only the owning backend can use them")

// Driver returns the part that runs an Onelease router, or nil. It is for use by the packages of
// this module.
func (f *Frontend) Driver() *driver.Driver {
	if r, ok := f.router.(*drivenRouter); ok {
		return r.driver
	}
	return nil
}

// runsInOwner reports whether this frontend runs in the owner's process, which relays the leader's
// messages to it.
func (c *Config) runsInOwner() bool { return c.Router.Own != nil && len(c.Control.Balancers) == 0 }

func checkDriver(c *Config) error {
	r := &c.Router
	config := c.Router.Own
	switch {
	case r.Addr != "" || r.Dial != nil || r.TLS != nil || r.User != "" || r.Password != "" || r.SAM != nil || c.Refuge:
		return errors.New("Router.Own is set together with settings of a stock router: choose one")
	case (config.Embedded == nil) == (config.Link == nil):
		return errors.New("Router.Own needs either Embedded or Link")
	case c.runsInOwner() && (len(c.SAM) > 0 || config.Address != ""):
		return errors.New("Control.Balancers is empty: name at least one balancer")
	case !c.runsInOwner() && ((len(c.SAM) == 0 && !c.isAdded()) || config.Address == "" || c.SAMTLS == nil || c.BackendName == nil):
		return errors.New("Router.Own needs its Address, SAM, SAMTLS and BackendName: the owner connects with TLS, even on the loopback")
	}

	c.Member = true
	c.Publisher = true
	return config.CheckTunnels()
}

// A drivenRouter is an Onelease router, which package driver runs.
type drivenRouter struct {
	cfg     *Config
	log     *slog.Logger
	control *controlClient
	driver  *driver.Driver
}

func newDrivenRouter(f *Frontend) *drivenRouter {
	return &drivenRouter{
		cfg:     &f.cfg,
		log:     f.log,
		control: f.control,
		driver:  driver.New(*f.cfg.Router.Own, f.tokens.acceptIfChanged, f.cfg.Logger.With("router", f.cfg.Name)),
	}
}

// Run implements router.
func (r *drivenRouter) Run(ctx context.Context) { r.driver.Run(ctx) }

// Close implements router. Nothing of a Driver outlives Run.
func (r *drivenRouter) Close() {}

// ServeBackend implements router.
func (r *drivenRouter) ServeBackend(ctx context.Context, conn net.Conn) {
	backend, err := r.cfg.backendName(conn)
	if err == nil {
		err = sealed.Serve(ctx, conn, func(ctx context.Context, fence []byte, sink sealed.Sink) (func(), error) {
			return r.driver.Attach(ctx, backend, fence, sink)
		})
	}
	r.log.Debug("backend connection closed", "backend", backend, "err", err)
}

// Hello implements router.
func (r *drivenRouter) Hello(m *controlpb.Hello) { m.Own = true }

// Heartbeat implements router. It lists no backends, since the owner reports them.
func (r *drivenRouter) Heartbeat(m *controlpb.Heartbeat) { m.Backends = &controlpb.AttachedBackends{} }

// Welcome implements router.
func (r *drivenRouter) Welcome(dest i2p.Destination, _ []byte) (leave func()) {
	r.driver.SetDestination(dest.Hash())
	r.driver.SetLeader(func(m *controlpb.FromRouter) {
		r.control.Reply(&controlpb.FrontendMessage{Kind: &controlpb.FrontendMessage_Router{Router: m}})
	})
	return func() { r.driver.SetLeader(nil) }
}

// Handle implements router.
func (r *drivenRouter) Handle(m *controlpb.BalancerMessage) bool {
	toRouter := m.GetRouter()
	if toRouter == nil {
		return false
	}

	r.cfg.raiseHops(toRouter.GetOrders())
	r.driver.Handle(toRouter)
	return true
}

// Pending implements router. A Driver sends all its messages as replies.
func (r *drivenRouter) Pending() []*controlpb.FrontendMessage { return nil }

// Describe implements router.
func (r *drivenRouter) Describe(s *Status) {
	driverStatus := r.driver.Status()
	s.Mode = ModeOneleaseRouter
	s.Owner = driverStatus.Owner
	s.Outbound = driverStatus.Sends
	s.RouterUp = driverStatus.Err == nil
	s.Draining = driverStatus.Draining
	s.Pool = append([]i2p.Lease(nil), driverStatus.Leases...)
	s.PacketsIn = driverStatus.In
	s.PacketsOut = driverStatus.Out
	s.Dropped = driverStatus.Dropped
	if driverStatus.Err != nil {
		s.RouterError = fmt.Sprint(driverStatus.Err)
	}
	if driverStatus.Owned {
		s.Backends = 1
	}
	if r.cfg.runsInOwner() && driverStatus.Attached {
		s.Balancer = "local"
	}

	if ls := driverStatus.LeaseSet; ls != nil {
		s.Serving = s.RouterUp && driverStatus.Owned
		s.Expires = time.Unix(ls.GetExpires(), 0)
		s.Generation = driverStatus.Generation
		s.Term = ls.GetTerm()
		s.Seq = ls.GetSeq()
		s.ServesUntil = s.Expires
	}
}

// Report implements router.
func (r *drivenRouter) Report() *nodepb.Report {
	report := &nodepb.Report{Address: r.cfg.Router.Own.Address, OwnRouter: true}
	switch hasEdge, known := r.driver.Edge(); {
	case hasEdge:
		report.Exposure = nodepb.Exposure_EXPOSURE_EDGE
	case known:
		report.Exposure = nodepb.Exposure_EXPOSURE_DIRECT
	}
	return report
}

var _ router = (*drivenRouter)(nil)
