package onelease

import (
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/likeness"
	"github.com/onelease/onelease/raftstate/ledger"
)

// An OwnRouter is an I2P router of Onelease itself. The Destination's encrypted sessions are
// above all such routers, in the Node: when one is lost visitors go on by the others within
// a few round trips, also those that publish nothing, as browsers do.
type OwnRouter struct {
	// Dial connects to a router that is another process, "onelease router", maybe on
	// another machine. The connection must be private: see package i2p/router/link.
	Dial func(ctx context.Context) (net.Conn, error)
	// Config is of a router in this process, if Dial is nil. Without Dir it is in that of
	// the Node.
	Config router.Config
	// Length is how many hops its tunnels have. If 0, the policy decides: 3 by default.
	Length int
	// Tunnels are how many outbound tunnels the Destination has there. If 0, the policy decides, or
	// else they are 5. Of inbound ones it has a share of the LeaseSet's 5.
	Tunnels int

	shared *link.Shared // connection of several Destinations, by Dial; nil if there is one only
}

// defaultOwnRouter is the Name of the router that Config.OwnRouter stands for.
const defaultOwnRouter = "own"

// ownRouters is the leadership of a Node above routers of Onelease. There is no balancer:
// the Node signs one LeaseSet of all their tunnels.
type ownRouters struct {
	note      func(part string, err error) // of a part that ended by itself
	cfg       Config
	store     *solo.Store
	sessions  *ratchet.FileStore   // nil without Config.Dir
	owned     *ownership.Ownership // nil without Config.Cluster
	endpoint  *endpoint.Endpoint
	publisher *endpoint.Publisher
	retired   atomic.Bool // another program publishes: see Node.Retire
	program   uint64      // see link.Config
	rhythm    uint64      // the same
	part

	standIn bool // drained routers serve, since all others are lost; mu guards it

	// draining is held while a router is drained, and taken before mu. Messages of the routers wait
	// for mu, so that no LeaseSet is signed with that held.
	draining sync.Mutex
	mu       sync.Mutex
	routers  map[string]*ownRouter
}

// An ownRouter is how one of them is.
type ownRouter struct {
	OwnRouterStatus
	link    *endpoint.Link // nil while it can't be reached
	from    *endpoint.Link // the link that Leases and publish came by, maybe before up
	publish endpoint.PublishFunc
	list    func(tunnels int)
	canSend func() bool
	rebuild chan struct{} // see ownRouters.tunnels
	share   int           // of the LeaseSet's tunnels
	// formerShare is a greater share, whose tunnels may live until formerUntil.
	formerShare int
	formerUntil time.Time
	told        int       // the share that the router knows
	listed      bool      // the LeaseSet has its tunnels
	serves      time.Time // until when it serves without another lease
}

// replacedWithin is how long it may take until a router has another lease.
const replacedWithin = 3 * time.Minute

func (r *ownRouter) serving() bool { return r.Up && time.Now().Before(r.serves) }

func (r *ownRouter) setShare(share int) {
	if share < r.share {
		r.formerShare, r.formerUntil = r.allowance(), time.Now().Add(i2p.MaxLeaseSetLife)
	}
	r.share = share
}

func (r *ownRouter) allowance() int {
	if time.Now().Before(r.formerUntil) {
		return max(r.share, r.formerShare)
	}
	return r.share
}

// listable returns no more leases than the router was asked for, so that a faulty one cannot attract
// the other routers' visitors.
func (r *ownRouter) listable() []i2p.Lease { return r.Leases[:min(len(r.Leases), r.allowance())] }

// up notes that a router can be reached; list is its List.
func (o *ownRouters) up(name string, l *endpoint.Link, list func(int)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := o.routers[name]
	if r.from != l {
		r.Leases = nil
	}
	r.Up, r.Err, r.link, r.list, r.told = true, nil, l, list, 0
	l.Leave(r.Draining)
	o.arrangeLocked(r)
}

// arrangeLocked has the LeaseSet list the routers that are in service, and divides its tunnels between
// them. Drained ones stand in once all others are lost, until one of these has tunnels again. The tunnels
// of the router that has changed are others than before.
func (o *ownRouters) arrangeLocked(changed *ownRouter) {
	var serving, drained []*ownRouter
	tunnels := false
	for _, c := range o.cfg.Routers {
		switch r := o.routers[c.Name]; {
		case r.Draining:
			drained = append(drained, r)
		case r.Up || r.Err == errConnecting: // at the start all are expected
			serving = append(serving, r)
			tunnels = tunnels || r.Up && len(r.Leases) > 0
		}
	}
	if o.standIn = len(serving) == 0 || o.standIn && !tunnels; o.standIn {
		serving = append(serving, drained...)
	}
	for i, r := range serving {
		if r.setShare(likeness.Share(cmp.Or(o.cfg.listed, likeness.Tunnels), i, len(serving))); r.Up && r.told != r.share {
			r.told = r.share
			r.list(r.share)
		}
	}
	for _, c := range o.cfg.Routers {
		r := o.routers[c.Name]
		on := slices.Contains(serving, r)
		if r.link == nil || r.listed == on && (r != changed || !on) {
			continue
		}
		r.listed = on
		r.link.Leave(!on)
		var leases []i2p.Lease
		if on {
			leases = r.listable()
		}
		o.publisher.Report(r.link, leases, r.publish)
	}
}

