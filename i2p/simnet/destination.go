package simnet

import (
	"cmp"
	"crypto/ecdh"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
)

// A client is the owner of a Destination: an I2CP session or a Remote. Its methods are called
// with the network locked and must not block.
type client interface {
	// requestLeases asks the client for a LeaseSet with these leases.
	requestLeases(leases []i2p.Lease)
	// deliver delivers a framed payload, and returns false if there is no room. The client must
	// copy a payload that it keeps.
	deliver(payload []byte) bool
	// status reports the status of the message with that nonce.
	status(nonce uint32, s i2cp.Status)
	// disconnect closes the session.
	disconnect(reason string)
}

// A pingAnswerer is a client whose router answers pings of the streaming protocol. Its method is
// called under the same conditions as those of client, with a framed payload and the session that
// it arrived on.
type pingAnswerer interface {
	answerPing(payload []byte, by *ratchet)
}

// A staticKey is an X25519 public key, which identifies the peer of a ratchet session.
type staticKey [32]byte

// A destination is a Destination on a router: its tunnels, its LeaseSet, and all other state that
// the router keeps for it. It is guarded by net.mu.
type destination struct {
	net    *Network
	router *Router
	client client
	dest   i2p.Destination
	hash   i2p.Hash
	number int
	rng    *rand.Rand
	closed bool

	options       i2p.Mapping // the session's options; nil for a Remote
	public        bool        // its LeaseSet is published
	quantity      int         // number of inbound tunnels
	explicitPeers []*peer     // the only permitted gateways; nil for the fast tier
	tunnels       []*tunnel
	pendingBuilds int

	leaseRequest     *event // the timer of a pending LeaseSet request
	timedOutRequests int
	leaseSet         []byte // as the client has installed it
	static           staticKey
	hybrid           bool // leaseSet has a post-quantum type that the router supports
	publisher        publisher

	leaseSets        map[i2p.Hash]*peerLeaseSet
	lookups          map[i2p.Hash]*lookup
	failedLookups    map[i2p.Hash]int       // the client's failed lookups, under I2CPRules.FailedLookups
	sessions         map[staticKey]*ratchet // for sending
	tags             map[uint64]*ratchet    // for receiving, by tag
	lastUsed         map[i2p.Hash]*ratchet  // last used, by Destination
	pinnedSessions   map[i2p.Hash]*ratchet  // nil unless RemoteConfig.KeepsSession
	streams          map[uint32]*streamPath // paths of the client's streams, by the client's stream ID
	lastNewSessionAt time.Time              // time of the last incoming new session
}

// newDestinationLocked opens a Destination on r. The caller must then call startLocked.
func (r *Router) newDestinationLocked(c client, dest i2p.Destination, quantity int, public bool) *destination {
	r.destinationsCreated++
	d := &destination{
		net:       r.net,
		router:    r,
		client:    c,
		dest:      dest,
		hash:      dest.Hash(),
		number:    r.destinationsCreated,
		rng:       newRand(r.net.cfg.Seed, fmt.Sprintf("%s/%d", r.cfg.Name, r.destinationsCreated)),
		public:    public,
		quantity:  quantity,
		leaseSets: r.storeLocked(),
		lookups:   map[i2p.Hash]*lookup{},
		sessions:  map[staticKey]*ratchet{},
		tags:      map[uint64]*ratchet{},
		lastUsed:  map[i2p.Hash]*ratchet{},
		streams:   map[uint32]*streamPath{},
	}
	r.dests[d.hash] = d
	return d
}

// storeLocked returns the store of LeaseSets for a new client.
func (r *Router) storeLocked() map[i2p.Hash]*peerLeaseSet {
	if !r.cfg.Profile.I2CP.SharedStore {
		return map[i2p.Hash]*peerLeaseSet{}
	}
	if r.store == nil {
		r.store = map[i2p.Hash]*peerLeaseSet{}
	}
	return r.store
}

