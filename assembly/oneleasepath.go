package assembly

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/backend/owner"
	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/driver"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
)

// An oneleasePath is the dataPath for Onelease routers. It holds the Endpoint, which decrypts messages,
// and the owner, which connects the Endpoint to frontends. Without a Cluster the Site is always the
// owner; see ownership.go for a Site in a cluster.
type oneleasePath struct {
	site     *Site
	endpoint *endpoint.Endpoint
	routers  map[string]*driver.Config // the routers whose frontends the owner runs in this process
	closers  []io.Closer
	cluster  *candidate                   // nil without a Cluster
	hub      atomic.Pointer[dispatch.Hub] // nil unless this is the owner, and backends have names
	drops    dispatch.Drops

	mu        sync.Mutex
	owner     *owner.Owner // nil while another backend is the owner
	published bool
}

var errStandsBy = errors.New("another backend owns the Destination")

func newOneleasePath(s *Site) *oneleasePath {
	p := &oneleasePath{
		site:      s,
		routers:   map[string]*driver.Config{},
		published: !s.spec.Unpublished,
		endpoint:  endpoint.New(endpoint.Config{Log: s.log, NoPathSelection: s.spec.Visitors.NoPathSelection}),
	}
	for _, key := range s.spec.ClientKeys {
		p.endpoint.AddClientKey(key)
	}
	return p
}

// open gives the backends the Endpoint, and starts the embedded routers.
func (o *oneleasePath) open() error {
	s := o.site
	s.spec.Backend.Endpoint = o.endpoint
	for _, r := range s.spec.Routers {
		if err := o.openRouter(r, s.spec.Routers); err != nil {
			return fmt.Errorf("router %s: %w", r.Name, err)
		}
	}

	var err error
	if s.member != nil {
		o.cluster, err = newCandidate(o)
	} else if err = o.resume(); err == nil && s.spec.Backends[0].Name != "" {
		err = o.shareLocally()
	}
	return err
}

// shareLocally starts the Hub for several backends in this process.
func (o *oneleasePath) shareLocally() error {
	keys := o.site.spec.Keys
	key, err := keys.StreamIDKey()
	if err != nil {
		return err
	}
	hub, err := o.startHub(dispatch.Config{Destination: keys.Destination, IDKey: key})
	o.hub.Store(hub)
	return err
}

func (o *oneleasePath) startHub(config dispatch.Config) (*dispatch.Hub, error) {
	config.Endpoint = o.endpoint
	config.Drops = &o.drops
	config.Log = o.site.log
	return dispatch.NewHub(config)
}

// newPort returns the Port to use as a backend's host.Config.Owner. It returns nil if the
// backend is the only one.
func (o *oneleasePath) newPort(b Backend) *dispatch.Port {
	switch {
	case b.Name == "":
		return nil
	case o.cluster != nil:
		return o.cluster.sharing.port
	}
	return dispatch.NewPort(&o.drops)
}

func (o *oneleasePath) attachPort(port *dispatch.Port) error {
	if o.cluster != nil {
		return nil // the port follows the owner: see candidate.followOwners
	}
	hub := o.hub.Load()
	if hub == nil {
		return fmt.Errorf("%w: on Onelease routers AddBackend requires a running Node with Config.Backends", ErrConfig)
	}
	if err := hub.Attach(port); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return nil
}

// resume gives the Endpoint the previous process's sessions, so that visitors do not notice a restart.
func (o *oneleasePath) resume() error {
	spec := &o.site.spec
	switch {
	case spec.kept != nil:
		return o.resumeWith(ratchet.Config{Store: spec.kept, Owner: spec.kept.owner})
	case spec.Dir == "":
		return o.resumeWith(ratchet.Config{})
	}
	return o.resumeOwn()
}

// mayHaveOldTunnels reports whether leases from before this process may lead to an embedded router. nil
// stands for a router in another process.
func mayHaveOldTunnels(r *router.Router) bool { return r == nil || r.Resumed() }

// resumeWith loads the sessions with the key of the current epoch.
func (o *oneleasePath) resumeWith(config ratchet.Config) (err error) {
	keys := o.site.spec.Keys
	epoch := o.site.store.State().Destination(keys.Destination.Hash()).Epoch // see beginEpoch
	config.Key, err = keys.EpochKey(endpoint.KeyEpoch + epoch)
	if err != nil {
		return err
	}
	return o.loadSessions(config)
}

