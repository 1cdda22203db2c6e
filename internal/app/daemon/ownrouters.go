package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/admin"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/strict"
)

// Above routers of Onelease a backend is a Node of its own: it has their tunnels and the sessions with
// visitors while it owns the Destination, and stands by while another backend does.

func (c *Config) checkOwnRouters() error {
	switch {
	case len(c.Frontends) > 0:
		return strict.At(errors.New("frontends, which are of stock routers, and routers of Onelease: a LeaseSet lists one kind only; choose one"), "own-router")
	case c.Dir == "":
		return strict.At(errors.New("--router with --keys: a backend above routers of Onelease is one of a cluster, and has a --dir that onelease cluster join has made; without a cluster use onelease up"), "own-router")
	case c.Weight != 0:
		return strict.At(errors.New("--weight with --router: of the backends above routers of Onelease one serves all visitors; --standby has others go first"), "weight")
	}
	return routers.CheckOwn(c.OwnRouters)
}

// patience is how much longer than its services a Node may take to end.
const patience = 20 * time.Second

// startNode starts the backend above routers of Onelease. ended is closed when its services have ended.
func (d *Daemon) startNode() (ended <-chan struct{}, err error) {
	done := make(chan struct{})
	d.node, err = onelease.Start(onelease.Config{
		Cluster: &onelease.Cluster{Dir: d.cfg.Dir, Balancers: d.cfg.Balancers, Standby: d.cfg.Standby},
		Routers: d.routers, AllowShorterTunnels: d.cfg.AllowShorterTunnels,
		Service: backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
			defer close(done)
			return d.set.Serve(ctx, node)
		}),
		Patience: time.Duration(d.cfg.DrainLimit) + patience, Logger: d.log,
	})
	if err == nil {
		d.host = d.node.Host()
	}
	return done, err
}

// serveNode waits until ctx ends or the services have ended, and then closes the Node.
func (d *Daemon) serveNode(ctx context.Context, ended <-chan struct{}) error {
	select {
	case <-ctx.Done():
	case <-ended:
	case <-d.node.Done():
	}
	if err := d.node.Close(); err != nil {
		return fmt.Errorf("backend: %w", err)
	}
	return nil
}

// openRouters reads the access files.
func (c *Config) openRouters() (all []onelease.Router, err error) {
	for _, r := range c.OwnRouters {
		made, err := r.Open()
		if err != nil {
			return nil, err
		}
		all = append(all, made)
	}
	return all, nil
}

// checkOwner adds the checks of a backend on Onelease routers. It is ready if it stands by for
// another one, or can serve new visitors.
func checkOwner(s *admin.Snapshot, own *onelease.OwnStatus) {
	if own.StandsBy {
		s.Need("owner", own.Owner != "", "backend "+own.Owner+" owns the Destination, this one stands by", "no leading balancer has said yet which backend owns the Destination")
		return
	}
	s.Need("owner", true, "this backend owns the Destination", "")
	CheckReachable(s, own)
	up, away := 0, ""
	for _, r := range own.Routers {
		if r.Up {
			up++
		} else {
			away += fmt.Sprintf("; %s: %v", r.Name, r.Err)
		}
	}
	text := fmt.Sprintf("%d of %d up", up, len(own.Routers))
	s.Need("routers", up > 0, text, text+away)
	s.Advise("all-routers", away == "", text, text+away)
}

// CheckReachable adds whether new visitors can be served on Onelease routers, and names the
// routers that are connected but of no use.
func CheckReachable(s *admin.Snapshot, own *onelease.OwnStatus) {
	s.Need("reachable", own.Unreachable == nil, "new visitors can be served", fmt.Sprint(own.Unreachable))
	for _, r := range own.Routers {
		switch {
		case !r.Up || r.Draining: // other checks report these
		case r.Suspected:
			s.Advise("serving "+r.Name, false, "", "the router is connected but unresponsive")
		default:
			// Serving outlasts the last lease, which is harmless only while others serve.
			serving := r.Serving && (len(r.Leases) > 0 || own.Unreachable == nil)
			s.Advise("serving "+r.Name, serving, "it has tunnels", "the router has no tunnels for us: see its own status")
		}
	}
}

// MeasureOwn adds the metrics that a backend has only on Onelease routers.
func MeasureOwn(s *admin.Snapshot, own *onelease.OwnStatus) {
	for _, r := range own.Routers {
		admin.Measure(s, "onelease_backend_router_suspicions_total", r.Suspicions, r.Name)
		admin.Measure(s, "onelease_backend_router_losses_total", r.Losses, r.Name)
	}
	admin.MeasureBy(s, "onelease_backend_messages_dropped_total", own.Drops)
}

// AddDisconnected adds the Onelease routers that a Host omits because they are not connected, so
// that a dead router shows as down instead of vanishing.
func AddDisconnected(stats *backend.Stats, own *onelease.OwnStatus) {
	if own.StandsBy {
		return
	}
	for _, r := range own.Routers {
		if slices.ContainsFunc(stats.Frontends, func(f backend.FrontendStats) bool { return f.Name == r.Name }) {
			continue
		}
		f := backend.FrontendStats{Name: r.Name, State: backend.LinkConnecting, Draining: r.Draining}
		if r.Err != nil {
			f.State, f.Error = backend.LinkWaiting, r.Err.Error()
		}
		stats.Frontends = append(stats.Frontends, f)
	}
}
