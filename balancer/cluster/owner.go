package cluster

import (
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/rtt"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Above routers of Onelease one backend owns the Destination: it has the encrypted sessions with
// visitors and the routers' tunnels, and the leader signs for it alone. The others stand by.
//
//	standing by --the owner is lost, or resigns--> owning --another one owns--> standing by
//
// The replicated state has the owner as the reason of the Destination's key epoch, whose number
// counts the owners.

const (
	// serveVersion is the version of what backends and the leader say to each other.
	serveVersion = 1
	// ownedBy begins the reason of an epoch, before the name of the backend.
	ownedBy = "owned by backend "
	// aliveEvery is how often each side says something at least, and silentTime how long it may say
	// nothing until the other takes it for lost, before rtt.Silence extends it.
	aliveEvery = 500 * time.Millisecond
	silentTime = 2 * time.Second
	// reconnectTime is how long the owner has to come back when its connection has broken, and
	// findTime how long it has to find a new leader; patienceLocked extends both.
	reconnectTime = 300 * time.Millisecond
	findTime      = time.Second
	// maxWaiting is how many messages wait for a backend.
	maxWaiting = 16
	// maxSigning is how many of a backend's requests for signatures are handled concurrently.
	maxSigning = 4
)

// An ownership is which backend owns the Destination, or did last.
type ownership struct {
	backend            string
	generation, number uint64
}

// ownership returns the last one; its backend is empty if there was none yet.
func (n *Node) ownership() ownership {
	state := n.store.State()
	d := state.Destination(n.dest.Hash())
	name, ok := strings.CutPrefix(d.EpochReason, ownedBy)
	if !ok {
		name = ""
	}
	return ownership{name, state.Generation, d.Epoch}
}

// A tunnelPolicy is the part of the policy that the owner applies.
type tunnelPolicy struct {
	tunnels uint32
	hops    int32
}

func (n *Node) tunnelPolicy() tunnelPolicy {
	set := cmp.Or(n.store.State().Destination(n.dest.Hash()).Policy, &ledger.Policy{})
	return tunnelPolicy{cmp.Or(set.Tunnels, uint32(n.cfg.Policy.Tunnels)), cmp.Or(set.Hops, int32(n.cfg.Policy.Hops))}
}

// owners has the lines of the backends while this balancer leads.
type owners struct {
	node *Node
	wake chan struct{}

	// deciding is held while an owner is chosen, and while a LeaseSet is signed for one: none is
	// signed for a backend that was replaced. It is locked before mu.
	deciding sync.Mutex

	mu    sync.Mutex
	lines map[string]*line // by the backends' names
	// leads is since when this balancer leads, lost since when the owner is away. Zero: it does
	// not, it is not.
	leads, lost time.Time
	// ownerRoundTrip is that of the owner's last connection.
	ownerRoundTrip time.Duration
}

// A line leads to a backend.
type line struct {
	name    string
	since   time.Time
	standby bool
	// keyPerType says that its sessions have a key for each encryption type.
	keyPerType bool
	roundTrip  time.Duration // as the backend measured it
	signing    chan struct{} // a semaphore

	out     chan *clusterpb.ToBackend
	copies  chan *clusterpb.ToBackend // of the owner's sessions, which may wait
	done    chan struct{}
	close   func()
	passing sync.Mutex // held while its sessions are passed on

	// The owners' mu guards these.
	holds    ownership    // as it says, or was given
	policy   tunnelPolicy // as it was last sent
	resigned bool
	heard    time.Time
}

func (l *line) silenceTimeout() time.Duration { return rtt.Silence(silentTime, l.roundTrip) }

func newOwners(n *Node) *owners {
	return &owners{node: n, wake: make(chan struct{}, 1), lines: map[string]*line{}}
}

// run looks after the ownership until the Node ends.
func (o *owners) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		changed := o.node.store.LeaderChanged()
		timer.Reset(o.step(time.Now()))
		select {
		case <-o.node.ctx.Done():
			return
		case <-changed:
		case <-o.wake:
		case <-timer.C:
		}
	}
}

