// Package ownership has a backend above routers of Onelease own its Destination, or stand by: one
// of a cluster's backends owns it at a time, as the balancers' leader says.
//
//	client, err := ownership.New(ownership.Config{Name: name, Balancers: addrs, TLS: tls, Begin: begin, End: end})
//	err = client.Run(ctx)
//
// The owner shows Ownership.Fence to frontends and routers, which locks its predecessor out. It lets the
// leader plan the LeaseSets (Client.Attach), or plans them itself and has them signed (Client.Sign).
package ownership

import (
	"cmp"
	"context"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/dialer"
	"github.com/onelease/onelease/internal/fleet"
	"github.com/onelease/onelease/internal/longlock"
	"github.com/onelease/onelease/internal/rtt"
)

var (
	// ErrNoLeader says that no leader of the balancers can be reached now.
	ErrNoLeader = errors.New("no leading balancer can be reached")
	// ErrRefused says that the leader did not sign; the message has its reason.
	ErrRefused = errors.New("the leading balancer refuses")
)

// Config is what a Client is made of. Only Dial, Standby, Health, Revoked and Logger may be left out.
type Config struct {
	// Name is the backend's, as in its certificate.
	Name string
	// Balancers are the addresses of balancers, in any order.
	Balancers []string
	// Dial connects to them in place of TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS secures the connection, with the backend's certificate.
	TLS *tls.Config
	// Standby says that the backend is to own the Destination only while no other can.
	Standby bool
	// Begin is called when the backend owns the Destination from now on, and End when it does no
	// longer, or Run ends; never both at once.
	Begin func(Ownership)
	End   func()
	// Health is called twice a second, for the choice of the owner. A backend that sets it must use Attach.
	Health func() *controlpb.Health
	// Revoked receives the nodes that were removed from the cluster, twice a second. It must not block.
	Revoked func(*controlpb.Revocations)
	// Logger is slog.Default() if nil.
	Logger *slog.Logger
}

// An Ownership is what the owner of a Destination gets.
type Ownership struct {
	// Generation and Number count the owners: see Fence.
	Generation, Number uint64
	// Key is that of the sessions with visitors, the same for all owners.
	Key *ecdh.PrivateKey
	// Sessions are those of the owner before, as far as they were copied: see Client.Copy.
	Sessions map[uint64][]byte

	secret []byte
}

// Fence is the token by which the owner locks all earlier ones out: the later one has the greater
// token by bytes.Compare.
func (o Ownership) Fence() []byte {
	return fleet.Fence(o.Generation, o.Number)
}

// Secret is what all owners have in common for one purpose.
func (o Ownership) Secret(purpose string) ([32]byte, error) {
	b, err := hkdf.Expand(sha256.New, o.secret, purpose, 32)
	if err != nil {
		return [32]byte{}, err
	}
	return [32]byte(b), nil
}

// Status is how a Client is.
type Status struct {
	// Owner is the backend that owns the Destination, as far as is known; Owns says that it is this one.
	Owner string
	Owns  bool
	// Leader is the address of the leading balancer; empty while it is away. Err says why then.
	Leader string
	Err    error
	// Copies is how many of the owner's sessions this backend has while it stands by.
	Copies int
	// Site is the last status that a leader has sent, or nil. It must not be modified.
	Site *controlpb.Status
}

const (
	version = 1
	// aliveEvery is how often each side says something at least, and silentTime how long it may
	// say nothing until the other takes it for lost, before rtt.Silence extends it.
	aliveEvery = 500 * time.Millisecond
	silentTime = 2 * time.Second
	// signTime bounds the wait for a leader, and then for its signature.
	signTime = 2 * time.Second
	// minRetry and maxRetry bound the pause before the next balancer is tried.
	minRetry = 20 * time.Millisecond
	maxRetry = time.Second
)

// A Client is a backend's line to the leader.
type Client struct {
	config Config
	log    *slog.Logger

	mu      sync.Mutex
	status  Status
	owned   Ownership // its Number is 0 while another backend owns the Destination
	line    *line     // nil while there is none
	copies  copies    // while it stands by
	changed chan struct{}
}

