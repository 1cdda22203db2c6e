package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/internal/liveness"
	"github.com/onelease/onelease/internal/rtt"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate/ledger"
)

// On Onelease routers one backend owns the Destination: it holds the encrypted sessions with
// visitors, and frontends accept no other. The other backends are standbys.
//
//	standing by --the owner is lost, or resigns--> owning --another one owns--> standing by
//
// The replicated state records the owner in the reason field of the Destination's key epoch. The
// epoch number increases with each new owner.

const (
	// serveVersion is the version of the protocol between backends and the leader.
	serveVersion = 1
	// ownerReasonPrefix precedes the backend's name in the reason of an epoch.
	// exclusiveSuffix follows it if no other backend may serve.
	ownerReasonPrefix = "owned by backend "
	exclusiveSuffix   = ", which serves alone"
	// aliveInterval is the interval between the heartbeats of either side. silenceTimeout is
	// how long a side may be silent before it is considered lost; rtt.Silence extends it.
	aliveInterval  = 500 * time.Millisecond
	silenceTimeout = 2 * time.Second
	// maxQueued is the maximum number of messages queued for a backend.
	maxQueued = 16
)

// An ownership identifies the Destination's current or most recent owner.
type ownership struct {
	backend            string
	generation, number uint64
}

// ownership returns the latest ownership. Its backend is empty if there has been no owner.
func (d *destination) ownership() ownership {
	state := d.node.store.State()
	issued := state.Destination(d.hash)
	return ownership{ownerName(issued), state.Generation, issued.Epoch}
}

// ownerName returns the last owner that was appointed, or "".
func ownerName(issued ledger.Destination) string {
	if name, ok := strings.CutPrefix(issued.EpochReason, ownerReasonPrefix); ok {
		return strings.TrimSuffix(name, exclusiveSuffix)
	}
	return ""
}

// owners holds the backends' connections while this balancer leads.
type owners struct {
	node *Node
	dest *destination
	wake chan struct{}

	// stepMu is held while the Choice is read and replaced. It is acquired before decideMu.
	stepMu syncs.Mutex
	// decideMu is held while an owner is appointed and while a LeaseSet is signed for one, so that
	// nothing is signed for a replaced owner. It is acquired before mu.
	decideMu syncs.Mutex

	mu    sync.Mutex
	conns map[string]*backendConn // by backend name
	// leaderSince is when this balancer became the leader. lostAt is when the chosen backend, or else the
	// owner, disconnected, and absentSince when it did that or began to stop. Each is zero while its
	// condition does not hold.
	leaderSince, lostAt, absentSince time.Time
	// droppedAt is when any backend has last disconnected.
	droppedAt time.Time
	// appointedAt is when this balancer appointed the owner, which is unproven until it has shown that it
	// can serve.
	appointedAt time.Time
	unproven    bool
	// ownerRoundTrip is the round-trip time of the owner's last connection.
	ownerRoundTrip time.Duration
	// ownerSeen means that the owner has been connected since leaderSince.
	ownerSeen bool
	// lostUnseen means that the previous owner's machine was lost before it had reported to this balancer. It
	// is cleared once the planner knows that.
	lostUnseen bool
	// lostMachine means that the previous owner was a machine's, and was lost. It is cleared in the same way.
	lostMachine bool
	copied      ownership // the last one whose sessions have all been passed to the standbys
	requested   string    // the backend that Choose waits for, or ""
	move        *move     // nil unless one is in progress
	lastMove    *move     // the last one that has ended, or nil
	// unheldSince is since when the replicated data has had no holder that serves, or zero.
	unheldSince time.Time
	lastCuts    map[string]int64 // see noteCutsLocked
	permit      permit
	// allInDoubt is as in fleet.Fleet.AllInDoubt.
	allInDoubt bool
}

// A backendConn is the Serve stream of a backend.
type backendConn struct {
	name    string
	since   time.Time
	standby bool
	// wasOwner means that the backend owned the Destination when it connected, as far as it knew.
	wasOwner  bool
	keepalive *liveness.Keepalive
	roundTrip time.Duration // as measured by the backend
	granting  chan struct{} // semaphore for permit requests

	out         chan *clusterpb.ToBackend
	returnedOut chan *clusterpb.ToBackend // earlier owners' sessions; senders may block
	copiesDue   chan struct{}             // the backlog must be sent
	planOut     chan *clusterpb.ToBackend // the planner's messages; senders may block
	sendAll     chan struct{}             // a request for all sessions is pending
	done        chan struct{}
	close       func()

	// Guarded by owners.mu.
	heldOwnership  ownership // as claimed by the backend, or as appointed
	health         *controlpb.Health
	plan           *fleet.Owner // nil unless it is attached to the planner
	probationUntil time.Time
	betterSince    time.Time     // see election.Candidate
	clockError     time.Duration // how far its machine's clock is ahead; zero unless that is wrong
	recovering     bool
	blank          bool      // as in clusterpb.BackendHello, until there is an owner
	resignedAt     time.Time // zero unless a resignation is pending
	// spared means that it gets no copies of the sessions, and discarded that it was told to delete those it had.
	spared, discarded bool
	// lazy means that it gets them only now and then. lacksSessions and lags describe those that it has.
	lazy, lacksSessions, lags bool
	backlog                   backlog
}