func (o *owners) wakeUp() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// step replaces the owner if it is lost, and returns when to look again.
func (o *owners) step(now time.Time) time.Duration {
	last := o.node.ownership()
	if !o.node.store.Leader().Self {
		o.reset()
		return checkInterval
	}
	o.mu.Lock()
	if o.leads.IsZero() {
		o.leads, o.lost = now, time.Time{}
	}
	for _, l := range o.lines {
		if now.Sub(l.heard) > l.silenceTimeout() {
			o.node.cfg.Logger.Warn("a backend is silent", "backend", l.name)
			o.dropLocked(l)
		} else if l.holds == last && last.backend != "" && l.policy != o.node.tunnelPolicy() {
			o.tellLocked(l, last)
		}
	}
	wait := o.patienceLocked(last, now)
	next := o.successorLocked()
	o.mu.Unlock()
	switch {
	case wait > 0:
		return wait
	case next == nil:
		return aliveEvery
	case last.generation == 0: // the state has just been made
		return retryPause
	}
	if err := o.appoint(next, last); err != nil {
		o.node.cfg.Logger.Warn("no backend owns the Destination: trying again", "error", err)
		return retryPause
	}
	return aliveEvery
}

// patienceLocked is how long the owner is waited for now; aliveEvery if it is there.
func (o *owners) patienceLocked(last ownership, now time.Time) time.Duration {
	l := o.lines[last.backend]
	if l != nil && l.holds == last && !l.resigned {
		o.lost, o.ownerRoundTrip = time.Time{}, l.roundTrip
		return aliveEvery
	}
	if o.lost.IsZero() {
		o.lost = now
	}
	if l != nil { // it resigned, or is another process, without the sessions
		return 0
	}
	// A new leader has no round trip of the owner. Raft's timing indicates how distant the machines are.
	find := max(findTime, 2*o.node.cfg.Preset.Heartbeat)
	return max(o.lost.Add(rtt.Reconnect(reconnectTime, o.ownerRoundTrip)).Sub(now), o.leads.Add(find).Sub(now))
}

// successorLocked is the backend that owns the Destination if the owner is lost, nil if there is none:
// of those that are no mere standby the one that has been there for the longest time, since it has
// the most sessions.
func (o *owners) successorLocked() (best *line) {
	for _, l := range o.lines {
		switch {
		case l.resigned:
		case best == nil, best.standby && !l.standby, best.standby == l.standby && l.since.Before(best.since):
			best = l
		}
	}
	return best
}

// appoint has l own the Destination, unless another ownership than last has begun.
func (o *owners) appoint(l *line, last ownership) error {
	o.deciding.Lock()
	defer o.deciding.Unlock()
	n := o.node
	ctx, cancel := context.WithTimeout(n.ctx, requestTime)
	defer cancel()
	if err := n.catchUp(ctx); err != nil {
		return err
	}
	if _, err := n.store.Apply(ctx, ledger.SetEpoch(n.dest.Hash(), last.number+1, ownedBy+l.name)); err != nil {
		return fmt.Errorf("appoint backend %s: %w", l.name, err)
	}
	now := ownership{l.name, last.generation, last.number + 1}
	n.cfg.Logger.Info("a backend owns the Destination", "backend", l.name, "number", now.number)
	o.mu.Lock()
	defer o.mu.Unlock()
	l.holds, o.lost, o.ownerRoundTrip = now, time.Time{}, l.roundTrip
	for _, other := range o.lines {
		o.tellLocked(other, now)
	}
	return nil
}

