// Package endpoint is one end of I2P's end-to-end encryption: a Destination above any
// number of routers. It seals what the Destination sends, opens what comes, chooses the
// router and the remote's tunnel for each message, and tells remotes at once when a
// router is lost. Routers see neither keys nor contents, and any of them will do for any
// remote.
//
//	e := endpoint.New(endpoint.Config{Sessions: sessions})
//	e.Attach(user)                  // takes what remotes send
//	link := e.Connect(router)       // again for each router
//	err = e.SetLeaseSet(signed)     // whenever it has changed
//	link.Receive(garlic)            // what comes out of the router's inbound tunnels
//	err = e.Find(ctx, remote)
//	err = e.Send(remote, payload.Payload{Protocol: 6, Data: packet})
//	link.Close()                    // the router is lost
//
// It does not sign: a Publisher or a balancer does. Streams and datagrams are above it.
package endpoint

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/capacity"
)

var (
	// ErrNoRouter says that no router is connected. It passes.
	ErrNoRouter = errors.New("no router is connected")
	// ErrUnknown says that the remote's LeaseSet is not known: Find it.
	ErrUnknown = errors.New("the remote's LeaseSet is not known")
	// ErrBusy means that messages are sent faster than the routers' bandwidth allows. It is temporary.
	ErrBusy = errors.New("the routers' bandwidth is used up")
)

// KeyEpoch is the epoch of the sessions' key: see i2p.Keys.EpochKey. Those of stock routers count
// from 0. It is another key, since nobody may take LeaseSets of the one kind for the other.
const KeyEpoch = 1 << 63

// A Router takes sealed messages to remotes. Its methods are called by many goroutines;
// Send must not block, nor keep the garlic.
type Router interface {
	// Send takes a garlic message to a remote's inbound tunnel, by the same outbound
	// tunnel for the same key while that lives, so that messages keep their order. An
	// error says that it has none: another router is tried.
	Send(to i2p.Lease, key uint64, garlic []byte) error
	// FindLeaseSet asks the netDB; i2p.ErrNotFound if there is none.
	FindLeaseSet(ctx context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error)
}

// A User is the one that an Endpoint works for: the streams and datagrams above it. Its
// methods are called by many goroutines, and must not block.
type User interface {
	// Receive takes what a remote sent. It must not keep the packet's data.
	Receive(Packet)
	// Active reports whether something is going on with a remote, such as a stream. These
	// hear first, and more often, of a lost router.
	Active(remote i2p.Hash) bool
	// Moved reports that the path to a remote failed at lost, or is about to expire. Streams
	// that have received nothing since should send a packet that the remote answers.
	Moved(remote i2p.Hash, lost time.Time)
}

// Config is what an Endpoint is made of.
type Config struct {
	// Sessions are the encrypted ones. Without them nothing is sent or received until Take.
	Sessions *ratchet.Sessions
	// Log names remotes at debug level only; nil is slog.Default().
	Log *slog.Logger
	// NoPathSelection keeps a transfer on its path for as long as that works. By default slow ones try
	// other tunnels, which favours fast hops, hostile or not: see docs/security.md.
	NoPathSelection bool
}

// A Packet is what a remote sent.
type Packet struct {
	payload.Payload
	// From is zero if the remote did not say who it is. Otherwise it has the private
	// key of that Destination's LeaseSet.
	From i2p.Hash
	// Peer is for Endpoint.Identify.
	Peer *Peer
}

// An Endpoint is safe for concurrent use.
type Endpoint struct {
	user     atomic.Pointer[User]
	sessions atomic.Pointer[ratchet.Sessions] // nil while others have them
	log      *slog.Logger

	ready     chan struct{} // closed with the first LeaseSet
	readyOnce sync.Once
	listed    atomic.Pointer[[]i2p.Lease] // in our LeaseSet
	untold    atomic.Bool                 // remotes hear of the next LeaseSet at once

	// links are the routers. The slice is replaced, never changed.
	links atomic.Pointer[[]*Link]

	expires    atomic.Int64 // of our LeaseSet, in Unix seconds
	lookups    lookups
	notices    noticeQueue
	noticeCost atomic.Int64 // bytes of a router's bandwidth
	drops      drops

	selectPaths       bool
	trials, trialsWon atomic.Uint64
	handshakes        atomic.Int32 // goroutines of Dispatch
	refusedAt         atomic.Int64 // Unix seconds

	mu    sync.RWMutex // taken before that of a Peer
	peers map[i2p.Hash]*Peer
	// bySession are the same peers and those that did not say who they are.
	bySession  map[*ratchet.Session]*Peer
	maintained bool // upkeep has a timer
}

