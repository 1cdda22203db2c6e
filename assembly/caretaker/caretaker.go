// Package caretaker keeps a site up while its cluster has no leader. It implements the setting
// serve-without-majority, the only exception to the rule that only the leader signs.
//
// A Caretaker runs on the owner's machine, and renews the LeaseSet with that machine's routers. It commits
// nothing and appoints nobody. The netDB is its witness that no other machine has taken the site over.
//
//	c := caretaker.New(config)
//	c.Run(ctx, tenure) // whenever the owner has lost its leader; cancel ctx when it has one again
//
// DESIGN.md has the rules and their reasons.
//
// This package is unsupported: any release may change, move or delete it.
package caretaker

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/owner"
	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/frontend/driver"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// These errors are the reasons why a site cannot have the setting.
var (
	ErrPrivate      = errors.New("the site is private, and a machine without a majority may lack the revocation of a client")
	ErrOneAtATime   = errors.New("the site has one-at-a-time, and a majority may have moved the live copy")
	ErrStockRouters = errors.New("the site is on stock routers, which have no owner that could keep it up")
)

// ErrLeader means that no Caretaker is needed.
var ErrLeader = errors.New("the cluster has a leader")

// These errors last until a leader confirms the ownership.
var (
	errNotOwner   = errors.New("no leader has confirmed this process as the site's owner, which a restart also requires")
	errSuperseded = errors.New("another machine has published the site since the leader was lost")
	errExpired    = errors.New("the site's LeaseSet has expired, and only a leader may revive a site")
)

// These errors may pass.
var (
	errWaiting    = errors.New("a majority of the other machines may still publish the site")
	errWrongClock = errors.New("this machine's clock has jumped, and no router is known to reach the network with it")
)

// Config connects a Caretaker to its machine. All fields are required.
type Config struct {
	// Keys are the Destination's keys, with its signing key.
	Keys *i2p.Keys
	// State returns the machine's copy of the replicated state, whose Frontends are the Destination's.
	State func() *ledger.State
	// HasLeader reports whether the machine knows of a leader, even one that it does not reach.
	HasLeader func() bool
	// Routers returns the Destination's drivers on this machine, by the names of their frontends.
	Routers func() map[string]*driver.Driver
	// WallClock returns the machine's time.
	WallClock func() time.Time
	Log       *slog.Logger
}

// A Tenure is an ownership that a leader has given to this process, which has held it ever since.
type Tenure struct {
	Generation, Number uint64
	Owner              *owner.Owner
	Identity           fleet.Identity
	// LeaseSet is the last one that the Owner has installed, or nil.
	LeaseSet []byte
}

// A Caretaker looks after one site on one machine. It is safe for concurrent use, except that calls of
// Run must not overlap.
//
//	       Run             the netDB has nothing new for waitTime
//	idle ------> waiting ------------------------------------------> renewing
//	                |    <------------------------------------------    |
//	                |            the machine hears of a leader          |
//	                v                                                   |
//	             retired <----------------------------------------------/
//	                       a successor, an expiry, or another setting
//
// Each state returns to idle when the owner reaches a leader.
type Caretaker struct {
	config Config

	mu       sync.Mutex
	obstacle error        // why it signs nothing at present, or nil
	planner  *fleet.Fleet // nil unless it is renewing, and has signed
	since    time.Time    // when planner was last set
	expires  time.Time    // of the last LeaseSet that it has signed; zero while it is idle
}

// New returns a Caretaker that is idle until Run is called.
func New(c Config) *Caretaker {
	c.Log = c.Log.With("part", "caretaker")
	return &Caretaker{config: c, obstacle: errNotOwner}
}

// Conflict returns an error if a site's replicated state rules the setting out.
func Conflict(issued ledger.Destination) error {
	switch {
	case issued.Private():
		return ErrPrivate
	case issued.Choice.Exclusive():
		return ErrOneAtATime
	}
	return nil
}

func (c *Caretaker) issued() ledger.Destination {
	return c.config.State().Destination(c.config.Keys.Destination.Hash())
}

// Run keeps the site up where the rules allow that, until ctx is canceled.
func (c *Caretaker) Run(ctx context.Context, t Tenure) {
	defer c.update(func() {
		c.obstacle = errNotOwner
		c.expires = time.Time{}
	})
	c.setObstacle(errWaiting)

	o := newOutage(ctx, c, t)
	defer o.close()
	o.running.Go(o.watchPrivacy)
	for o.wait() {
		o.renew()
	}
	if ctx.Err() != nil {
		return
	}

	reason := context.Cause(o.ctx)
	c.setObstacle(reason)
	c.config.Log.Warn("not serving the site without a majority", "reason", reason)
	<-ctx.Done()
}

func (c *Caretaker) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *Caretaker) setObstacle(err error) { c.update(func() { c.obstacle = err }) }

// noteSignedLocked records a LeaseSet that planner has asked for.
func (c *Caretaker) noteSignedLocked(planner *fleet.Fleet, ls *i2p.LeaseSet2) {
	c.expires = ls.Expires
	if c.planner == nil {
		c.planner = planner
		c.since = time.Now()
		c.config.Log.Warn("no majority; this machine serves the site alone, and its loss or restart would end the site")
	}
}

// noteStopped records that the planner has stopped.
func (c *Caretaker) noteStopped(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.planner != nil {
		c.config.Log.Info("this machine no longer serves the site alone", "reason", reason, "after", time.Since(c.since).Round(time.Second))
	}
	c.planner = nil
	c.obstacle = reason
}

// ServesAlone reports whether the site's LeaseSets are this Caretaker's. c may be nil.
func (c *Caretaker) ServesAlone() bool { return c.currentPlanner() != nil }

// Plan returns the status of the routers and the LeaseSet while the Caretaker ServesAlone, and otherwise nil. c may
// be nil.
func (c *Caretaker) Plan() *controlpb.Status {
	if planner := c.currentPlanner(); planner != nil {
		return planner.Status()
	}
	return nil
}

func (c *Caretaker) currentPlanner() *fleet.Fleet {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.planner
}

// Describe adds the Caretaker's state to its site's entry in a node list without a leader.
func (c *Caretaker) Describe(d *nodepb.Destination) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d.Caretaker = &nodepb.Caretaker{Enabled: true}
	if !c.expires.IsZero() {
		d.Expires = c.expires.Unix()
	}
	if c.planner != nil {
		d.Caretaker.Since = c.since.Unix()
	}
	if c.obstacle != nil {
		d.Caretaker.Obstacle = c.obstacle.Error()
	}
}