// tellLocked tells a backend who owns the Destination, and the owner all that it needs for that.
func (o *owners) tellLocked(l *line, now ownership) {
	l.policy = o.node.tunnelPolicy()
	m := &clusterpb.Owner{Backend: now.backend, Generation: now.generation, Number: now.number, Tunnels: l.policy.tunnels, Hops: l.policy.hops}
	if l.holds == now {
		if err := o.node.addOwnerKeys(m); err != nil {
			o.node.cfg.Logger.Error("the owner can't get its keys", "error", err)
			o.dropLocked(l)
			return
		}
	}
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Owner{Owner: m}})
	if owner := o.lines[now.backend]; owner != nil && owner.holds == now && len(o.lines) > 1 {
		o.sendLocked(owner, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_SendAll{SendAll: &clusterpb.SendAll{}}})
	}
}

// sendLocked drops a backend that does not read.
func (o *owners) sendLocked(l *line, m *clusterpb.ToBackend) {
	select {
	case l.out <- m:
	default:
		o.dropLocked(l)
	}
}

var errLocked = errors.New("this balancer is locked: it has no keys")

// addOwnerKeys adds what the owner alone gets.
func (n *Node) addOwnerKeys(m *clusterpb.Owner) error {
	keys, ok := n.memory.Keys()
	if !ok {
		return errLocked
	}
	key, err := keys.EpochKey(endpoint.KeyEpoch)
	if err != nil {
		return err
	}
	hash := keys.Destination.Hash()
	m.Key = key.Bytes()
	m.Secret, err = hkdf.Key(sha256.New, keys.Signing, hash[:], "onelease: backends above the same routers, version 1", 32)
	return err
}

// reset ends all lines: the backends find the next leader.
func (o *owners) reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, l := range o.lines {
		o.dropLocked(l)
	}
	o.leads, o.lost = time.Time{}, time.Time{}
}

func (o *owners) dropLocked(l *line) {
	l.close()
	if o.lines[l.name] == l {
		delete(o.lines, l.name)
	}
}

// attach adds the line of a backend, in place of an earlier one.
func (o *owners) attach(name string, hello *clusterpb.BackendHello) (*line, error) {
	last, now := o.node.ownership(), time.Now()
	l := &line{name: name, since: now, heard: now, standby: hello.GetStandby(), keyPerType: hello.GetKeyPerType(), done: make(chan struct{}),
		out: make(chan *clusterpb.ToBackend, maxWaiting), copies: make(chan *clusterpb.ToBackend, 1),
		roundTrip: time.Duration(hello.GetRoundTripMs()) * time.Millisecond, signing: make(chan struct{}, maxSigning)}
	l.close = sync.OnceFunc(func() { close(l.done) })
	if hello.GetNumber() != 0 {
		l.holds = ownership{name, hello.GetGeneration(), hello.GetNumber()}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.node.store.Leader().Self {
		return nil, status.Error(codes.Unavailable, "this balancer does not lead any more")
	}
	if old := o.lines[name]; old != nil {
		o.dropLocked(old)
	}
	o.lines[name] = l
	o.tellLocked(l, last)
	o.wakeUp()
	return l, nil
}

func (o *owners) detach(l *line) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dropLocked(l)
	o.wakeUp()
}

// count returns how many backends are attached.
func (o *owners) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.lines)
}

// owner is the backend that owns the Destination and is attached here; empty if none is.
func (o *owners) owner() string {
	last := o.node.ownership()
	o.mu.Lock()
	defer o.mu.Unlock()
	if l := o.lines[last.backend]; l != nil && l.holds == last {
		return l.name
	}
	return ""
}

// Serve implements clusterpb.ClusterServer.
func (s service) Serve(stream clusterpb.Cluster_ServeServer) error {
	n := s.node
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	hello := first.GetHello()
	if hello.GetVersion() != serveVersion {
		return status.Errorf(codes.FailedPrecondition, "version %d of a backend's line, this balancer speaks %d", hello.GetVersion(), serveVersion)
	}
	if leader := n.awaitLeader(stream.Context()); !leader.Self {
		return stream.Send(&clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Elsewhere{Elsewhere: &clusterpb.Elsewhere{Leader: leader.Addr}}})
	}
	if err := n.needLeader(stream.Context()); err != nil {
		return err
	}
	if _, unlocked := n.memory.Keys(); !unlocked {
		return status.Error(codes.Unavailable, errLocked.Error())
	}
	if err := n.checkKind(); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	id, _, _ := caller(stream.Context())
	l, err := n.owners.attach(id.Name, hello)
	if err != nil {
		return err
	}
	defer n.owners.detach(l)
	return n.owners.serve(l, stream)
}