// New makes an Endpoint without routers.
func New(config Config) *Endpoint {
	if config.Log == nil {
		config.Log = slog.Default()
	}
	e := &Endpoint{log: config.Log, selectPaths: !config.NoPathSelection, ready: make(chan struct{})}
	e.links.Store(&[]*Link{})
	e.lookups.byRemote = map[i2p.Hash]*lookup{}
	e.Attach(nobody{})
	e.Take(config.Sessions)
	return e
}

// Take replaces the sessions: by those of an earlier process, or by nil when another one takes
// them over. Before, all Links must be closed.
func (e *Endpoint) Take(sessions *ratchet.Sessions) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.peers, e.bySession = map[i2p.Hash]*Peer{}, map[*ratchet.Session]*Peer{}
	e.sessions.Store(sessions)
	e.untold.Store(true)
	if sessions == nil {
		return
	}
	for _, session := range sessions.All() { // those that an earlier process had
		if ls := session.LeaseSet(); ls != nil {
			p := &Peer{endpoint: e, session: session, remote: ls.Destination.Hash(), verified: true, heardAt: time.Now()}
			e.addLocked(p)
			if other := e.peers[p.remote]; other == nil || other.session.Used().Before(session.Used()) {
				e.peers[p.remote] = p
			}
		}
	}
}

// SaveStream keeps a record of an open stream beside the sessions, nil deletes it: see
// streaming.Config.
func (e *Endpoint) SaveStream(id uint32, record []byte) {
	if sessions := e.sessions.Load(); sessions != nil {
		if err := sessions.Save(id, record); err != nil {
			e.log.Debug("an open stream is not saved", "error", err)
		}
	}
}

// SavedStreams returns the records of an earlier process, once.
func (e *Endpoint) SavedStreams() map[uint32][]byte {
	if sessions := e.sessions.Load(); sessions != nil {
		return sessions.Saved()
	}
	return nil
}

// Keys are the encryption keys that LeaseSets must have.
func (e *Endpoint) Keys() []i2p.EncryptionKey {
	if sessions := e.sessions.Load(); sessions != nil {
		return sessions.Keys()
	}
	return nil
}

// Attach sets the user. Earlier packets are lost.
func (e *Endpoint) Attach(u User) { e.user.Store(&u) }

// nobody is the user before there is one.
type nobody struct{}

func (nobody) Receive(Packet)            {}
func (nobody) Active(i2p.Hash) bool      { return false }
func (nobody) Moved(i2p.Hash, time.Time) {}

// SetLeaseSet gives the Destination's newest LeaseSet, as LeaseSet2.Sign returned it.
// Remotes get it with the next message to them.
func (e *Endpoint) SetLeaseSet(signed []byte) error {
	sessions := e.sessions.Load()
	if sessions == nil {
		return ErrNoRouter
	}
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return err
	}
	if err := sessions.SetLeaseSet(signed); err != nil {
		return err
	}
	e.expires.Store(ls.Expires.Unix())
	e.listed.Store(&ls.Leases)
	const noticeOverhead = 100
	e.noticeCost.Store(int64(capacity.Cost(len(signed) + noticeOverhead)))
	e.readyOnce.Do(func() { close(e.ready) })
	if e.untold.Swap(false) {
		e.notifyAll(func(r route) bool { return r.link.closed.Load() || r.link.leaving.Load() }, true) // they know tunnels of an earlier process, or of a lost router
	}
	return nil
}

// ReplaceLeaseSet is SetLeaseSet, and also notifies the remotes of tunnels that were withdrawn early.
func (e *Endpoint) ReplaceLeaseSet(signed []byte) error {
	before, announced := e.listed.Load(), e.untold.Load()
	err := e.SetLeaseSet(signed)
	if err == nil && before != nil && !announced {
		e.leasesChanged(*before, *e.listed.Load())
	}
	return err
}

// AnnounceNext has the next LeaseSet sent to all remotes immediately. It is for a router's loss that
// the current LeaseSet does not reflect yet.
func (e *Endpoint) AnnounceNext() { e.untold.Store(true) }

// CheckStore returns an error while the session store cannot be written, which stops all traffic.
func (e *Endpoint) CheckStore() error {
	if sessions := e.sessions.Load(); sessions != nil {
		if err := sessions.CheckStore(); err != nil {
			return fmt.Errorf("cannot write the session store: %w", err)
		}
	}
	return nil
}