func (l *backendConn) silenceTimeout() time.Duration { return rtt.Silence(silenceTimeout, l.roundTrip) }

func newOwners(d *destination) *owners {
	return &owners{node: d.node, dest: d, wake: make(chan struct{}, 1), conns: map[string]*backendConn{}}
}

// run maintains the ownership until the Destination stops.
func (o *owners) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		changed := o.node.store.LeaderChanged()
		timer.Reset(o.step(time.Now()))
		select {
		case <-o.dest.ctx.Done():
			o.reset()
			return
		case <-changed:
		case <-o.wake:
		case <-timer.C:
		}
	}
}

func (o *owners) wakeUp() { syncs.Signal(o.wake) }

// step holds an election and acts on it. It returns the delay until the next one.
func (o *owners) step(now time.Time) time.Duration {
	o.stepMu.Lock()
	defer o.stepMu.Unlock()
	if !o.node.store.Leader().Self || o.onStockRouters(o.dest.ownership()) {
		o.reset()
		return checkInterval
	}

	o.readRouters()
	o.mu.Lock()
	o.leaderSince = cmp.Or(o.leaderSince, now)
	o.dropSilentLocked()
	last := o.dest.ownership()
	e := o.factsLocked(last, now)
	o.noteCutsLocked()
	o.followMoveLocked(e)
	o.unheldSince = trueSince(e.Choice.Group.IsActive() && !hasServingHolder(e), o.unheldSince, now)
	inForce := e.Choice
	e.Choice = e.Replicated()
	e.Choice = e.Placed()
	e.Choice = e.Configured()
	result, wait := o.electLocked(e)
	if result.Next == "" {
		o.assignCopiesLocked(e, last)
	}
	if left := o.recallLocked(last, o.conns[result.Next]); left > 0 {
		result.Next = ""
		wait = min(left, aliveInterval)
	}
	next := o.conns[result.Next]
	if next != nil && o.wasLostUnseenLocked(e.Incumbent(), result.Decision) {
		o.lostUnseen = true
	}
	if next != nil && result.Decision == election.ReplaceLost && o.isMachine(last.backend) {
		o.lostMachine = true
	}
	o.mu.Unlock()

	switch {
	case len(e.Candidates) == 0: // until a backend attaches, the state may be outdated
		return wait
	case last.generation == 0: // the state has just been created
		return retryDelay
	}
	err := o.storeChoice(inForce, e.ChoiceAfter(result))
	if err == nil && next != nil {
		err = o.appoint(next, last, e.Choice.Exclusive())
	}
	if err != nil {
		o.dest.log.Warn("cannot appoint an owner; retrying", "err", err)
		return retryDelay
	}
	return wait
}

// dropSilentLocked drops the backends that have timed out.
func (o *owners) dropSilentLocked() {
	for _, l := range o.conns {
		if l.keepalive.Silence() > l.silenceTimeout() {
			o.dest.log.Warn("backend timed out", "backend", l.name)
			o.dropLocked(l)
		}
	}
}

// appoint makes l the owner, unless last has been superseded.
func (o *owners) appoint(l *backendConn, last ownership, exclusive bool) error {
	o.decideMu.Lock()
	defer o.decideMu.Unlock()
	n := o.node
	ctx, cancel := context.WithTimeout(o.dest.ctx, commitTimeout)
	defer cancel()
	if err := n.catchUp(ctx); err != nil {
		return err
	}
	reason := ownerReasonPrefix + l.name
	if exclusive {
		reason += exclusiveSuffix
	}
	next := ownership{l.name, last.generation, nextOwnerNumber(last.number, time.Unix(n.info.Recovered, 0))}
	if last.backend != "" && o.allBlank() {
		o.dest.log.Info("all sessions and tunnels were lost; changing the encryption key")
		next.number = ctlwire.FirstOwnerEpoch(ctlwire.KeyEpochOf(last.number) + 1)
	}
	if _, err := o.dest.store.Apply(ctx, ledger.SetEpoch(o.dest.hash, next.number, reason)); err != nil {
		return fmt.Errorf("appoint backend %s: %w", l.name, err)
	}
	o.dest.log.Info("owner appointed", "backend", l.name, "number", next.number)
	o.mu.Lock()
	defer o.mu.Unlock()
	l.heldOwnership = next
	o.lostAt = time.Time{}
	o.absentSince = time.Time{}
	o.ownerRoundTrip = l.roundTrip
	o.appointedAt = time.Now()
	o.ownerSeen = true
	o.unproven = true

	for _, other := range o.conns {
		other.betterSince = time.Time{}
		other.blank = false
		if !other.health.GetStopping() { // a former owner is a standby like any other
			other.resignedAt = time.Time{}
		}
		other.detachPlanLocked()
		o.notifyLocked(other, next)
	}
	l.spared = false
	l.discarded = false
	l.lazy = false
	l.lacksSessions = false
	l.lags = false
	o.wakeUp() // the new owner has other successors
	return nil
}

