package streaming

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// MaxPaths is the number of paths that the streams with one peer may use at a time.
const MaxPaths = 4

// A MultipathLink is a Link that can keep several numbered paths to a peer. Its own methods use
// path 0. A stream uses one path at a time.
type MultipathLink interface {
	Link
	// Path returns the Link for path n, which is below MaxPaths.
	Path(n int) NumberedLink
}

// A NumberedLink is one path of a MultipathLink, to every peer. The rules for Link also apply to
// its methods.
type NumberedLink interface {
	PathLink
	MeteredLink
	// Open asks for a new route for the path, and reports whether it has one that is tested and not
	// yet used. It is called repeatedly while another path is wanted. A Link that learns the result
	// later calls Stack.PathOpened.
	Open(to *Remote) bool
}

const (
	// bulkBacklog is the number of unsent packets from which a stream is a bulk transfer. A shorter
	// one would gain less from another path than the round trip that moving costs.
	bulkBacklog = 2 * initialWindow
	// minMoveGain is the factor by which a move must raise a stream's expected rate.
	minMoveGain = 1.25
	// openInterval is the time between two calls of NumberedLink.Open for a peer.
	openInterval = 200 * time.Millisecond
	// idlePathTimeout is how long a path without streams stays available. Its tunnels may have
	// expired after that.
	idlePathTimeout = 10 * time.Second
	// wideTotal is the limit for the windows of all paths to i2pd 2.54 or later. It listens for
	// the next 800 messages of a session, and accepts a message that 800 others have overtaken.
	wideTotal = 768
)

// A linkView holds the optional interfaces of the Link for one path.
type linkView struct {
	link    Link
	paths   PathLink    // nil unless link implements it
	metered MeteredLink // nil unless link implements it
}

func viewOf(link Link) linkView {
	v := linkView{link: link}
	v.paths, _ = link.(PathLink)
	v.metered, _ = link.(MeteredLink)
	return v
}

// setLink sets the Links of the Stack's paths.
func (s *Stack) setLink(link Link) {
	s.linkView = viewOf(link)
	if link, ok := link.(MultipathLink); ok {
		for n := range MaxPaths {
			s.numbered = append(s.numbered, link.Path(n))
			s.views = append(s.views, viewOf(s.numbered[n]))
		}
	}
}

// A bundle holds the flows to one peer, one for each path in use. Its lock guards them all, and is
// acquired after a Stream's.
//
// Bulk transfers move to the path that offers them the highest rate, and a further path is opened
// while two of them share one. A stream moves only when all its packets are acked, so it is never
// reordered.
type bundle struct {
	stack  *Stack
	remote *Remote

	mu    sync.Mutex
	flows [MaxPaths]*flow // the first is never nil
	// peerLimit is the maximum window of a path, which depends on the peer's implementation.
	peerLimit float64
	// reorders means that the peer's session accepts messages that many others have overtaken.
	reorders  bool
	abandoned int           // paths that their last transfer has left for a faster one
	askedAt   time.Duration // time of the last call of NumberedLink.Open
}

func newBundle(s *Stack, remote *Remote) *bundle {
	b := &bundle{stack: s, remote: remote, peerLimit: maxWindow}
	b.addFlowLocked(0, 0)
	return b
}

// addFlowLocked starts path n with a new flow.
func (b *bundle) addFlowLocked(n int, now time.Duration) *flow {
	f := &flow{bundle: b, view: &b.stack.linkView, congestion: newCongestion(), lastAck: now}
	if n > 0 {
		f.view = &b.stack.views[n]
	}
	b.flows[n] = f
	b.shareLimitLocked()
	return f
}

// join adds a new stream to the first path, whose round trip is known from earlier requests.
func (b *bundle) join() *flow {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.flows[0].streams++
	return b.flows[0]
}

// recognize records what the peer's SYN reveals about its implementation. Java I2P drops a message
// that as few as 12 later ones have overtaken, so it gets a single path.
func (b *bundle) recognize(syn *Packet) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reorders = syn.ResendDelay == initialResendDelay
}

// setLimit sets the maximum window according to the peer's implementation. Once a peer is
// identified as Java I2P, the limit no longer changes.
func (b *bundle) setLimit(limit float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.peerLimit != javaWindow {
		b.peerLimit = limit
		b.shareLimitLocked()
	}
}

// shareLimitLocked keeps the sum of the windows within what the peer can decrypt after they are all
// lost. A flow may use what the busy ones leave, and can always grow to an equal share.
func (b *bundle) shareLimitLocked() {
	total := b.peerLimit
	if total == wideWindow {
		total = wideTotal
	}
	used, busy := 0.0, 0.0
	for _, f := range b.flows {
		if f != nil && f.busyLocked() {
			used, busy = used+f.window, busy+1
		}
	}
	for _, f := range b.flows {
		if f == nil {
			continue
		}
		others, shares := used, busy+1
		if f.busyLocked() {
			others, shares = used-f.window, busy
		}
		f.limit = min(b.peerLimit, max(total-others, total/shares))
		f.window = min(f.window, f.limit)
	}
}

func (f *flow) busyLocked() bool { return f.inFlight > 0 || f.bulk > 0 }

// expectedRateLocked returns the rate that a flow is expected to carry.
func (b *bundle) expectedRateLocked(f *flow) float64 {
	if f.saturatedRate > 0 {
		return f.saturatedRate
	}
	return max(f.unsharedRateLocked(), b.guessRateLocked())
}