// lost notes that a router can't be reached, and why.
func (o *ownRouters) lost(name string, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := o.routers[name]
	if r.link != nil {
		o.publisher.Report(r.link, nil, nil) // it may have been listed since it was forgotten
	}
	r.Up, r.Err, r.Leases, r.link, r.listed, r.serves = false, err, nil, nil, false, time.Time{}
	r.Suspected = false
	o.arrangeLocked(nil)
}

func (o *ownRouters) share(name string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.routers[name].share
}

// report takes a router's inbound tunnels into the LeaseSet, unless it is drained.
func (o *ownRouters) report(l *endpoint.Link, name string, leases []i2p.Lease, publish endpoint.PublishFunc) {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := o.routers[name]
	r.Leases, r.publish, r.from = leases, publish, l
	if soon := time.Now().Add(replacedWithin); len(leases) > 0 {
		r.serves = leases[0].End.Add(replacedWithin)
	} else if soon.Before(r.serves) {
		r.serves = soon
	}
	o.arrangeLocked(r)
}

// drain takes a router out of the LeaseSet, and has visitors answered by the others, or puts
// it back. Visitors that still come by it are served.
func (o *ownRouters) drain(name string, on bool) error {
	o.draining.Lock()
	defer o.draining.Unlock()
	l, err := o.setDraining(name, on)
	if err != nil {
		return err
	}
	kept := o.keepDrain(name, on)
	if l == nil || !on {
		return kept
	}
	if err := o.publisher.Forget(l); err != nil {
		return errors.Join(kept, fmt.Errorf("drain %s: %w", name, err))
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if r := o.routers[name]; r.link == l && r.listed { // all others were lost meanwhile
		o.publisher.Report(l, r.listable(), r.publish)
	} else {
		l.Leave(true)
	}
	return kept
}

// keepDrain has a drain, or its end, outlive this process: as a cluster's state does, by a router
// without any role.
func (o *ownRouters) keepDrain(name string, on bool) error {
	if o.store == nil { // a cluster's backend, which may be another one after a restart
		return nil
	}
	command := ledger.RemoveFrontend(name)
	if on {
		command = ledger.PutFrontend(name, o.cfg.Keys.Destination.Hash(), ledger.Roles{})
	} else if _, drained := o.store.State().Frontends[name]; !drained {
		return nil
	}
	if _, err := o.store.Apply(o.ctx, command); err != nil {
		return fmt.Errorf("router %s: a restart will not know of this: %w", name, err)
	}
	return nil
}

// resumeDrains takes the routers out of service that were drained before the process ended. If that is
// all of them, it forgets the drains.
func (o *ownRouters) resumeDrains() {
	if o.store == nil {
		return
	}
	var drained []*ownRouter
	for name, f := range o.store.State().Frontends {
		if r := o.routers[name]; r != nil && f.Roles == (ledger.Roles{}) {
			drained = append(drained, r)
		}
	}
	for _, r := range drained {
		if len(drained) < len(o.routers) {
			r.Draining = true
		} else if _, err := o.store.Apply(context.Background(), ledger.RemoveFrontend(r.Name)); err != nil {
			o.cfg.Logger.Warn("an old drain is not forgotten", "router", r.Name, "error", err)
		}
	}
}

// setDraining returns the router's link, nil if it can't be reached. One that is put back is in the
// next LeaseSet.
func (o *ownRouters) setDraining(name string, on bool) (*endpoint.Link, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := o.routers[name]
	if r == nil {
		return nil, fmt.Errorf("drain: no router is called %q: there are %s", name, strings.Join(slices.Sorted(maps.Keys(o.routers)), ", "))
	}
	others := 0
	for _, other := range o.routers {
		others += count(other != r && other.serving() && !other.Draining)
	}
	if on && others == 0 {
		return nil, fmt.Errorf("drain %s: no other router has tunnels: visitors would have none left", name)
	}
	r.Draining, r.listed = on, false
	o.arrangeLocked(r)
	return r.link, nil
}

func newOwnRouters(n *Node, cfg *Config) (leadership, error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, err
	}
	if cfg.Keys == nil {
		if cfg.Keys, err = keptKeys(cfg.Dir, len(store.State().Destinations) == 0); err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	if err := cfg.takeKey(store); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	o, err := startOwnRouters(n.note, cfg, store, endpoint.PublisherConfig{Unpublished: cfg.Service == nil})
	if err != nil {
		return nil, err
	}
	return o, nil
}

// startOwnRouters starts or connects to the routers of cfg, which has Keys. It closes the store
// in the end.
func startOwnRouters(note func(string, error), cfg *Config, store *solo.Store, publish endpoint.PublisherConfig) (*ownRouters, error) {
	o, err := prepareOwnRouters(note, cfg, store, publish)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	o.Go(o.run)
	for _, r := range cfg.Routers {
		if err := o.start(r); err != nil {
			return nil, errors.Join(fmt.Errorf("router %s: %w", r.Name, err), o.end())
		}
	}
	return o, nil
}

func prepareOwnRouters(note func(string, error), cfg *Config, store *solo.Store, publish endpoint.PublisherConfig) (_ *ownRouters, err error) {
	epoch := store.State().Destination(cfg.Keys.Destination.Hash()).Epoch // another one for each program: see takeKey
	key, err := cfg.Keys.EpochKey(endpoint.KeyEpoch + epoch)
	if err != nil {
		return nil, err
	}
	config := ratchet.Config{Key: key}
	var kept *ratchet.FileStore
	if cfg.Dir != "" { // visitors do not notice a restart
		secret, err := derive(cfg.Keys, "onelease: stored sessions, version 1")
		if err != nil {
			return nil, err
		}
		if kept, err = ratchet.NewFileStore(filepath.Join(cfg.Dir, "sessions"), secret); err != nil {
			return nil, err
		}
		config.Store = kept
	}
	sessions, err := ratchet.New(config)
	if err != nil {
		return nil, err
	}
	if kept != nil && kept.Discarded() != nil {
		cfg.Logger.Warn("stored sessions are not resumed: recent visitors must start new ones", "reason", kept.Discarded())
	}
	o := &ownRouters{note: note, cfg: *cfg, store: store, program: epoch, sessions: kept, endpoint: endpoint.New(endpoint.Config{Sessions: sessions, Log: cfg.Logger})}
	o.expectRouters()
	publish.Keys, publish.Endpoint, publish.Commit, publish.Log = cfg.Keys, o.endpoint, o.commit, cfg.Logger
	publish.Leases = cfg.listed
	o.publisher = endpoint.NewPublisher(publish)
	o.init()
	return o, nil
}

// expectRouters notes the routers that will be started, or connected to.
func (o *ownRouters) expectRouters() {
	if len(o.cfg.Routers) > 1 {
		o.rhythm = rand.Uint64() | 1 // new at each start, as i2pd's phases are; never 0
	}
	o.routers = map[string]*ownRouter{}
	for _, r := range o.cfg.Routers {
		o.routers[r.Name] = &ownRouter{OwnRouterStatus: OwnRouterStatus{Name: r.Name, Err: errConnecting}}
	}
	o.setPolicy(o.cfg.Policy)
	o.arrangeLocked(nil) // drained ones have a share too, for when they are back
	o.resumeDrains()
	o.arrangeLocked(nil)
}

// commit takes the right to sign a LeaseSet, as a balancer does: it is the newest of the
// Destination from now on, whatever happens to this process.
func (o *ownRouters) commit(ls *i2p.LeaseSet2) error {
	hash := o.cfg.Keys.Destination.Hash()
	// The Publisher limits the signing rate, so only a clock step leaves a date this far ahead.
	if d := o.store.State().Destination(hash); d.NeedsRewind(ls.Published) {
		if _, err := o.store.Apply(o.ctx, ledger.RewindDate(hash, d.LastSeq, ls.Published)); err != nil {
			return err
		}
		o.cfg.Logger.Warn("the last LeaseSet was dated in the future: continuing with the current time")
	}
	o.retirePredecessor(ls)
	seq, published := o.store.State().Destination(hash).Next(ls.Published)
	ls.Published = time.Unix(int64(published), 0)
	if latest := ls.Published.Add(i2p.MaxLeaseSetLife); ls.Expires.After(latest) {
		ls.Expires = latest
	}
	body, err := ls.AppendBody(nil)
	if err != nil {
		return err
	}
	record := ledger.Record{Seq: seq, Published: published, Expires: uint32(ls.Expires.Unix()), Digest: sha256.Sum256(body)}
	_, err = o.store.Apply(o.ctx, ledger.Issue(hash, record))
	return err
}

// secret fixes the order of peers in the Destination's tunnels at a router, and names them
// to a router that outlives this process: another one for each router, the same after a
// restart.
func (o *ownRouters) secret(name string) ([32]byte, error) {
	if o.owned != nil {
		return o.owned.Secret("tunnels at router: " + name)
	}
	return derive(o.cfg.Keys, "onelease: tunnels at router, version 1: "+name)
}

// derive makes a secret for one purpose from the Destination's key.
func derive(keys *i2p.Keys, purpose string) ([32]byte, error) {
	hash := keys.Destination.Hash()
	b, err := hkdf.Key(sha256.New, keys.Signing, hash[:], purpose, 32)
	if err != nil {
		return [32]byte{}, err
	}
	return [32]byte(b), nil
}

func (o *ownRouters) frontend(context.Context, string, *frontend.Config) error { return nil }

func (o *ownRouters) backend(_ context.Context, cfg *backend.Config) error {
	o.cfg.sign(cfg)
	cfg.Endpoint = o.endpoint
	return nil
}

func (o *ownRouters) leader() *balancer.Balancer { return nil }

func (o *ownRouters) end() error {
	o.part.end()
	err := o.store.Close()
	if o.sessions != nil {
		err = errors.Join(err, o.sessions.Close())
	}
	return err
}

var _ leadership = (*ownRouters)(nil)