// allBlank reports whether every backend and frontend is on a machine whose backend has reported that it
// has neither sessions nor published tunnels.
func (o *owners) allBlank() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	machines := slices.Collect(maps.Keys(o.conns))
	for _, node := range o.node.store.State().Nodes {
		if node.Role != ledger.RoleBalancer {
			machine, _, _ := strings.Cut(node.Name, ".")
			machines = append(machines, machine)
		}
	}
	return !slices.ContainsFunc(machines, func(name string) bool { return o.conns[name] == nil || !o.conns[name].blank })
}

// nextOwnerNumber returns the number of the owner after last. A state that was recovered from a minority
// may lack the latest owners, and a repeated number would repeat their nonces. So while copies of their
// sessions can exist, the count continues from the time of the recovery.
func nextOwnerNumber(last uint64, recovered time.Time) uint64 {
	if time.Since(recovered) > time.Hour {
		return last + 1
	}
	return max(last+1, ctlwire.FirstOwnerEpoch(ctlwire.KeyEpochOf(last))+uint64(recovered.Unix()))
}

// notifyLocked notifies a backend of the current owner. The owner also receives its keys.
func (o *owners) notifyLocked(l *backendConn, current ownership) {
	m := &clusterpb.Owner{Backend: current.backend, Generation: current.generation, Number: current.number}
	m.Exclusive = o.dest.isExclusive() || o.choiceLocked().Exclusive()
	if owner := o.conns[current.backend]; owner != nil {
		m.LacksSessions = owner.lacksSessions
	}
	if l.heldOwnership == current {
		if err := o.dest.addOwnerKeys(m); err != nil {
			o.dest.log.Error("cannot derive the owner's keys", "err", err)
			o.dropLocked(l)
			return
		}
	}
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Owner{Owner: m}})
	if !l.spared || l.heldOwnership == current {
		o.requestAllLocked(current)
	}
}

// sendLocked queues m for a backend, or drops the backend if its queue is full.
func (o *owners) sendLocked(l *backendConn, m *clusterpb.ToBackend) {
	select {
	case l.out <- m:
	default:
		o.dropLocked(l)
	}
}

var errLocked = errors.New("this balancer is locked: it has no keys")

// addOwnerKeys adds the secrets that only the owner receives.
func (d *destination) addOwnerKeys(m *clusterpb.Owner) error {
	keys, ok := d.memory.Keys()
	if !ok {
		return errLocked
	}
	key, err := keys.EpochKey(endpoint.KeyEpoch + ctlwire.KeyEpochOf(m.GetNumber()))
	if err != nil {
		return err
	}
	secret := ctlwire.OwnerSecret(keys)
	m.Key = key.Bytes()
	m.Secret = secret[:]
	return nil
}

// reset closes all connections, so that the backends look for the next leader.
func (o *owners) reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, l := range o.conns {
		o.dropLocked(l)
	}
	o.endMoveLocked(errLeaderLost)
	o.lastMove = nil
	o.lastCuts = nil
	o.unheldSince = time.Time{}
	o.leaderSince = time.Time{}
	o.lostAt = time.Time{}
	o.absentSince = time.Time{}
	o.ownerSeen = false
	o.lostUnseen = false
	o.lostMachine = false
}

func (o *owners) dropLocked(l *backendConn) {
	l.close()
	l.detachPlanLocked()
	if o.conns[l.name] == l {
		delete(o.conns, l.name)
		o.droppedAt = time.Now()
	}
}