// guessRateLocked returns the rate assumed for a path that has not been saturated. At first it is
// that of the fastest path. Each path that proves too slow to keep lowers the guess.
func (b *bundle) guessRateLocked() float64 {
	best := 1.0
	for _, f := range b.flows {
		if f != nil {
			best = max(best, f.saturatedRate, f.unsharedRateLocked())
		}
	}
	return best / float64(1+2*b.abandoned)
}

// unsharedRateLocked returns the flow's rate, scaled to the whole window if the other flows hold it
// back. Their part of the window is released when their streams move here.
func (f *flow) unsharedRateLocked() float64 {
	if f.saturatedRate == 0 && f.window >= 0.9*f.limit {
		return f.rate * f.peerLimit / f.limit
	}
	return f.rate
}

// betterFlowLocked returns the flow to which one of from's bulk transfers should move, or nil.
func (b *bundle) betterFlowLocked(from *flow, now time.Duration) *flow {
	var best *flow
	bestRate, unused := minMoveGain*b.expectedRateLocked(from)/float64(from.bulk), -1
	for n, f := range b.flows {
		if f != nil && n > 0 && f.streams == 0 && now-f.lastAck > idlePathTimeout {
			b.flows[n], f = nil, nil
		}
		if f == nil || f.streams == 0 {
			unused = n
		}
		if f == nil || f == from || f.silentLocked(now) {
			continue
		}
		if rate := b.expectedRateLocked(f) / float64(f.bulk+1); rate > bestRate {
			best, bestRate = f, rate
		}
	}
	if best != nil && from.bulk == 1 && from.saturatedRate > 0 {
		b.abandoned++
	}
	if best != nil || unused < 0 || from.bulk < 2 || b.guessRateLocked() <= bestRate || now-b.askedAt < openInterval {
		return best
	}
	b.askedAt = now
	if !b.stack.numbered[unused].Open(b.remote) {
		return nil
	}
	return b.addFlowLocked(unused, now)
}

// silentLocked reports whether the flow's transfers have had no ack for unusually long.
func (f *flow) silentLocked(now time.Duration) bool {
	return f.bulk > 0 && f.base > 0 && now-f.lastAck > 2*f.srtt
}

// steerLocked moves a bulk transfer to a better path. It first stops the stream from sending new
// packets, and completes the move once the earlier ones are acked.
func (st *Stream) steerLocked(now time.Duration) {
	if st.nextFlow == nil && (st.bulkIn == nil || st.stack.numbered == nil || st.timing.backoff > 0 || st.choked || st.una < initialWindow/2) {
		return
	}
	from := st.flow
	from.mu.Lock()
	defer from.mu.Unlock()
	if st.nextFlow == nil && from.reorders && from.peerLimit != javaWindow {
		st.nextFlow = from.betterFlowLocked(from, now)
		if st.nextFlow != nil {
			st.nextFlow.streams++
			st.countBulkLocked()
		}
	}
	if st.nextFlow == nil || st.sent > 0 {
		return
	}
	from.countLocked(st)
	from.removeLocked(st)
	from.streams--
	from.rearmLocked(now)
	st.flow, st.nextFlow = st.nextFlow, nil
	if st.flow.base == 0 && st.flow.srtt > 0 {
		st.flow.window += initialWindow / 2 // another stream has taken the first window
	} else if st.flow.srtt == 0 {
		st.flow.srtt = from.srtt // paces the first window
	}
	st.timing.unreliable = true
	from.shareLimitLocked()
}

// countBulkLocked counts a bulk transfer in the flow that will carry its next packets. The caller
// also holds the bundle's lock.
func (st *Stream) countBulkLocked() {
	in, backlog := st.flow, st.queue.len()-st.sent
	if st.nextFlow != nil {
		in = st.nextFlow
	}
	// The lower threshold keeps a stream counted while its application refills the buffer.
	if (backlog < bulkBacklog && (st.bulkIn == nil || backlog == 0)) || st.state == ended || st.timing.backoff > 1 {
		in = nil
	}
	if st.bulkIn != nil {
		st.bulkIn.bulk--
	}
	st.bulkIn = in
	if in != nil {
		in.bulk++
	}
}

// leave removes an ended stream from its flows.
func (b *bundle) leave(st *Stream, now time.Duration) {
	st.flow.update(st, false, now)
	b.mu.Lock()
	defer b.mu.Unlock()
	st.flow.streams--
	if st.nextFlow != nil {
		st.nextFlow.streams--
		st.nextFlow = nil
	}
}

// bundleOf returns the bundle of a peer that has streams, or nil.
func (s *Stack) bundleOf(remote i2p.Hash) *bundle {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, st := range s.peers[remote] {
		return st.bundle
	}
	return nil
}

// PathOpened is for a NumberedLink that learns only later that Open has succeeded for path n.
func (s *Stack) PathOpened(remote i2p.Hash, n int) {
	b := s.bundleOf(remote)
	if b == nil || s.numbered == nil || n < 0 || n >= MaxPaths {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if f := b.flows[n]; f == nil || f.streams == 0 {
		b.addFlowLocked(n, s.now())
	}
}

// PathChanged is for a MeteredLink that learns only later that path n has changed. chosen has the
// same meaning as in MeteredLink.Measured.
func (s *Stack) PathChanged(remote i2p.Hash, n int, chosen bool) {
	b := s.bundleOf(remote)
	if b == nil || n < 0 || n >= MaxPaths {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if f := b.flows[n]; f != nil && f.srtt > 0 && f.floor.Get() > 0 {
		f.changePathLocked(s.now(), chosen)
	}
}