// A line is a stream to the leader.
type line struct {
	stream    clusterpb.Cluster_ServeClient
	done      <-chan struct{}
	roundTrip time.Duration // measured while connecting

	plans  bool // the leader plans LeaseSets; set before the Client has the line
	orders atomic.Pointer[func(*controlpb.ToOwner)]

	copies  bool          // others stand by; the Client's mu guards it
	copied  uint64        // the ownership whose sessions go by the line; Copy alone has it
	copyAll chan struct{} // another backend stands by
	passed  chan struct{} // the last sessions have arrived

	sending longlock.Mutex
	mu      sync.Mutex
	last    uint64
	waiting map[uint64]chan *clusterpb.SignedLeaseSet
}

// New makes a Client that does nothing before Run.
func New(config Config) *Client {
	config.Logger = cmp.Or(config.Logger, slog.Default())
	if config.Health == nil {
		config.Health = func() *controlpb.Health { return nil }
	}
	return &Client{config: config, log: config.Logger.With("part", "ownership"), changed: make(chan struct{})}
}

// Status returns how it is now.
func (c *Client) Status() Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.status
	s.Copies = c.copies.sessions
	return s
}

// update changes the fields that mu guards, and wakes all that wait for a change.
func (c *Client) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.changed)
	c.changed = make(chan struct{})
}

