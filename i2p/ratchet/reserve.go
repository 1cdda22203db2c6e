package ratchet

import "time"

// A message number is used only once its reservation is stored. So the chain of our
// messages is always at the end of what is reserved, as in the store, and Seal can
// take nothing but the keys that were made on the way there.

// An outbound is the tag set of our messages.
type outbound struct {
	id    int
	root  [32]byte // for the next tag set
	chain chain
	// ready are the keys of reserved messages, the next first.
	ready []messageKey
	share share
}

// A share is which numbers of a tag set a process may use. Sessions that go from machine to machine
// are taken up from copies, which may be out of date, so that nobody knows what the process before
// has used. So that one had other numbers.
type share uint64

const (
	// wholeShare is for sessions that are always taken up where they were.
	wholeShare share = iota
	// makersShare is that of the process that made the tag set. The next ones follow, up to lastShare.
	makersShare
	nextShare
	_
	lastShare
)

// has reports whether the share has message number n. The next process has one in eight, so that a
// remote that listens for the next 24 hears it, even if two are lost.
func (s share) has(n uint16) bool {
	switch {
	case s == wholeShare:
		return true
	case n%8 == 7:
		return s == nextShare
	case n%8 == 3:
		return s == nextShare+1+share(n/8%2)
	}
	return s == makersShare
}

// shareOf is this process's share of the tag sets that follow from what an earlier one made.
func (s *Sessions) shareOf(maker uint64) share {
	if s.owner == 0 {
		return wholeShare
	}
	return makersShare + share(s.owner-maker)
}

// makerOf is the process that made what this one has that share of.
func (s *Sessions) makerOf(mine share) uint64 { return s.owner - uint64(mine-makersShare) }

type messageKey struct {
	number uint16
	tag    uint64
	key    [32]byte
}

// number is that of the next message.
func (o *outbound) number() int {
	if len(o.ready) > 0 {
		return int(o.ready[0].number)
	}
	return int(o.chain.NextTag)
}

// reserveAhead is how many numbers are reserved at a time. A successor goes on after
// them, so the remote must listen that far ahead even if some messages before were
// lost: by the specification for 24 and a quarter of the last number, for 160 at most
// and in all later tag sets. Stock routers go further.
func (o *outbound) reserveAhead() int {
	const most = 128
	if o.id > 0 {
		return most
	}
	return min(12+o.number()/4, most)
}

// extend makes the keys of the next n messages, and the chain after them.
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

// take returns the key of the next message, which reserve has made sure of.
func (o *outbound) take() messageKey {
	key := o.ready[0]
	o.ready = o.ready[1:]
	return key
}

// checkEvery is how long an answer of Store.Check holds: for a FileStore it is a system call. A process
// that hung asks before its next message. One that runs may send for that long after it was locked out,
// by numbers that are its own.
const checkEvery = time.Millisecond

// check returns ErrTakenOver once another process has the sessions.
func (s *Sessions) check(now time.Time) error {
	at := now.Sub(s.begun)
	if last := time.Duration(s.checked.Load()); last != 0 && at-last < checkEvery {
		return nil
	}
	err := s.store.Check()
	if err == nil {
		s.checked.Store(int64(at))
	}
	return err
}

// A saver stores one session, one state after the other.
type saver struct {
	// state counts the changes that the remote comes to depend on with our next
	// message, stored says which of them are stored.
	state, stored uint64
	busy          chan struct{} // closed when the state on its way is stored
	err           error         // of the last attempt
}

// reserve makes sure that the next message may be sent: if it goes by a pair p there
// is a key for it, and all that it tells the remote about is stored. It reports false
// if it waited for that without x.mu, so that anything may have changed.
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

// save begins to store the session, with more numbers reserved for p unless that is nil.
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
		kept = out.chain // a successor has numbers of its own: better the next than later ones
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
	if !x.all.lasting {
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

// erase removes all that is stored of a session.
func (x *Session) erase() {
	if x.all.lasting {
		// If it fails the state is of no use to a successor: its time is up.
		_ = x.all.store.Delete(storeKey(x.number, sessionValue), storeKey(x.number, positionValue), storeKey(x.number, leaseSetValue))
	}
}

// farFromSaved is after how many messages of the remote its tag set is stored again,
// so that a successor has not far to go.
const farFromSaved = 4096

// keepPosition stores that a message came in a tag set, so that no successor opens it
// again. Those that it overtook are lost to a successor.
func (x *Session) keepPosition(in *inbound, before int, now time.Time) error {
	if !x.all.lasting || in.next() == before {
		return nil
	}
	if before/farFromSaved != in.next()/farFromSaved && x.saver.busy == nil {
		x.save(x.pair)
	}
	x.positions = x.appendPositions(x.positions[:0], now)
	return x.all.store.Put(storeKey(x.number, positionValue), x.positions, false)
}
