package ratchet

import "time"

// A message number is used only after its reservation has been stored. The outbound chain is
// therefore always positioned at the end of the reserved range, as it is in the store, and Seal can
// use only the keys that were derived while reserving.

// An outbound is the tag set of our messages.
type outbound struct {
	id    int
	root  [32]byte // for the next tag set
	chain chain
	// ready holds the keys of reserved messages, in sending order.
	ready []messageKey
	share share
}

// A share is the subset of a tag set's message numbers that a process may use. Sessions that move
// between machines are resumed from copies that may be stale, so a process cannot know which
// numbers its predecessor used. Each process therefore has a disjoint share.
type share uint64

const (
	// wholeShare is for sessions that are always resumed from their latest state.
	wholeShare share = iota
	// creatorShare belongs to the process that created the tag set. Its successors have the
	// following shares, up to lastShare.
	creatorShare
	nextShare
	_
	lastShare
)

// has reports whether the share includes message number n. The first successor has one number in
// eight, so that a peer that listens for the next 24 numbers receives its messages even if two are
// lost.
func (s share) has(n uint16) bool {
	switch {
	case s == wholeShare:
		return true
	case n%8 == 7:
		return s == nextShare
	case n%8 == 3:
		return s == nextShare+1+share(n/8%2)
	}
	return s == creatorShare
}

// shareOf returns this process's share of the tag sets derived from keys that the process creator
// generated.
func (s *Sessions) shareOf(creator uint64) share {
	if s.owner == 0 {
		return wholeShare
	}
	return creatorShare + share(s.owner-creator)
}

// creatorOf is the inverse of shareOf: it returns the process that created a tag set of which this
// process has the given share.
func (s *Sessions) creatorOf(mine share) uint64 { return s.owner - uint64(mine-creatorShare) }

type messageKey struct {
	number uint16
	tag    uint64
	key    [32]byte
}

// number returns the number of the next message.
func (o *outbound) number() int {
	if len(o.ready) > 0 {
		return int(o.ready[0].number)
	}
	return int(o.chain.NextTag)
}

// reserveAhead returns how many numbers to reserve at a time. A successor continues after them, so
// the peer must listen that far ahead even if some earlier messages were lost. The specification
// has it listen for 24 messages plus a quarter of the last number, up to 160, and for 160 in all
// later tag sets. Stock routers listen further ahead.
func (o *outbound) reserveAhead() int {
	const limit = 128
	if o.id > 0 {
		return limit
	}
	return min(12+o.number()/4, limit)
}

// extend derives the keys of the next n messages, and returns them with the chain that follows
// them.
func (o *outbound) extend(n int) (chain, []messageKey) {
	next := o.chain
	keys := make([]messageKey, 0, n)
	for len(keys) < n && next.NextTag < maxMessages {
		key := messageKey{number: next.NextTag}
		key.tag, key.key = next.nextTag(), next.nextKey()
		if o.share.has(key.number) {
			keys = append(keys, key)
		}
	}
	return next, keys
}

// take returns the key of the next message. The caller must have called reserve.
func (o *outbound) take() messageKey {
	key := o.ready[0]
	o.ready = o.ready[1:]
	return key
}

// checkInterval is how long a result of Store.Check is cached, since for a FileStore it costs a
// system call. A process that was suspended checks again before its next message. A running process
// may keep sending for this long after it was locked out, but only with numbers that it has
// reserved.
const checkInterval = time.Millisecond

// check returns ErrTakenOver once another process has the sessions.
func (s *Sessions) check(now time.Time) error {
	at := now.Sub(s.begun)
	if last := time.Duration(s.checked.Load()); last != 0 && at-last < checkInterval {
		return nil
	}
	err := s.store.Check()
	if err == nil {
		s.checked.Store(int64(at))
	}
	return err
}

// A saver writes the successive states of one session to the store, one at a time.
type saver struct {
	// state counts the changes that the peer will depend on once our next message is sent. stored
	// is the count as of the last stored state.
	state, stored uint64
	busy          chan struct{} // closed when the write in progress completes
	err           error         // of the last attempt
}

// reserve ensures that the next message may be sent: a key is reserved for it if it uses the pair
// p, and all state that it reveals to the peer is stored. It returns false if it released x.mu to
// wait, in which case anything may have changed.
func (x *Session) reserve(p *pair) (bool, error) {
	need := func() bool { return x.saver.stored < x.saver.state || p != nil && len(p.out.ready) == 0 }
	if x.saver.busy == nil && (need() || p != nil && len(p.out.ready) < p.out.reserveAhead()/2) {
		x.save(p)
	}
	if !need() {
		return true, nil
	}
	if busy := x.saver.busy; busy != nil {
		x.mu.Unlock()
		<-busy
		x.mu.Lock()
	}
	return false, x.saver.err
}

// save starts storing the session, and reserves more numbers for p unless p is nil.
func (x *Session) save(p *pair) {
	state, out := x.saver.state, (*outbound)(nil)
	var next chain
	var keys []messageKey
	if p != nil {
		out = p.out
		next, keys = out.extend(max(0, out.reserveAhead()-len(out.ready)))
	}
	kept := next
	if out != nil && out.share != wholeShare {
		kept = out.chain // a successor has its own share, and should use the earliest numbers in it
	}
	done := func(err error) {
		if x.saver.err = err; err != nil {
			return
		}
		x.saver.stored = state
		if out != nil {
			out.chain, out.ready = next, append(out.ready, keys...)
		}
	}
	if !x.all.persistent {
		done(nil)
		return
	}
	key, value := storeKey(x.number, sessionValue), x.state(p, kept)
	if out == nil {
		// Without newly reserved numbers a power cut does no harm.
		done(x.all.store.Put(key, value, false))
		return
	}
	busy := make(chan struct{})
	x.saver.busy = busy
	go func() {
		err := x.all.store.Put(key, value, true)
		x.mu.Lock()
		defer x.mu.Unlock()
		done(err)
		x.saver.busy = nil
		close(busy)
		if x.forgotten {
			x.erase()
		}
	}()
}

// erase removes a session from the store.
func (x *Session) erase() {
	if x.all.persistent {
		// A failure is harmless: the state has expired, so a successor ignores it.
		_ = x.all.store.Delete(storeKey(x.number, sessionValue), storeKey(x.number, positionValue), storeKey(x.number, leaseSetValue))
	}
}

// resaveMessages is the number of received messages after which their tag set is stored again, so
// that a successor need not advance it far.
const resaveMessages = 4096

// keepPosition records in the store that a message of a tag set was received, so that no successor
// opens it again. A successor cannot open the earlier messages that it overtook.
func (x *Session) keepPosition(in *inbound, before int, now time.Time) error {
	if !x.all.persistent || in.next() == before {
		return nil
	}
	if before/resaveMessages != in.next()/resaveMessages && x.saver.busy == nil {
		x.save(x.pair)
	}
	x.positions = x.appendPositions(x.positions[:0], now)
	return x.all.store.Put(storeKey(x.number, positionValue), x.positions, false)
}