func (o *oneleasePath) loadSessions(config ratchet.Config) error {
	// ML-KEM-512 is not implemented. The default, ML-KEM-768, replaces it.
	if types := o.site.spec.Balancer.EncryptionTypes; types != nil && !slices.Contains(types, i2p.CryptoMLKEM512) {
		config.Types = append(slices.Clone(types), i2p.CryptoX25519)
	}
	config.RefuseEarlyKeys = o.site.spec.refuseEarlyKeys
	config.MaxSessions = o.site.spec.Visitors.MaxSessions
	config.MaxNewPerSecond = o.site.spec.Visitors.MaxHandshakes
	sessions, err := ratchet.New(config)
	if err == nil {
		o.endpoint.Take(sessions)
	}
	return err
}

// Driver returns the tunnel settings of an Onelease router.
func (s *Spec) Driver(r *OwnRouter) *driver.Config {
	return &driver.Config{
		Length:              r.Length,
		Tunnels:             r.Tunnels,
		Options:             s.Balancer.Session,
		AllowShorterTunnels: s.AllowShorterTunnels,
		DefaultHops:         s.Balancer.Policy.Hops,
		DefaultTunnels:      s.Balancer.Policy.Tunnels,
		HasEdge:             r.HasEdge && r.Dial != nil,
		AllowDirect:         r.AllowDirect,
	}
}

// openRouter starts r or connects to it. routers are the Site's routers.
func (o *oneleasePath) openRouter(r Router, routers []Router) (err error) {
	spec := &o.site.spec
	c := spec.Driver(r.Own)
	o.routers[r.Name] = c
	c.Link = spec.links[r.Name]
	switch {
	case c.Link != nil:
	case r.Own.Running != nil:
		c.Embedded = r.Own.Running
	case r.Own.Dial != nil:
		c.Link = link.Share(r.Own.Dial)
		o.closers = append(o.closers, c.Link)
	default:
		config := r.Own.EmbeddedConfig()
		AddSiblings(&config, routers, r.Name)
		config.Dir = cmp.Or(config.Dir, filepath.Join(spec.Dir, "router-"+r.Name))
		config.Log = cmp.Or(config.Log, o.site.log)
		if err := config.CheckEdge(); err != nil {
			return fmt.Errorf("%w: %w", ErrConfig, err)
		}
		c.Embedded, err = router.Start(context.Background(), config)
		if err == nil {
			o.closers = append(o.closers, c.Embedded)
		}
	}
	return err
}

func (o *oneleasePath) addRouter(r Router) error {
	routers := o.site.Routers()
	o.mu.Lock()
	err := o.openRouter(r, routers)
	config := o.routers[r.Name]
	sessionOwner := o.owner
	o.mu.Unlock()
	var f *frontend.Frontend
	if err == nil {
		f, err = o.newFrontend(r.Name, config)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("router %s: %w", r.Name, err), o.removeRouter(r.Name))
	}
	sessionOwner.AddFrontend(r.Name, f.Driver())
	o.site.runFrontend(r.Name, f)
	return nil
}

func (o *oneleasePath) newFrontend(name string, router *driver.Config) (*frontend.Frontend, error) {
	f, err := frontend.New(frontend.Config{Name: name, Router: frontend.RouterConfig{Own: router}, Logger: o.site.log})
	if err == nil {
		f.Driver().SetDestination(o.site.Host().Destination().Hash())
	}
	return f, err
}

// removeRouter closes what openRouter has opened.
func (o *oneleasePath) removeRouter(name string) error {
	o.mu.Lock()
	config := o.routers[name]
	sessionOwner := o.owner
	delete(o.routers, name)
	o.mu.Unlock()
	sessionOwner.RemoveFrontend(name)
	i := slices.IndexFunc(o.closers, func(c io.Closer) bool { return c == io.Closer(config.Link) || c == io.Closer(config.Embedded) })
	if i < 0 {
		return nil
	}
	closer := o.closers[i]
	o.closers = slices.Delete(o.closers, i, i+1)
	return closer.Close()
}