// shareLocked lets the router's other clients find d's own LeaseSet.
func (d *destination) shareLocked() {
	if ls, _, err := i2p.ParseLeaseSet2(d.leaseSet); err == nil && d.profile().I2CP.SharedStore {
		known := &peerLeaseSet{hash: d.hash}
		known.update(d.leaseSet, ls, d.static, d.profile().Leases.Grace)
		d.leaseSets[d.hash] = known
	}
}

// startLocked starts d's tunnels.
func (d *destination) startLocked() {
	d.openPoolLocked()
	d.cleanUpLaterLocked()
}

// closeLocked removes d from its router. Its timers then do nothing.
func (d *destination) closeLocked() {
	if d.closed {
		return
	}
	d.closed = true
	d.net.cancelLocked(d.leaseRequest)
	for _, t := range d.tunnels {
		delete(d.net.tunnels, t.key)
	}
	d.tunnels = nil
	delete(d.router.dests, d.hash)
	delete(d.leaseSets, d.hash)
}

// afterLocked runs f after delay unless d is closed by then.
func (d *destination) afterLocked(delay time.Duration, f func()) *event {
	return d.net.afterLocked(d.router, delay, func() {
		if !d.closed {
			f()
		}
	})
}

func (d *destination) profile() *Profile { return &d.router.cfg.Profile }

func (d *destination) observeLocked(kind EventKind, leaseSet []byte, detail string) {
	d.net.observeLocked(Event{
		Kind:        kind,
		Router:      d.router.cfg.Name,
		Destination: d.hash,
		LeaseSet:    leaseSet,
		Detail:      detail,
	})
}

// requestLeasesLocked asks the client for a LeaseSet of the present tunnels. While a request is
// unanswered, later ones are dropped (i2pd I2CP.cpp, PostCreateNewLeaseSet).
func (d *destination) requestLeasesLocked() {
	leases := d.leasesLocked()
	if d.leaseRequest != nil || len(leases) == 0 {
		return
	}
	d.leaseRequest = d.afterLocked(d.profile().I2CP.AnswerWithin, d.requestTimedOutLocked)
	d.client.requestLeases(leases)
}

func (d *destination) requestTimedOutLocked() {
	d.leaseRequest = nil
	d.timedOutRequests++
	if d.timedOutRequests > d.profile().I2CP.Unanswered {
		d.client.disconnect("no LeaseSet received in time")
		return
	}
	d.requestLeasesLocked()
}

// installLocked accepts a LeaseSet from the client, requested or not, and completes any pending
// request. It returns an error if the LeaseSet is invalid.
func (d *destination) installLocked(raw []byte, keys []i2cp.PrivateKey) error {
	static, err := d.checkInstall(raw, keys)
	if err != nil {
		d.net.countLocked(d.router, func(s *Stats) { s.Invalid++ })
		return err
	}
	d.net.cancelLocked(d.leaseRequest)
	d.leaseRequest = nil
	d.timedOutRequests = 0
	d.leaseSet = raw
	d.static = static
	if ls, _, err := i2p.ParseLeaseSet2(raw); err == nil {
		d.hybrid = listsHybrid(ls) && d.profile().Ratchet.Hybrid
	}
	d.shareLocked()
	for _, s := range d.sessions {
		s.leaseSetState = leaseSetUpdated
	}
	d.observeLocked(EventInstalled, raw, "")
	d.publishLocked()
	return nil
}

// checkInstall checks a LeaseSet of the client and returns its static key.
func (d *destination) checkInstall(raw []byte, keys []i2cp.PrivateKey) (staticKey, error) {
	ls, err := checkLeaseSet(raw)
	if err != nil {
		return staticKey{}, err
	}
	if ls.Destination != d.dest {
		return staticKey{}, fmt.Errorf("LeaseSet belongs to another Destination")
	}
	static, ok := staticKeyOf(ls, true)
	if !ok {
		return staticKey{}, fmt.Errorf("LeaseSet has no X25519 key")
	}
	for i, key := range ls.Keys {
		if isHybrid(key.Type) && !d.profile().Ratchet.Hybrid && d.profile().I2CP.InvalidEnds {
			return staticKey{}, fmt.Errorf("LeaseSet has a key of type %d", key.Type)
		}
		if i >= len(keys) || keys[i].Type != key.Type {
			return staticKey{}, fmt.Errorf("LeaseSet lacks the private key of key %d", i)
		}
		private, err := ecdh.X25519().NewPrivateKey(keys[i].Key)
		if err != nil || staticKey(private.PublicKey().Bytes()) != static {
			return staticKey{}, fmt.Errorf("private key does not match LeaseSet key %d", i)
		}
	}
	return static, nil
}

