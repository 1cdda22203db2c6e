package onelease

import (
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/router"
)

// An OwnStatus is how a Destination on Onelease routers is.
type OwnStatus struct {
	// LeaseSet is the one that all routers share.
	LeaseSet endpoint.PublisherStatus
	// Routers are in the order of Config.
	Routers []OwnRouterStatus
	// Owner is the backend that owns the Destination, if Config has a Cluster; empty while none is
	// known. StandsBy means that it is another one: this Node uses no router then.
	Owner    string
	StandsBy bool
	// Copies is how many of the owner's sessions with visitors this Node has then.
	Copies int
	// Unreachable is why new visitors cannot be served, nil if they can or the Node stands by.
	Unreachable error
	// Drops counts dropped messages by reason: see endpoint.Endpoint.Drops.
	Drops map[string]uint64
}

// An OwnRouterStatus is what a Node knows of one of its own routers.
type OwnRouterStatus struct {
	Name string
	// Up means that the router takes messages. It has tunnels some seconds later: Leases are
	// its inbound ones.
	Up     bool
	Leases []i2p.Lease
	// Serving means that visitors can come by it. It may have no lease for a moment, while others have:
	// one that was lost is replaced as slowly as on i2pd.
	Serving bool
	// Err is why it is not Up.
	Err error
	// Draining means that it was taken out of service, by Node.Drain.
	Draining bool
	// Traffic counts what came and went by the router.
	Traffic endpoint.RouterStats
	// Suspected is set while the router is Up but unresponsive. Suspicions counts how often that began,
	// and Losses how often its connection failed.
	Suspected          bool
	Suspicions, Losses uint64
	// Tunnels are those that the router is asked for.
	Tunnels i2p.TunnelSpec
	// Embedded is the router if it runs in this process, for its Status.
	Embedded *router.Router
}

// OwnRouters returns how the Node's own routers are; nil if it has none.
func (n *Node) OwnRouters() *OwnStatus {
	switch o := n.leadership.(type) {
	case *ownRouters:
		return o.status()
	case *clustered:
		return o.status()
	}
	return nil
}

func (o *ownRouters) status() *OwnStatus {
	s := &OwnStatus{LeaseSet: o.publisher.Status(), Unreachable: o.unreachable(), Drops: o.endpoint.Drops()}
	stats := o.endpoint.Stats()
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range o.cfg.Routers {
		router := o.routers[r.Name].OwnRouterStatus
		router.Serving = o.routers[r.Name].serving()
		for _, stat := range stats {
			if stat.Name == r.Name {
				router.Traffic = stat
			}
		}
		s.Routers = append(s.Routers, router)
	}
	return s
}

var (
	errNoRouterUp = errors.New("no router is connected")
	errNoOutbound = errors.New("no router has an outbound tunnel")
)

// unreachable returns why new visitors cannot be served, or nil.
func (o *ownRouters) unreachable() error {
	err := o.publisher.Check()
	o.mu.Lock()
	defer o.mu.Unlock()
	up, sends := false, false
	for _, r := range o.routers {
		up, sends = up || r.Up, sends || r.Up && r.canSend != nil && r.canSend()
	}
	switch first := o.routers[o.cfg.Routers[0].Name]; {
	case !up:
		return fmt.Errorf("%w: %s: %w", errNoRouterUp, first.Name, first.Err)
	case err == nil && !sends:
		return errNoOutbound
	}
	return err
}

const (
	reachabilityInterval = 2 * time.Second
	// startGrace is how long after a start an unreachable Destination is not logged.
	startGrace = time.Minute
)

// run signs and publishes LeaseSets, and logs when the Destination becomes unreachable or recovers.
func (o *ownRouters) run() {
	quietUntil, logged := time.Now().Add(startGrace), false
	var check func()
	check = func() { // by timers, since a Hosting may have thousands of Destinations
		err := o.unreachable()
		switch {
		case o.ctx.Err() != nil:
			return
		case err == nil:
			if logged {
				o.cfg.Logger.Info("the Destination is reachable again")
			}
			quietUntil, logged = time.Time{}, false
		case time.Now().After(quietUntil):
			o.cfg.Logger.Warn("the Destination is unreachable", "reason", err)
			quietUntil, logged = time.Now().Add(linkSilence), true
		}
		time.AfterFunc(reachabilityInterval, check)
	}
	check()
	o.publisher.Run(o.ctx)
}

func (o *ownRouters) update(name string, change func(*ownRouter)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change(o.routers[name])
}

// suspect records that a router is unresponsive, or responds again.
func (o *ownRouters) suspect(name string, on bool) {
	o.update(name, func(r *ownRouter) {
		if r.Suspected = on; on {
			r.Suspicions++
			o.cfg.Logger.Info("router is unresponsive", "router", name)
		} else {
			o.cfg.Logger.Info("router responds again", "router", name)
		}
	})
}