func (o *oneleasePath) shareRouter(r Router) Router {
	if r.Own.Dial != nil {
		return r
	}
	settings := *r.Own
	settings.Running, r.Own = nil, &settings
	o.mu.Lock()
	defer o.mu.Unlock()
	if c := o.routers[r.Name]; c != nil {
		settings.Running = c.Embedded
	}
	return r
}

// start makes the Site the owner, or a candidate for the ownership.
func (o *oneleasePath) start() error {
	if o.cluster != nil {
		o.cluster.start()
		return nil
	}
	planner, err := o.site.lead.balancer.Fleet()
	if err != nil {
		return err
	}
	sessionOwner, err := o.startOwner(owner.Config{})
	if err == nil {
		o.attach(sessionOwner, planner, nil)
	}
	return err
}

// attach connects the owner to a planner in this process.
func (o *oneleasePath) attach(sessionOwner *owner.Owner, planner *fleet.Fleet, fence []byte) {
	sessionOwner.SetLeader(planner.AttachOwner(o.identity(fence), sessionOwner.Handle).Handle, false)
}

// identity describes the owner to a planner in this process.
func (o *oneleasePath) identity(fence []byte) fleet.Identity {
	return fleet.Identity{
		Fence: fence,
		Keys:  func([]i2p.CryptoType) ([]i2p.EncryptionKey, error) { return o.endpoint.Keys(), nil },
	}
}

// startOwner starts the owner and its frontends.
func (o *oneleasePath) startOwner(config owner.Config) (*owner.Owner, error) {
	frontends := map[string]*frontend.Frontend{}
	config.Endpoint = o.endpoint
	config.Frontends = map[string]owner.Frontend{}
	config.Log = o.site.log
	for name, router := range o.routers {
		f, err := o.newFrontend(name, router)
		if err != nil {
			return nil, fmt.Errorf("router %s: %w", name, err)
		}
		frontends[name] = f
		config.Frontends[name] = f.Driver()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	config.Publish = o.published
	o.owner = owner.New(config)
	for name, f := range frontends {
		o.site.runFrontend(name, f)
	}
	return o.owner, nil
}

// stopOwner undoes startOwner.
func (o *oneleasePath) stopOwner() {
	if hub := o.hub.Swap(nil); hub != nil {
		hub.Close()
	}
	o.mu.Lock()
	sessionOwner := o.owner
	o.owner = nil
	o.mu.Unlock()
	if sessionOwner != nil {
		sessionOwner.Close()
		o.site.stopFrontends()
	}
}

func (o *oneleasePath) current() (sessionOwner *owner.Owner, published bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.owner, o.published
}

func (o *oneleasePath) publish() {
	o.mu.Lock()
	sessionOwner := o.owner
	o.published = true
	o.mu.Unlock()
	if sessionOwner != nil {
		sessionOwner.Publish()
	}
}

// drain drains a router of a cluster for as long as this backend is the owner.
func (o *oneleasePath) drain(name string, on bool) error {
	own, _ := o.current()
	if own == nil {
		return fmt.Errorf("%w: send the request to the owner", errStandsBy)
	}
	err := fleet.CheckDrain(o.site.Leader(), name, on)
	if err == nil {
		own.Drain(name, on)
	}
	return err
}

// DrainFast is like Drain, but also unlists an Onelease router's leases immediately.
func (s *Site) DrainFast(name string) error {
	if b := s.Balancer(); b != nil {
		return b.DrainFast(name)
	}
	err := s.Drain(name, true)
	if o, ok := s.path.(*oneleasePath); ok && err == nil {
		if own, _ := o.current(); own != nil {
			own.DrainFast(name)
		}
	}
	return err
}

func (o *oneleasePath) handOver() {
	if o.cluster != nil {
		o.cluster.handOver()
	}
}

func (o *oneleasePath) leave() {
	if o.cluster != nil && o.site.host != nil {
		o.cluster.leave()
	}
}

func (o *oneleasePath) close() (err error) {
	if o.cluster != nil {
		o.cluster.running.end()
	}
	o.stopOwner()
	for _, c := range slices.Backward(o.closers) {
		err = errors.Join(err, c.Close())
	}
	return err
}

var _ dataPath = (*oneleasePath)(nil)