// staticKeyOf returns the first X25519 key of ls. If hybrid is set, keys for a post-quantum key
// exchange also qualify.
func staticKeyOf(ls *i2p.LeaseSet2, hybrid bool) (staticKey, bool) {
	for _, key := range ls.Keys {
		if (key.Type == i2p.CryptoX25519 || (hybrid && isHybrid(key.Type))) && len(key.Key) == len(staticKey{}) {
			return staticKey(key.Key), true
		}
	}
	return staticKey{}, false
}

func isHybrid(t i2p.CryptoType) bool { return t >= i2p.CryptoMLKEM512 && t <= i2p.CryptoMLKEM1024 }

// listsHybrid reports whether ls has a key for a post-quantum key exchange.
func listsHybrid(ls *i2p.LeaseSet2) bool {
	return slices.ContainsFunc(ls.Keys, func(k i2p.EncryptionKey) bool { return isHybrid(k.Type) })
}

// TunnelTimes are the times for building inbound tunnels. Zero fields mean i2pd's values.
type TunnelTimes struct {
	// First is the time to a pool's first tunnel; 2 s if 0.
	First time.Duration
	// Rest is the time by which the pool is full; 15 s if 0 (observed with i2pd).
	Rest time.Duration
	// Opening, if not 0, replaces First and Rest for the first pool of a Destination on a
	// router, which is then full by that time, so that a demo or test starts sooner. Later
	// tunnels take their usual time: successors, and pools after the loss of a router or
	// session.
	Opening time.Duration
	// Life is a tunnel's lifetime; 660 s if 0 (i2pd Tunnel.h, TUNNEL_EXPIRATION_TIMEOUT).
	Life time.Duration
	// Margin is how much earlier than the tunnel its lease expires; 60 s if 0 (i2pd Tunnel.h,
	// TUNNEL_EXPIRATION_THRESHOLD).
	Margin time.Duration
	// Rebuild is the age at which a successor is built; 510 s if 0 (observed with
	// i2pd: a request about every 8.5 minutes for each tunnel).
	Rebuild time.Duration
	// Replace is the time to replace a failed tunnel, and to build additional tunnels after a
	// Reconfigure; 10 s if 0 (i2pd TunnelPool.h, TUNNEL_POOL_MANAGE_INTERVAL).
	Replace time.Duration
}

// withDefaults sets the zero fields.
func (t TunnelTimes) withDefaults() TunnelTimes {
	t.First = cmp.Or(t.First, 2*second)
	t.Rest = cmp.Or(t.Rest, 15*second)
	t.Life = cmp.Or(t.Life, 660*second)
	t.Margin = cmp.Or(t.Margin, 60*second)
	t.Rebuild = cmp.Or(t.Rebuild, 510*second)
	t.Replace = cmp.Or(t.Replace, 10*second)
	return t
}

// backupTunnels are listed in the LeaseSet in addition to the pool's quantity (i2pd
// Destination.cpp, UpdateLeaseSet).
const backupTunnels = 2

// A tunnelKey is a lease without its expiry.
type tunnelKey struct {
	gateway i2p.Hash
	id      uint32
}

// A tunnel leads from its gateway to its owner until it expires or fails.
type tunnel struct {
	key      tunnelKey
	gateway  *peer
	owner    *destination
	end      time.Time // expiry of the lease
	replaced bool      // its successor is built or being built
}

// openPoolLocked builds the whole pool of a Destination that is new on its router.
func (d *destination) openPoolLocked() {
	first, rest := d.net.cfg.Tunnels.First, d.net.cfg.Tunnels.Rest
	if opening := d.net.cfg.Tunnels.Opening; opening > 0 && !d.router.seenDestinations[d.hash] {
		first, rest = opening/2, opening
	}
	d.router.seenDestinations[d.hash] = true
	d.fillPoolLocked(first, rest)
}

