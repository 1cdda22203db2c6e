package sambridge

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
)

// A key identifies a session. Each user has a separate namespace of session IDs.
type key struct{ user, id string }

// A registry holds all sessions and subsessions.
type registry struct {
	mu    sync.Mutex
	byKey map[key]*session
	// byHash holds the sessions that have a Destination.
	byHash map[i2p.Hash]*session
	// closing holds a channel for each Destination whose session has closed. The channel is closed
	// once the Destination is removed from the routers or kept.
	closing map[i2p.Hash]chan struct{}
	// kept holds the Destinations that the next session may take over; see keep.
	kept map[i2p.Hash]*keptDestination
}

func newRegistry() *registry {
	return &registry{
		byKey:   map[key]*session{},
		byHash:  map[i2p.Hash]*session{},
		closing: map[i2p.Hash]chan struct{}{},
		kept:    map[i2p.Hash]*keptDestination{},
	}
}

// add adds s, or returns an error if its ID is taken.
func (r *registry) add(s *session) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := key{s.User, s.ID}
	if r.byKey[k] != nil {
		return sam.Refusef(sam.ResultDuplicatedID, "a session %q already exists; choose another ID", s.ID)
	}
	r.byKey[k] = s
	return nil
}

// addWhenFree is like add, but first waits in case the session with that ID is closing; see
// retireTimeout.
func (r *registry) addWhenFree(s *session) error {
	r.mu.Lock()
	other := r.byKey[key{s.User, s.ID}]
	r.mu.Unlock()
	if other != nil {
		awaitRetired(other)
	}
	return r.add(s)
}

// setDestination records that s has the Destination with the given hash.
func (r *registry) setDestination(s *session, hash i2p.Hash) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byHash[hash] = s
}

// destination returns a session's Destination by its hash.
func (r *registry) destination(hash i2p.Hash) (i2p.Destination, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.byHash[hash]
	if s == nil || s.Hosted.Address() != hash.Base32() { // a private Destination is secret
		return i2p.Destination{}, false
	}
	return s.Hosted.Keys().Destination, true
}

func (r *registry) removeLocked(s *session) {
	if k := (key{s.User, s.ID}); r.byKey[k] == s {
		delete(r.byKey, k)
	}
}

// release frees the ID of s, and marks its Destination as closing, so that awaitClosed waits until
// close has run.
func (r *registry) release(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removeLocked(s)
	if s.ownsDestination() {
		hash := s.Hosted.Keys().Destination.Hash()
		delete(r.byHash, hash)
		r.closing[hash] = make(chan struct{})
	}
}

// find returns the session of that user and ID if it is ready, or nil.
func (r *registry) find(user, id string) *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.byKey[key{user, id}]; s != nil && s.ready.Load() {
		return s
	}
	return nil
}

// findAnonymous is like find, for the unnamed user and an ID that is still in a read buffer. It
// does not allocate.
func (r *registry) findAnonymous(id []byte) *session {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.byKey[key{"", string(id)}]; s != nil && s.ready.Load() {
		return s
	}
	return nil
}

// all returns the sessions that are ready.
func (r *registry) all() []*session {
	r.mu.Lock()
	defer r.mu.Unlock()
	sessions := make([]*session, 0, len(r.byKey))
	for _, s := range r.byKey {
		if s.ready.Load() {
			sessions = append(sessions, s)
		}
	}
	return sessions
}

// close removes the Destination of a closed session from the routers.
func (r *registry) close(s *session) {
	hash := s.Hosted.Keys().Destination.Hash()
	r.mu.Lock()
	done := r.closing[hash]
	r.mu.Unlock()

	s.Hosted.Close()

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closing[hash] == done { // the next session may already be closing too
		delete(r.closing, hash)
	}
	close(done)
}

