package sambridge

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/lib/syncutil"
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
	if s.primary == nil && s.Hosted != nil {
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

// close removes a Destination from the routers.
func (r *registry) close(h destination) {
	hash := h.Keys().Destination.Hash()
	r.mu.Lock()
	done := r.closing[hash]
	r.mu.Unlock()

	h.Close()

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
// immediately.

// maxKept limits the number of kept Destinations. At the limit, the oldest is closed to make room.
const maxKept = 32

// A keptDestination is a Destination that is served without a session.
type keptDestination struct {
	hosted  destination
	user    string
	options i2p.Mapping // its last session's options
	since   time.Time
	timer   *time.Timer
}

// keep keeps the Destination of a closed session on the routers, and reports whether it did.
func (r *registry) keep(s *session) bool {
	keepTime := s.b.cfg.Limits.KeepTime
	if keepTime < 0 || s.onSite() {
		return false
	}
	if !s.published.Load() || s.dontPublish || s.b.ctx.Err() != nil || isStopped(s.Hosted) {
		return false
	}
	hash := s.Hosted.Keys().Destination.Hash()
	k := &keptDestination{hosted: s.Hosted, user: s.User, options: s.options, since: time.Now()}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.kept) >= maxKept {
		oldest := slices.MinFunc(slices.Collect(maps.Values(r.kept)), func(a, b *keptDestination) int { return a.since.Compare(b.since) })
		r.dropLocked(oldest)
	}
	k.timer = time.AfterFunc(keepTime, func() { r.drop(k) })
	r.kept[hash] = k
	close(r.closing[hash])
	delete(r.closing, hash)
	return true
}

// reuse returns the kept Destination with the given hash for s to take over, or nil. If the
// Destination was opened with different options, reuse closes it and returns nil; the caller can
// open it again after awaitClosed.
func (r *registry) reuse(s *session, hash i2p.Hash) destination {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.kept[hash]
	if k == nil {
		return nil
	}
	if k.user != s.User || !maps.Equal(k.options, s.options) || isStopped(k.hosted) {
		r.dropLocked(k)
		return nil
	}
	k.timer.Stop()
	delete(r.kept, hash)
	return k.hosted
}

// drop closes a kept Destination, unless a session has taken it over.
func (r *registry) drop(k *keptDestination) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dropLocked(k)
}

func (r *registry) dropLocked(k *keptDestination) {
	hash := k.hosted.Keys().Destination.Hash()
	if r.kept[hash] != k {
		return
	}
	k.timer.Stop()
	delete(r.kept, hash)
	r.closing[hash] = make(chan struct{})
	go r.close(k.hosted)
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

// closeKept closes all kept Destinations. It waits until they, and those that were already closing,
// are removed from the routers. It reports whether there were any.
func (r *registry) closeKept() (found bool) {
	r.mu.Lock()
	for _, k := range r.kept {
		r.dropLocked(k)
	}
	closing := slices.Collect(maps.Values(r.closing))
	r.mu.Unlock()
	for _, done := range closing {
		<-done
	}
	return len(closing) > 0
}

// isStopped reports whether a Destination is no longer served.
func isStopped(h destination) bool { return syncutil.IsClosed(h.Done()) }

// recordOption records an option that changes how a Destination is served. It skips nicknames, which
// have no such effect and may contain the session ID.
func (s *session) recordOption(name, value string) {
	if !strings.HasSuffix(name, ".nickname") {
		s.options[name] = value
	}
}