// fillPoolLocked builds the pool's missing tunnels. The first is ready after about the delay first,
// and the others by the delay within.
func (d *destination) fillPoolLocked(first, within time.Duration) {
	missing := d.quantity - d.pendingBuilds
	for _, t := range d.tunnels {
		if !t.replaced {
			missing--
		}
	}
	for i := range max(0, missing) {
		delay := first + between(d.rng, first/4)
		if i > 0 {
			step := (within - first) / time.Duration(missing)
			delay = first + time.Duration(i)*step + between(d.rng, step)
		}
		d.buildLocked(delay)
	}
}

func (d *destination) buildLocked(delay time.Duration) {
	d.pendingBuilds++
	d.afterLocked(delay, func() {
		d.pendingBuilds--
		d.tunnelBuiltLocked()
	})
}

func (d *destination) tunnelBuiltLocked() {
	times := d.net.cfg.Tunnels
	gateway := d.chooseGatewayLocked()
	now := time.Now()
	t := &tunnel{
		key:     tunnelKey{gateway.hash, d.rng.Uint32() | 1},
		gateway: gateway,
		owner:   d,
		end:     now.Add(times.Life - times.Margin),
	}
	d.tunnels = append(d.tunnels, t)
	d.net.tunnels[t.key] = t
	d.net.countLocked(d.router, func(s *Stats) { s.TunnelsBuilt++ })
	d.observeLocked(EventTunnelBuilt, nil, "")
	d.afterLocked(times.Rebuild, func() { d.replaceLocked(t) })
	d.afterLocked(times.Life, func() { d.dropTunnelLocked(t) })
	d.requestLeasesLocked()
}

// chooseGatewayLocked returns a random peer of the fast tier. It prefers a peer that is not yet the
// gateway of one of the pool's tunnels.
func (d *destination) chooseGatewayLocked() *peer {
	tier := d.explicitPeers
	if tier == nil {
		tier = d.router.fastTierLocked()
	}
	free := slices.DeleteFunc(slices.Clone(tier), func(p *peer) bool {
		return slices.ContainsFunc(d.tunnels, func(t *tunnel) bool { return t.gateway == p })
	})
	if len(free) == 0 {
		free = tier
	}
	return free[d.rng.IntN(len(free))]
}

// replaceLocked builds a successor before t expires.
func (d *destination) replaceLocked(t *tunnel) {
	if t.replaced || !slices.Contains(d.tunnels, t) {
		return
	}
	t.replaced = true
	d.fillPoolLocked(d.net.cfg.Tunnels.First, d.net.cfg.Tunnels.Rest)
}

func (d *destination) dropTunnelLocked(t *tunnel) {
	d.tunnels = slices.DeleteFunc(d.tunnels, func(o *tunnel) bool { return o == t })
	delete(d.net.tunnels, t.key)
}

// tunnelFailedLocked runs when the owner notices that t has failed.
func (d *destination) tunnelFailedLocked(t *tunnel) {
	d.dropTunnelLocked(t)
	d.net.countLocked(d.router, func(s *Stats) { s.TunnelsLost++ })
	d.observeLocked(EventTunnelFailed, nil, "")
	if d.router.state == routerUp {
		d.requestLeasesLocked()
	}
	d.fillPoolLocked(d.net.cfg.Tunnels.Replace, 2*d.net.cfg.Tunnels.Replace)
}

// leasesLocked lists the pool's tunnels, the newest first.
func (d *destination) leasesLocked() []i2p.Lease {
	var leases []i2p.Lease
	now := time.Now()
	for _, t := range slices.Backward(d.tunnels) {
		if now.Before(t.end) && len(leases) < min(d.quantity+backupTunnels, i2p.MaxLeases) {
			leases = append(leases, i2p.Lease{Gateway: t.key.gateway, Tunnel: t.key.id, End: t.end})
		}
	}
	return leases
}