// awaitClosed waits until the Destination of a closing session is closed or kept. It returns false
// if the session does not close, or if ctx is canceled.
func (r *registry) awaitClosed(ctx context.Context, hash i2p.Hash) bool {
	r.mu.Lock()
	other := r.byHash[hash]
	r.mu.Unlock()
	if other != nil {
		return awaitRetired(other)
	}
	r.mu.Lock()
	done := r.closing[hash]
	kept := r.kept[hash] != nil
	r.mu.Unlock()
	if done == nil {
		return kept
	}
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// A program that restarts, or has lost its connection, reconnects with the same keys. If its
// Destination had to be opened again on the routers, its existing peers could not reach it for one
// and a half minutes, since they keep using sessions and tunnels that no longer exist. A published
// Destination therefore stays on the routers for Limits.KeepTime after its session closes. It
// refuses streams during that time, and the next session with the same keys takes it over
// immediately. Any other Destination is kept in that way for as long as it delivers data.

// maxKept limits the number of published ones among the kept Destinations. At the limit, the oldest is closed to make room.
const maxKept = 32

// A keptDestination is a Destination that is served without a session.
type keptDestination struct {
	last        *session
	since       time.Time
	deadline    time.Time // of its delivery; guarded by registry.mu until it is dropped
	isTakenOver atomic.Bool
	timer       *time.Timer // nil during the delivery; guarded by registry.mu
}

func (k *keptDestination) hash() i2p.Hash { return k.last.Hosted.Keys().Destination.Hash() }

// keep keeps the Destination of a closed session on the routers. The caller must call dropAfter.
func (r *registry) keep(s *session) *keptDestination {
	k := &keptDestination{last: s, since: time.Now(), deadline: time.Now().Add(deliveryTimeout)}

	r.mu.Lock()
	defer r.mu.Unlock()
	published := slices.DeleteFunc(slices.Collect(maps.Values(r.kept)), func(k *keptDestination) bool { return !k.last.isFindable() })
	if s.isFindable() && len(published) >= maxKept {
		r.dropLocked(slices.MinFunc(published, func(a, b *keptDestination) int { return a.since.Compare(b.since) }))
	}

	hash := k.hash()
	r.kept[hash] = k
	close(r.closing[hash])
	delete(r.closing, hash)
	return k
}

// reuse returns the session whose kept Destination s takes over, or nil. If the Destination was opened with different
// options, reuse closes it and returns nil; the caller can open it again after awaitClosed.
func (r *registry) reuse(s *session, hash i2p.Hash) (last *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.kept[hash]
	if k == nil {
		return nil
	}
	if k.last.User != s.User || !maps.Equal(k.last.options, s.options) || isStopped(k.last.Hosted) {
		s.b.log.Info("session has other options than its predecessor; waiting for that one's data", "at-most", reopenTimeout)
		k.deadline = time.Now().Add(min(reopenTimeout, time.Until(k.deadline)))
		r.dropLocked(k)
		return nil
	}

	k.isTakenOver.Store(true)
	r.forgetLocked(k)
	return k.last
}

// dropAfter calls drop after a delay.
func (r *registry) dropAfter(k *keptDestination, delay time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.kept[k.hash()] == k {
		k.timer = time.AfterFunc(delay, func() { r.drop(k) })
	}
}

// drop closes a kept Destination, unless a session has taken it over.
func (r *registry) drop(k *keptDestination) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dropLocked(k)
}

func (r *registry) dropLocked(k *keptDestination) {
	if r.kept[k.hash()] != k {
		return
	}

	r.forgetLocked(k)
	r.closing[k.hash()] = make(chan struct{})
	go func() {
		k.last.finishDestination(k.deadline)
		r.close(k.last)
	}()
}

func (r *registry) forgetLocked(k *keptDestination) {
	if k.timer != nil {
		k.timer.Stop()
	}
	delete(r.kept, k.hash())
}

// retireTimeout is how long a new session waits for an existing session with the same ID or
// Destination to close. The old client may have disconnected without the bridge having noticed yet.
const retireTimeout = 300 * time.Millisecond

// awaitRetired waits for a session to close, and returns false if it does not.
func awaitRetired(s *session) bool {
	timer := time.NewTimer(retireTimeout)
	defer timer.Stop()
	select {
	case <-s.retired:
		return true
	case <-timer.C:
		return false
	}
}

// dropAll begins to close all kept Destinations. It returns a channel for each that is closing.
func (r *registry) dropAll() []chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, k := range r.kept {
		r.dropLocked(k)
	}
	return slices.Collect(maps.Values(r.closing))
}

// closeKept closes all kept Destinations. It waits until they, and those that were already closing,
// are removed from the routers.
func (r *registry) closeKept() {
	for _, done := range r.dropAll() {
		<-done
	}
}

// makeRoom is like closeKept, but waits only for the first. It reports whether any has closed, or has been kept.
func (r *registry) makeRoom(ctx context.Context) bool {
	closing := r.dropAll()
	for !slices.ContainsFunc(closing, func(done chan struct{}) bool { return syncs.IsClosed(done) }) {
		if len(closing) == 0 || !retry.Sleep(ctx, deliveryPollInterval) {
			return false
		}
	}
	return true
}

// isStopped reports whether a Destination is no longer served.
func isStopped(h destination) bool { return syncs.IsClosed(h.Done()) }

// recordOption records an option that changes how a Destination is served. It skips nicknames, which
// have no such effect and may contain the session ID.
func (s *session) recordOption(name, value string) {
	if !strings.HasSuffix(name, ".nickname") {
		s.options[name] = value
	}
}
