package frontend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/frontend/stock"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
)

// This file alone connects a Frontend with package stock.

// A Quirk describes how a stock router interprets the option i2cp.dontPublishLeaseSet. It is the type of
// Config.DontPublish.
type Quirk = stock.Quirk

// The values of a Quirk.
const (
	Normal   = stock.Normal   // the router follows the option
	Inverted = stock.Inverted // the router does the opposite: i2pd 2.58 and 2.59
	Auto     = stock.Auto     // the router is tested before its first session
)

// UpstreamConfig specifies a stock SAM port and the keys to use there. It is the type of RouterConfig.SAM.
type UpstreamConfig = stock.UpstreamConfig

// ErrPublisherOnly means that a router which only publishes serves no backends.
var ErrPublisherOnly = errors.New("this frontend only publishes and carries no traffic; attach to one that is a member")

// I2CP returns how to reach a stock router, for the router tests of package stock. It is for use by the packages
// of this module.
func (r RouterConfig) I2CP() stock.Address {
	return stock.Address{
		Addr:     r.Addr,
		Dial:     r.Dial,
		TLS:      r.TLS,
		User:     r.User,
		Password: r.Password,
	}
}

func checkStock(c *Config) error {
	r := &c.Router
	if r.SAM == nil {
		return nil
	}
	if r.Addr != "" || r.Dial != nil || r.TLS != nil || r.User != "" || r.Password != "" {
		return errors.New("the Router has SAM and I2CP settings: choose one")
	}
	if c.Refuge {
		return errors.New("a Refuge cannot use Router.SAM, where a router has only one key: use I2CP")
	}
	if c.Publisher {
		return errors.New("a Publisher cannot use Router.SAM, where a router publishes only its own LeaseSet: use I2CP")
	}
	return r.SAM.Check()
}

// A stockRouter adapts a stock.Router to the interface router.
type stockRouter struct {
	*stock.Router
	cfg *Config
}

func newStockRouter(f *Frontend) *stockRouter {
	c := &f.cfg
	r := stock.New(stock.Config{
		Name:         c.Name,
		Member:       c.Member,
		Publisher:    c.Publisher,
		Refuge:       c.Refuge,
		DontPublish:  c.DontPublish,
		Quirk:        c.Quirk,
		Hybrid:       c.Hybrid,
		ProbeOptions: c.ProbeOptions,
		Refused:      c.Refused,
		Router:       c.Router.I2CP(),
		Upstream:     c.Router.SAM,
		MinHops:      c.minHops,
		BackendName:  c.backendName,
		Leader:       f.control,
		Tokens:       &f.tokens,
		Log:          f.log,
		LeaderLog:    f.control.log,
	})
	return &stockRouter{Router: r, cfg: c}
}

// ServeBackend implements router.
func (r *stockRouter) ServeBackend(ctx context.Context, conn net.Conn) {
	if !r.cfg.Member {
		refuse(ctx, conn, ErrPublisherOnly)
		return
	}
	r.Router.ServeBackend(ctx, conn)
}

// Welcome implements router.
func (r *stockRouter) Welcome(_ i2p.Destination, idKey []byte) (leave func()) {
	r.Router.Welcome(idKey)
	return func() {}
}

// Describe implements router.
func (r *stockRouter) Describe(s *Status) {
	s.Mode = ModeI2CP
	if upstream := r.cfg.Router.SAM; upstream != nil {
		s.Mode = ModeUpstreamSAM
		s.Destination = upstream.Keys.Destination.Base32()
	}

	from := r.Status()
	s.Refuge = r.cfg.Refuge
	s.Draining = !from.DrainUntil.IsZero()
	s.DrainUntil = from.DrainUntil
	s.RouterUp = from.RouterUp
	s.Serving = from.Serving
	s.RouterError = from.RouterError
	s.Pool = from.Pool
	s.Quirk = from.Quirk
	s.QuirkProbed = from.QuirkProbed
	s.Hybrid = from.Hybrid

	s.Generation = from.Generation
	s.Term = from.Term
	s.Seq = from.Seq
	s.Expires = from.Expires
	s.ServesUntil = from.ServesUntil
	s.OnReserve = from.OnReserve

	s.Backends = from.Backends
	s.Named = from.Named
	s.PacketsIn = from.PacketsIn
	s.PacketsOut = from.PacketsOut
	s.Dropped = from.Dropped
	s.Orphaned = from.Orphaned
	s.Unserved = from.Unserved
}