// await waits until ok, which is called with mu held.
func (c *Client) await(ctx context.Context, ok func() bool) bool {
	for {
		c.mu.Lock()
		done, changed := ok(), c.changed
		c.mu.Unlock()
		if done {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// Run keeps a line to the leader until ctx ends. The ownership outlives the line: the routers end it
// for an owner that nobody can tell.
func (c *Client) Run(ctx context.Context) {
	var following sync.WaitGroup
	following.Go(func() { c.follow(ctx) })
	defer following.Wait()
	search := dialer.NewLeaderSearch(c.dialer(), c.config.Balancers, minRetry)
	for ctx.Err() == nil {
		balancer, began := search.Next(), time.Now()
		leader, connected, err := c.connect(ctx, balancer)
		if connected {
			search.Lost(balancer, time.Since(began))
		}
		if leader != "" {
			if err = search.Follow(leader); err == nil {
				continue
			}
		}
		c.note(balancer, err)
		search.Pause(ctx, maxRetry)
	}
}

func (c *Client) dialer() dialer.Dialer {
	return dialer.Dialer{Dial: c.config.Dial, TLS: c.config.TLS}
}

// note keeps why there is no leader, and logs a reason that is new.
func (c *Client) note(balancer string, err error) {
	if err == nil {
		err = ErrNoLeader
	}
	c.mu.Lock()
	news := c.status.Err == nil || c.status.Err.Error() != err.Error()
	c.status.Err = err
	c.mu.Unlock()
	if news {
		c.log.Info("cannot reach the leader: trying again", "balancer", balancer, "reason", err)
	}
}

// connect talks to a balancer as long as it leads. leader is another one that it names.
func (c *Client) connect(ctx context.Context, target string) (leader string, connected bool, err error) {
	conn, err := c.dialer().Connect(target)
	if err != nil {
		return "", false, err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(silentTime, cancel)
	defer silence.Stop()
	begin := time.Now()
	stream, err := clusterpb.NewClusterClient(conn).Serve(ctx)
	if err != nil {
		return "", false, plain(err)
	}
	l := &line{
		stream: stream, done: ctx.Done(), copyAll: make(chan struct{}, 1), passed: make(chan struct{}, 1),
		waiting: map[uint64]chan *clusterpb.SignedLeaseSet{}, roundTrip: c.dialer().RoundTrip(time.Since(begin)),
	}
	timeout := rtt.Silence(silentTime, l.roundTrip)
	silence.Reset(timeout)
	health := c.config.Health()
	c.mu.Lock()
	hello := &clusterpb.BackendHello{
		Version: version, Generation: c.owned.Generation, Number: c.owned.Number, Standby: c.config.Standby, KeyPerType: true,
		RoundTripMs: uint32(l.roundTrip.Milliseconds()), Health: health,
	}
	c.mu.Unlock()
	if err := l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Hello{Hello: hello}}); err != nil {
		return "", false, plain(err)
	}
	go l.beat(c.config.Health)
	defer func() {
		if connected {
			c.update(func() { c.line, c.status.Leader = nil, "" })
		}
	}()
	for {
		m, err := stream.Recv()
		if err != nil {
			return "", connected, plain(err)
		}
		silence.Reset(timeout)
		if elsewhere := m.GetElsewhere(); elsewhere != nil {
			return elsewhere.GetLeader(), false, nil
		}
		if err := c.handle(l, m); err != nil {
			return "", connected, err
		}
		if !connected && m.GetOwner() != nil {
			connected, l.plans = true, m.GetOwner().GetPlans()
			c.update(func() {
				if c.line, c.status.Leader, c.status.Err = l, target, nil; !l.plans {
					c.status.Site = nil
				}
			})
		}
	}
}

// handle processes a message from the leader.
func (c *Client) handle(l *line, m *clusterpb.ToBackend) error {
	switch kind := m.GetKind().(type) {
	case *clusterpb.ToBackend_Owner:
		return c.hear(kind.Owner)
	case *clusterpb.ToBackend_Plan:
		if handle := l.orders.Load(); handle != nil {
			(*handle)(kind.Plan)
		}
	case *clusterpb.ToBackend_Alive:
		c.mu.Lock()
		c.status.Site = cmp.Or(kind.Alive.GetStatus(), c.status.Site)
		c.mu.Unlock()
		if revoked := kind.Alive.GetRevocations(); revoked != nil && c.config.Revoked != nil {
			c.config.Revoked(revoked)
		}
	case *clusterpb.ToBackend_Signed:
		l.answer(kind.Signed)
	case *clusterpb.ToBackend_SendAll:
		c.update(func() { l.copies = true })
		signal(l.copyAll)
	case *clusterpb.ToBackend_Passed:
		signal(l.passed)
	case *clusterpb.ToBackend_Sessions:
		c.mu.Lock()
		c.copies.take(kind.Sessions)
		c.mu.Unlock()
	}
	return nil
}

// signal has the reader of c do something, at least once from now on.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// plain removes gRPC's wrapping.
func plain(err error) error { return errors.New(status.Convert(err).Message()) }

func (l *line) send(m *clusterpb.FromBackend) error {
	l.sending.Lock()
	defer l.sending.Unlock()
	return l.stream.Send(m)
}

// beat says that the backend lives, until the line ends.
func (l *line) beat(health func() *controlpb.Health) {
	ticker := time.NewTicker(aliveEvery)
	defer ticker.Stop()
	for {
		select {
		case <-l.done:
			return
		case <-ticker.C:
			if l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Alive{Alive: &clusterpb.Alive{Health: health()}}}) != nil {
				return
			}
		}
	}
}

// hear notes who owns the Destination, as the leader says.
func (c *Client) hear(m *clusterpb.Owner) error {
	now := Ownership{Generation: m.GetGeneration(), Number: m.GetNumber(), secret: m.GetSecret()}
	owns := m.GetBackend() == c.config.Name && len(now.secret) > 0
	if owns {
		var err error
		if now.Key, err = ecdh.X25519().NewPrivateKey(m.GetKey()); err != nil {
			return fmt.Errorf("key of the sessions: %w", err)
		}
	} else {
		now = Ownership{}
	}
	c.update(func() { c.owned, c.status.Owner, c.status.Owns = now, m.GetBackend(), owns })
	return nil
}

