package onelease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/delegate"
	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/nodedir"
	"github.com/onelease/onelease/internal/pki"
)

// clustered is the leadership of a Node above routers of Onelease in a Cluster. All its backends have
// the same routers, and one of them owns the Destination: it has their tunnels and the sessions with
// visitors. The others stand by.
type clustered struct {
	*remote
	note     func(part string, err error)
	endpoint *endpoint.Endpoint
	client   *ownership.Client

	mu        sync.Mutex
	owned     *ownRouters     // nil while the Node stands by
	policy    balancer.Policy // the cluster's tunnels and hops
	published bool            // Publish was called
}

func newClustered(n *Node, cfg Config) (leadership, error) {
	return &clustered{remote: &remote{cfg, newDelegates(n, cfg)}, note: n.note, endpoint: endpoint.New(endpoint.Config{Log: cfg.Logger})}, nil
}

func (c *clustered) backend(_ context.Context, cfg *backend.Config) error {
	creds, balancers, err := c.member(c.cfg.Cluster.Dir, pki.Backend, "")
	if err != nil {
		return err
	}
	info, err := nodedir.Read(c.cfg.Cluster.Dir)
	if err != nil {
		return err
	}
	if cfg.Destination, err = info.ParseDestination(); err != nil {
		return fmt.Errorf("%s: %w", c.cfg.Cluster.Dir, err)
	}
	cfg.Endpoint = c.endpoint
	c.client = ownership.New(ownership.Config{
		Name: info.Name, Balancers: balancers, Dial: c.cfg.Cluster.Dial, TLS: pki.ClientTLS(creds, pki.Balancer, ""),
		Standby: c.cfg.Cluster.Standby, Begin: c.begin, End: c.giveUp, Policy: c.setPolicy, Logger: c.cfg.Logger,
	})
	if err := c.run(creds, delegate.Config{Balancers: balancers, Dial: c.cfg.Cluster.Dial}, cfg); err != nil {
		return err
	}
	c.Go(func() { c.keepReloaded(creds) })
	credentials := cfg.Credentials
	c.Go(func() {
		// Streams that come before the service can listen would be refused.
		for c.ctx.Err() == nil {
			changed := credentials.Changed()
			if credentials.Origin() != nil {
				c.client.Run(c.ctx)
				return
			}
			select {
			case <-changed:
			case <-c.ctx.Done():
			}
		}
	})
	return nil
}

// reloadEvery is how soon a renewed certificate is used.
const reloadEvery = time.Hour

func (c *clustered) keepReloaded(creds *pki.Reloader) {
	ticker := time.NewTicker(reloadEvery)
	defer ticker.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-ticker.C:
			if err := creds.Reload(); err != nil {
				c.cfg.Logger.Warn("the backend's certificate is not read again", "error", err)
			}
		}
	}
}

// setPolicy applies the cluster's policy, or that of the Config where it sets nothing.
func (c *clustered) setPolicy(tunnels, hops int) {
	policy := balancer.Policy{Tunnels: cmp.Or(tunnels, c.cfg.Policy.Tunnels), Hops: cmp.Or(hops, c.cfg.Policy.Hops)}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.owned != nil && policy != c.policy {
		c.owned.setPolicy(policy)
	}
	c.policy = policy
}

// begin takes the Destination over.
func (c *clustered) begin(o ownership.Ownership) {
	owned, err := c.take(o)
	if err != nil {
		c.note("take the Destination over", err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.owned = owned
	if c.policy != owned.cfg.Policy {
		owned.setPolicy(c.policy)
	}
	if c.published {
		owned.publisher.Publish()
	}
}

func (c *clustered) take(o ownership.Ownership) (*ownRouters, error) {
	store := ratchet.NewCopyStore(o.Sessions)
	sessions, err := ratchet.New(ratchet.Config{Key: o.Key, Store: store, Owner: o.Number})
	if err != nil {
		return nil, err
	}
	c.endpoint.Take(sessions)
	owned := &ownRouters{note: c.note, cfg: c.cfg, owned: &o, endpoint: c.endpoint}
	c.mu.Lock()
	owned.cfg.Policy = c.policy
	c.mu.Unlock()
	owned.expectRouters()
	owned.publisher = endpoint.NewPublisher(endpoint.PublisherConfig{
		Endpoint: c.endpoint, Sign: c.client.Sign, Unpublished: c.cfg.Service == nil, Log: c.cfg.Logger,
	})
	owned.init()
	owned.Go(owned.run)
	owned.Go(func() {
		defer store.Close()
		c.note("copies of sessions", c.client.Copy(owned.ctx, o, store))
	})
	for _, r := range c.cfg.Routers {
		if err := owned.start(r); err != nil {
			owned.part.end()
			return nil, fmt.Errorf("router %s: %w", r.Name, err)
		}
	}
	return owned, nil
}

// giveUp leaves the Destination to another backend.
func (c *clustered) giveUp() {
	c.mu.Lock()
	owned := c.owned
	c.owned = nil
	c.mu.Unlock()
	if owned != nil {
		owned.part.end()
	}
	c.endpoint.Take(nil)
}

// current is the routers' part of an owner; nil while the Node stands by.
func (c *clustered) current() *ownRouters {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.owned
}

func (c *clustered) publish() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.published = true
	if c.owned != nil {
		c.owned.publisher.Publish()
	}
}

// errStandsBy is why a router is not used.
var errStandsBy = errors.New("another backend owns the Destination")

func (c *clustered) status() *OwnStatus {
	if c.client == nil {
		return &OwnStatus{StandsBy: true}
	}
	known := c.client.Status()
	s := &OwnStatus{Drops: c.endpoint.Drops()}
	if owned := c.current(); owned != nil {
		s = owned.status()
	} else {
		for _, r := range c.cfg.Routers {
			s.Routers = append(s.Routers, OwnRouterStatus{Name: r.Name, Err: errStandsBy})
		}
	}
	s.Owner, s.StandsBy, s.Copies = known.Owner, !known.Owns, known.Copies
	return s
}

const (
	// calmTime is how long the owner waits for a moment without streams before it leaves the
	// Destination to another backend on purpose, and resignTime how long that may take.
	calmTime   = 5 * time.Second
	resignTime = time.Second
	calmPoll   = 20 * time.Millisecond
)

// resign has another backend take over before this one ends, best while no stream is open: those
// that are end.
func (c *clustered) resign(host *backend.Host) {
	if c.client == nil || host == nil || !c.client.Status().Owns {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, calmTime)
	defer cancel()
	look := time.NewTicker(calmPoll)
	defer look.Stop()
	for !host.Idle() && ctx.Err() == nil {
		select {
		case <-look.C:
		case <-ctx.Done():
		}
	}
	ctx, cancel = context.WithTimeout(c.ctx, resignTime)
	defer cancel()
	c.client.Resign(ctx)
}

var _ leadership = (*clustered)(nil)