// Report implements router.
func (r *stockRouter) Report() *nodepb.Report { return &nodepb.Report{Address: r.cfg.backendAddress()} }

// backendAddress returns the address at which backends reach a stock router's frontend, or "" if
// it serves none. It prefers a listener that other machines can reach.
func (c *Config) backendAddress() string {
	switch {
	case !c.Member || len(c.SAM) == 0:
		return ""
	case c.Advertise != "":
		return c.Advertise
	}
	for _, ln := range c.SAM {
		if !isLocal(ln.Addr()) {
			return ln.Addr().String()
		}
	}
	return c.SAM[0].Addr().String()
}

// DialSAM returns an in-memory connection to the SAM server, for a backend in the same process. It
// fails with ErrPublisherOnly, or with net.ErrClosed once Run has returned.
func (f *Frontend) DialSAM(ctx context.Context) (net.Conn, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}

	r, err := f.samRouter()
	if err != nil {
		return nil, err
	}
	return r.DialSAM()
}

// ServeSAM serves a backend until conn closes. The caller must have authenticated the backend. The
// errors are those of DialSAM.
func (f *Frontend) ServeSAM(conn net.Conn) error {
	r, err := f.samRouter()
	if err != nil {
		return err
	}
	return r.ServeSAM(conn)
}

// samRouter returns the router if it serves decrypted packets to backends.
func (f *Frontend) samRouter() (*stockRouter, error) {
	r, ok := f.router.(*stockRouter)
	switch {
	case !ok:
		return nil, fmt.Errorf("frontend %s: %w", f.cfg.Name, errSealed)
	case !f.cfg.Member:
		return nil, fmt.Errorf("frontend %s: %w", f.cfg.Name, ErrPublisherOnly)
	}
	return r, nil
}

// shareRouterTests makes the Frontend of an added Destination use the results of f's router tests.
func (f *Frontend) shareRouterTests(added *Config) {
	if added.Quirk == nil {
		added.Quirk = f.awaitQuirk
	}
	if added.Hybrid != nil {
		added.Hybrid = f.awaitHybrid
	}
}

const (
	// testPollInterval is how often an added Destination's Frontend polls the first Frontend for
	// the results of its router tests.
	testPollInterval = 250 * time.Millisecond
	// hybridWaitTimeout limits the wait for the result of Config.Hybrid. It is longer than that test
	// takes.
	hybridWaitTimeout = 5 * time.Minute
)

// awaitQuirk waits until f has determined its router's Quirk.
func (f *Frontend) awaitQuirk(ctx context.Context) Quirk {
	for {
		if s := f.Status(); s.Quirk != Auto && s.RouterUp {
			return s.Quirk
		}
		if !retry.Sleep(ctx, testPollInterval) {
			return Auto
		}
	}
}

// awaitHybrid waits until f has found that its router supports the hybrid encryption types.
func (f *Frontend) awaitHybrid(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, hybridWaitTimeout)
	defer cancel()
	for {
		if s := f.Status(); s.Hybrid && s.RouterUp {
			return true
		}
		if !retry.Sleep(ctx, testPollInterval) {
			return false
		}
	}
}

var (
	_ router       = (*stockRouter)(nil)
	_ stock.Leader = (*controlClient)(nil)
	_ stock.Tokens = (*tokens)(nil)
)