func (e *Endpoint) leaseSetExpires() time.Time { return time.Unix(e.expires.Load(), 0) }

// A Link is a connected router.
type Link struct {
	name     string
	since    time.Time
	endpoint *Endpoint
	router   Router
	source   ratchet.Source
	load     load

	closed  atomic.Bool
	leaving atomic.Bool
	doubted atomic.Bool // see Suspect
	traffic traffic
}

// Leave has remotes answered by other routers from now on, before this one is stopped on
// purpose, or with on false by this one again too. Its messages are still taken. Before,
// SetLeaseSet should have got a LeaseSet without its tunnels.
func (l *Link) Leave(on bool) {
	if l.leaving.Swap(on) != on && on {
		l.endpoint.notifyAll(l.carries, true)
	}
}

// Connect adds a router, with a name for Stats.
func (e *Endpoint) Connect(name string, r Router) *Link {
	l := &Link{name: name, since: time.Now(), endpoint: e, router: r}
	l.load.router, _ = r.(LimitedRouter)
	l.load.transfers = map[*Peer]time.Time{}
	e.mu.Lock()
	defer e.mu.Unlock()
	links := append(slices.Clone(*e.links.Load()), l)
	e.links.Store(&links)
	return l
}

// Ready returns once there is a LeaseSet, which needs a router with tunnels.
func (e *Endpoint) Ready(ctx context.Context) error {
	select {
	case <-e.ready:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for tunnels: %w", context.Cause(ctx))
	}
}

// register returns the peer of a session, under the name in its LeaseSet. It returns nil if the
// sessions have been replaced meanwhile.
func (e *Endpoint) register(sessions *ratchet.Sessions, session *ratchet.Session) *Peer {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.sessions.Load() != sessions {
		return nil
	}
	p := e.bySession[session]
	if p == nil {
		p = &Peer{endpoint: e, session: session}
		e.addLocked(p)
	}
	if ls := session.LeaseSet(); ls != nil {
		e.nameLocked(p, ls.Destination.Hash(), true)
	}
	return p
}

// nameLocked notes whose peer p is. A remote that begins anew with another key has a new
// session; the newest counts.
func (e *Endpoint) nameLocked(p *Peer, remote i2p.Hash, verified bool) {
	p.mu.Lock()
	before := p.remote
	p.remote, p.verified = remote, verified
	p.mu.Unlock()
	if before != remote && e.peers[before] == p { // somebody else had published its key
		delete(e.peers, before)
	}
	if old := e.peers[remote]; old != nil && old != p {
		delete(e.bySession, old.session)
		p.inherit(old)
	}
	e.peers[remote] = p
}

// Identify notes that a peer proved by a signature to be a Destination, though its
// messages did not say so. An answer then takes the Destination's LeaseSet from the netDB.
func (e *Endpoint) Identify(p *Peer, remote i2p.Hash) {
	if p == nil || p.name() != (i2p.Hash{}) {
		return // already known, by a LeaseSet's key
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.peers[remote] == nil {
		e.nameLocked(p, remote, false)
	}
}

// LeaseSet returns the LeaseSet of a remote that is known, or nil.
func (e *Endpoint) LeaseSet(remote i2p.Hash) *i2p.LeaseSet2 {
	if p := e.peer(remote); p != nil {
		return p.session.LeaseSet()
	}
	return nil
}

func (e *Endpoint) peer(remote i2p.Hash) *Peer {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return e.peers[remote]
}

// Send seals a message and gives it to a router. It does not block. Whether the message
// arrives is not known.
func (e *Endpoint) Send(remote i2p.Hash, payload payload.Payload) error {
	framed := frame(&payload)
	defer buffers.Put(framed)
	return e.drops.count(e.send(remote, *framed))
}

func (e *Endpoint) send(remote i2p.Hash, framed []byte) error {
	p := e.peer(remote)
	if p == nil {
		return ErrUnknown
	}
	return p.send(framed)
}

// others are the routers but for one, in random order, those that leave or are doubted last.
func (e *Endpoint) others(except *Link) []*Link {
	links := slices.DeleteFunc(slices.Clone(*e.links.Load()), func(l *Link) bool { return l == except })
	rand.Shuffle(len(links), func(i, j int) { links[i], links[j] = links[j], links[i] })
	slices.SortStableFunc(links, func(a, b *Link) int { return rank(a) - rank(b) })
	return links
}

// rank is 0 for a router that is as good as any, and more for one that others are better than.
func rank(l *Link) int {
	switch {
	case l.doubted.Load():
		return 2
	case l.leaving.Load():
		return 1
	}
	return 0
}