// attach adds a backend's connection, replacing any earlier one.
func (o *owners) attach(name string, hello *clusterpb.BackendHello) (*backendConn, error) {
	now := time.Now()
	l := &backendConn{
		name:        name,
		granting:    make(chan struct{}, 1),
		since:       now,
		standby:     hello.GetStandby(),
		done:        make(chan struct{}),
		out:         make(chan *clusterpb.ToBackend, maxQueued),
		returnedOut: make(chan *clusterpb.ToBackend, 1),
		copiesDue:   make(chan struct{}, 1),
		planOut:     make(chan *clusterpb.ToBackend),
		sendAll:     make(chan struct{}, 1),
		health:      hello.GetHealth(),
		roundTrip:   time.Duration(hello.GetRoundTripMs()) * time.Millisecond,
	}
	l.recovering = hello.GetRecovering()
	l.blank = hello.GetBlank()
	l.lacksSessions = hello.GetLacksSessions()
	l.lags = hello.GetLags()
	l.keepalive = liveness.NewKeepalive(func() time.Time { return o.node.machineHeard(name) })
	l.close = sync.OnceFunc(func() { close(l.done) })
	if hello.GetNumber() != 0 {
		l.heldOwnership = ownership{name, hello.GetGeneration(), hello.GetNumber()}
		l.wasOwner = true
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.node.store.Leader().Self || o.dest.ctx.Err() != nil {
		return nil, status.Error(codes.Unavailable, "this balancer is no longer the leader")
	}
	if old := o.conns[name]; old != nil {
		o.dropLocked(old)
	}
	l.spared = len(o.conns) > election.MinSuccessors // until the next election
	o.conns[name] = l
	o.notifyLocked(l, o.dest.ownership()) // read under mu, so that no appointment is missed
	o.wakeUp()
	return l, nil
}

func (o *owners) detach(l *backendConn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dropLocked(l)
	o.wakeUp()
}

// count returns how many backends are attached.
func (o *owners) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.conns)
}

// describe adds the backends to the leader's status. A backend that holds a delegation is listed
// even while it is down.
func (o *owners) describe(s *controlpb.Status) {
	last := o.dest.ownership()
	names := slices.Collect(maps.Keys(o.dest.issued().Delegations))
	o.mu.Lock()
	defer o.mu.Unlock()
	names = slices.AppendSeq(names, maps.Keys(o.conns))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		status := &controlpb.BackendStatus{Name: name}
		if l := o.conns[name]; l != nil {
			status.Attached = true
			status.Standby = l.standby
			status.Health = l.healthWithClock()
		}
		s.Backends = append(s.Backends, status)
	}
	o.describeChoiceLocked(s, last)
	l := o.conns[last.backend]
	if l == nil && o.mayServeAloneLocked() {
		const format = "the leader waits up to %v for %s, which may be serving the site alone"
		ctlwire.SetOutage(s, controlpb.Cause_CAUSE_NO_OWNER, fmt.Sprintf(format, loneOwnerTimeout, last.backend))
	}
	if l == nil || l.heldOwnership != last {
		return
	}
	s.Owner = l.name
	if problem := l.describeShares(s); problem != "" && s.Unreachable == "" {
		ctlwire.SetOutage(s, l.causeOfOutage(), fmt.Sprintf("backend %s: %s", l.name, problem))
	}
	if l.refusesVisitors() {
		ctlwire.SetOutage(s, controlpb.Cause_CAUSE_CLOCK, "the owner cannot serve new visitors, because "+l.clockProblem())
	}
}

// causeOfOutage returns why no healthy backend gets visitors from this owner.
func (l *backendConn) causeOfOutage() controlpb.Cause {
	failures := roster.FailuresOf(l.health)
	switch {
	case len(failures) == 0:
		return controlpb.Cause_CAUSE_NO_BACKEND
	case l.health.GetPaused():
		return failures[0].GetPause()
	}
	return controlpb.Cause_CAUSE_SERVICES
}

// describeShares adds the owner's view of which backends get new visitors. It returns the reason
// why no healthy backend gets any, or "".
func (l *backendConn) describeShares(s *controlpb.Status) (problem string) {
	shares := l.health.GetShares()
	if len(shares) == 0 {
		shares = []*controlpb.Share{{Name: l.name, Healthy: true, Serving: true}}
	}
	served := s.GetUnpublished() // a client needs no open port
	for _, share := range shares {
		i, known := slices.BinarySearchFunc(s.Backends, share.GetName(), func(b *controlpb.BackendStatus, name string) int { return strings.Compare(b.GetName(), name) })
		if !known {
			s.Backends = slices.Insert(s.Backends, i, &controlpb.BackendStatus{
				Name:     share.GetName(),
				Attached: true,
				Standby:  share.GetStandby(),
				Foreign:  true,
			})
		}
		s.Backends[i].Weight = share.GetWeight()
		s.Backends[i].Serving = share.GetServing()
		served = served || (share.GetServing() && share.GetHealthy() && !share.GetPartial())
	}
	if problem = l.serviceError(); problem == "" && !served {
		return "neither the owner nor an attached backend accepts new visitors"
	}
	return problem
}