// awaitLeader waits a moment for a leader if there is none.
func (n *Node) awaitLeader(ctx context.Context) ledger.Leader {
	ctx, cancel := context.WithTimeout(ctx, findTime)
	defer cancel()
	for {
		changed := n.store.LeaderChanged()
		if leader := n.store.Leader(); leader.ID != "" || ctx.Err() != nil {
			return leader
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// checkKind returns an error if the Destination is on stock routers.
func (n *Node) checkKind() error {
	for name, f := range n.store.State().Frontends {
		if f.Destination == n.dest.Hash() {
			return fmt.Errorf("frontend %s of this cluster is one of a stock router, and a LeaseSet lists one kind only: end such frontends, and remove them by \"onelease cluster remove\"", name)
		}
	}
	return nil
}

// serve talks to a backend until its line ends.
func (o *owners) serve(l *line, stream clusterpb.Cluster_ServeServer) error {
	failed := make(chan error, 1)
	go func() { failed <- o.receive(l, stream) }() // ends with the stream
	ticker := time.NewTicker(aliveEvery)
	defer ticker.Stop()
	for {
		m := &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Alive{Alive: &clusterpb.Alive{}}}
		select {
		case m = <-l.copies:
		case m = <-l.out:
			select { // a new owner gets what there is first
			case last := <-l.copies:
				if err := stream.Send(last); err != nil {
					return err
				}
			default:
			}
		case <-ticker.C:
		case err := <-failed:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-l.done:
			return status.Errorf(codes.Aborted, "backend %s connected again, was silent, or this balancer does not lead any more", l.name)
		}
		if err := stream.Send(m); err != nil {
			return err
		}
	}
}

func (o *owners) receive(l *line, stream clusterpb.Cluster_ServeServer) error {
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		o.mu.Lock()
		l.heard = time.Now()
		o.mu.Unlock()
		switch kind := m.GetKind().(type) {
		case *clusterpb.FromBackend_Sign:
			o.answer(l, kind.Sign)
		case *clusterpb.FromBackend_Sessions:
			l.passing.Lock() // the owner has waited for SessionsPassed, which comes a moment before the end
			go o.pass(l, kind.Sessions)
		case *clusterpb.FromBackend_Resign:
			o.mu.Lock()
			l.resigned = true
			o.mu.Unlock()
			o.wakeUp()
		}
	}
}

// answer signs a LeaseSet for the owner, asynchronously.
func (o *owners) answer(l *line, r *clusterpb.SignLeaseSet) {
	select {
	case l.signing <- struct{}{}:
	default:
		o.reply(l, r, nil, errTooManyRequests)
		return
	}
	go func() {
		signed, err := o.sign(l, r)
		if errors.Is(err, ledger.ErrAhead) { // a date becomes free every second
			select {
			case <-time.After(time.Second):
				signed, err = o.sign(l, r)
			case <-l.done:
			}
		}
		<-l.signing
		o.reply(l, r, signed, err)
	}()
}

func (o *owners) reply(l *line, r *clusterpb.SignLeaseSet, signed []byte, err error) {
	reply := &clusterpb.SignedLeaseSet{Id: r.GetId(), LeaseSet: signed}
	if err != nil {
		reply.Error = err.Error()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Signed{Signed: reply}})
}

var (
	errNotOwner        = errors.New("another backend owns the Destination")
	errTooManyRequests = errors.New("too many LeaseSets are waiting to be signed")
)