// follow calls Begin and End until ctx ends.
func (c *Client) follow(ctx context.Context) {
	var current Ownership
	for {
		next := current
		c.await(ctx, func() bool {
			next = c.owned
			return !next.same(current)
		})
		if ctx.Err() != nil {
			next = Ownership{}
		}
		if current.Number != 0 && !next.same(current) {
			c.log.Info("this backend does not own the Destination any more")
			c.config.End()
		}
		if ctx.Err() != nil {
			return
		}
		if current = next; current.Number != 0 {
			c.mu.Lock()
			copied := c.copies
			c.copies = copies{}
			c.mu.Unlock()
			var err error
			if current.Sessions, err = copied.open(current); err != nil {
				c.log.Error("the sessions of the owner before are lost", "error", err)
			}
			c.log.Info("this backend owns the Destination", "number", current.Number, "values-copied", len(current.Sessions))
			c.config.Begin(current)
		}
	}
}

func (o Ownership) same(other Ownership) bool {
	return o.Generation == other.Generation && o.Number == other.Number
}

// Resign has another backend take over, and returns when it does, or ctx ends: before this one ends
// on purpose. It does nothing while another one owns the Destination.
func (c *Client) Resign(ctx context.Context) {
	c.mu.Lock()
	l, owns := c.line, c.status.Owns
	c.mu.Unlock()
	if !owns || l == nil || l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Resign{Resign: &clusterpb.Resign{}}}) != nil {
		return
	}
	c.await(ctx, func() bool { return !c.status.Owns })
}

// Attach waits for a leader, and connects the owner to its planner: handle gets the planner's messages,
// and send takes the owner's, until attached is canceled. Call Attach again then. send is nil if the
// leader is of the first release, which has only Sign.
func (c *Client) Attach(ctx context.Context, handle func(*controlpb.ToOwner)) (attached context.Context, send func(*controlpb.FromOwner)) {
	var l *line
	if !c.await(ctx, func() bool { l = c.line; return l != nil }) {
		return ctx, nil
	}
	attached, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		select {
		case <-l.done:
		case <-attached.Done():
		}
	}()
	if !l.plans {
		return attached, nil
	}
	receive := func(m *controlpb.ToOwner) {
		if m.GetDetached() {
			cancel()
		} else if attached.Err() == nil {
			handle(m)
		}
	}
	l.orders.Store(&receive)
	return attached, func(m *controlpb.FromOwner) {
		if attached.Err() == nil && l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Plan{Plan: m}}) != nil {
			cancel()
		}
	}
}

// Sign has the leader sign a LeaseSet, of which the leases, the types of the keys and the flags count.
// During an election it waits a moment.
func (c *Client) Sign(ls *i2p.LeaseSet2) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), signTime)
	defer cancel()
	var l *line
	if !c.await(ctx, func() bool { l = c.line; return l != nil }) {
		return nil, ErrNoLeader
	}
	request := &clusterpb.SignLeaseSet{Unpublished: ls.Flags&i2p.FlagUnpublished != 0}
	for _, lease := range ls.Leases {
		request.Leases = lease.AppendLease2(request.Leases)
	}
	for _, key := range ls.Keys {
		request.KeyTypes = append(request.KeyTypes, uint32(key.Type))
	}
	return l.sign(request)
}

func (l *line) sign(request *clusterpb.SignLeaseSet) ([]byte, error) {
	answer := make(chan *clusterpb.SignedLeaseSet, 1)
	l.mu.Lock()
	l.last++
	request.Id = l.last
	l.waiting[request.Id] = answer
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.waiting, request.Id)
	}()
	if err := l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Sign{Sign: request}}); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoLeader, plain(err))
	}
	select {
	case reply := <-answer:
		if reply.GetError() != "" {
			return nil, fmt.Errorf("%w: %s", ErrRefused, reply.GetError())
		}
		return reply.GetLeaseSet(), nil
	case <-l.done:
	case <-time.After(rtt.Silence(signTime, l.roundTrip)):
	}
	return nil, ErrNoLeader
}

func (l *line) answer(reply *clusterpb.SignedLeaseSet) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if answer := l.waiting[reply.GetId()]; answer != nil {
		answer <- reply // it has room for one
		delete(l.waiting, reply.GetId())
	}
}