// sign commits the number and date of a LeaseSet, and then signs exactly that.
func (o *owners) sign(l *line, r *clusterpb.SignLeaseSet) ([]byte, error) {
	o.deciding.Lock()
	defer o.deciding.Unlock()
	n := o.node
	if o.mu.Lock(); l.holds != n.ownership() {
		o.mu.Unlock()
		return nil, errNotOwner
	}
	o.mu.Unlock()
	keys, ok := n.memory.Keys()
	if !ok {
		return nil, errLocked
	}
	if err := n.checkKind(); err != nil {
		return nil, err
	}
	now := time.Now
	if n.cfg.Now != nil {
		now = n.cfg.Now
	}
	hash := n.dest.Hash()
	ctx, cancel := context.WithTimeout(n.ctx, silentTime)
	defer cancel()
	seq, published, err := ledger.NextDate(ctx, n.store, hash, now())
	if err != nil {
		return nil, err
	}
	ls, err := unsigned(keys, r, l.keyPerType, time.Unix(int64(published), 0))
	if err != nil {
		return nil, err
	}
	body, err := ls.AppendBody(nil)
	if err != nil {
		return nil, err
	}
	record := ledger.Record{Seq: seq, Published: published, Expires: uint32(ls.Expires.Unix()), Digest: sha256.Sum256(body)}
	if _, err := n.store.Apply(ctx, ledger.Issue(hash, record)); err != nil {
		return nil, fmt.Errorf("commit a LeaseSet: %w", err)
	}
	return ls.Sign(keys)
}

// unsigned makes the LeaseSet that a backend asks for.
func unsigned(keys *i2p.Keys, r *clusterpb.SignLeaseSet, keyPerType bool, published time.Time) (*i2p.LeaseSet2, error) {
	ls := &i2p.LeaseSet2{Destination: keys.Destination, Published: published}
	if r.GetUnpublished() {
		ls.Flags = i2p.FlagUnpublished
	}
	for b := range slices.Chunk(r.GetLeases(), i2p.Lease2Size) {
		lease, err := i2p.ParseLease2(b)
		if err != nil {
			return nil, err
		}
		// Routers refuse the whole LeaseSet for one lease that ends too late.
		if latest := published.Add(i2p.MaxLeaseSetLife); lease.End.After(latest) {
			lease.End = latest
		}
		if lease.End.After(published) {
			ls.Leases = append(ls.Leases, lease)
		}
	}
	if len(ls.Leases) == 0 {
		return nil, fmt.Errorf("LeaseSet without a tunnel that lives: %w", ErrInvalid)
	}
	ls.Expires = endpoint.Expiry(published, ls.Leases)
	key, err := keys.EpochKey(endpoint.KeyEpoch)
	if err != nil {
		return nil, err
	}
	var types []i2p.CryptoType
	for _, t := range r.GetKeyTypes() {
		types = append(types, i2p.CryptoType(t))
	}
	if keyPerType {
		ls.Keys, err = ratchet.EncryptionKeys(key, types)
		return ls, err
	}
	for _, t := range types {
		ls.Keys = append(ls.Keys, i2p.EncryptionKey{Type: t, Key: key.PublicKey().Bytes()})
	}
	return ls, nil
}

// pass gives the owner's sessions to all that stand by. It waits for those that are slow, so that
// the owner sends no faster than they take it.
func (o *owners) pass(l *line, m *clusterpb.Sessions) {
	defer l.passing.Unlock()
	last := o.node.ownership()
	o.mu.Lock()
	var others []*line
	for _, other := range o.lines {
		if other != l && l.holds == last && m.GetNumber() == last.number && m.GetGeneration() == last.generation {
			others = append(others, other)
		}
	}
	o.mu.Unlock()
	for _, other := range others {
		select {
		case other.copies <- &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Sessions{Sessions: m}}:
		case <-other.done:
		case <-l.done:
			return
		case <-time.After(other.silenceTimeout()):
			o.detach(other)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Passed{Passed: &clusterpb.SessionsPassed{}}})
}
