package simnet

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A publisher publishes a destination's LeaseSet in the netDB according to its router's profile.
// Its zero value has published nothing.
type publisher struct {
	lastStoreAt  time.Time // time of the last store
	delayTimer   *event    // the timer of a delayed publication
	confirmTimer *event    // the timer of an unconfirmed store
	verifyTimer  *event
	excluded     map[*Floodfill]bool
	failNext     bool
	sentLeaseSet []byte // the last LeaseSet that was sent
}

// publishLocked is called for every LeaseSet that the client installs, even an unchanged one: the
// reply to a request for leases counts like any other LeaseSet (i2pd Destination.cpp, SetLeaseSet).
// It does not cancel a delayed publication; see publishDelayLocked.
func (d *destination) publishLocked() {
	if !d.public {
		return
	}
	d.net.cancelLocked(d.publisher.verifyTimer)
	d.publisher.verifyTimer = nil
	if first := d.profile().Publish.First; first > 0 {
		d.publishAfterLocked(first)
		return
	}
	d.publishNowLocked()
}

func (d *destination) publishAfterLocked(delay time.Duration) {
	d.net.cancelLocked(d.publisher.delayTimer)
	d.publisher.delayTimer = d.afterLocked(delay, func() {
		d.publisher.delayTimer = nil
		d.publishNowLocked()
	})
}

// publishNowLocked sends the LeaseSet to a floodfill unless the last store was too recent.
// While a store is unconfirmed a newer LeaseSet is ignored: the verification later finds the
// difference (i2pd Destination.cpp, Publish).
func (d *destination) publishNowLocked() {
	p := &d.publisher
	rules := &d.profile().Publish
	if d.leaseSet == nil || !d.public || (p.confirmTimer != nil && !rules.Resends) {
		return
	}
	if wait := d.publishDelayLocked(); wait > 0 {
		d.publishAfterLocked(wait)
		return
	}
	if p.failNext || len(d.tunnels) == 0 {
		p.failNext = false
		if rules.RetryUnready {
			p.sentLeaseSet = d.leaseSet
			p.excluded = nil
			d.awaitConfirmLocked()
		}
		return
	}
	d.storeLocked(d.floodfillToPublishLocked())
}

// publishDelayLocked returns how long a publication has to wait. i2pd counts whole seconds since
// the last store, and delays a premature publication by the whole interval. Its timer keeps running
// when another publication is sent in the meantime, and then publishes the same LeaseSet again.
// That counts as a store too, and delays others within the following interval.
func (d *destination) publishDelayLocked() time.Duration {
	rules := &d.profile().Publish
	last := d.publisher.lastStoreAt
	if !rules.WholeInterval {
		return time.Until(last.Add(rules.MinInterval))
	}
	if time.Now().Unix() < last.Unix()+int64(rules.MinInterval/second) {
		return rules.MinInterval
	}
	return 0
}

// floodfillToPublishLocked returns the closest floodfill that has not failed to confirm a store. If
// all have failed, it returns nil and makes them all eligible again.
func (d *destination) floodfillToPublishLocked() *Floodfill {
	for _, f := range d.net.closestLocked(d.hash) {
		if !d.publisher.excluded[f] {
			return f
		}
	}
	d.publisher.excluded = nil
	return nil
}

func (d *destination) storeLocked(f *Floodfill) {
	if f == nil {
		return
	}
	p := &d.publisher
	if p.excluded == nil {
		p.excluded = map[*Floodfill]bool{}
	}
	p.excluded[f] = true
	p.lastStoreAt = time.Now()
	p.sentLeaseSet = d.leaseSet
	token := d.awaitConfirmLocked()
	link := d.net.cfg.Link
	if link.loses(d.rng) {
		return
	}
	raw := d.leaseSet
	d.net.afterLocked(nil, link.delay(d.rng), func() { d.storedLocked(f, raw, token) })
}

// awaitConfirmLocked publishes again unless the returned event is cancelled in time.
func (d *destination) awaitConfirmLocked() *event {
	d.net.cancelLocked(d.publisher.confirmTimer)
	d.publisher.confirmTimer = d.afterLocked(d.profile().Publish.Confirm, func() {
		d.publisher.confirmTimer = nil
		d.publishAgainLocked()
	})
	return d.publisher.confirmTimer
}

// publishAgainLocked repeats an unconfirmed or unverified store.
func (d *destination) publishAgainLocked() {
	if d.profile().Publish.Resends {
		if !bytes.Equal(d.leaseSet, d.publisher.sentLeaseSet) {
			return // Java I2P kademlia/RepublishLeaseSetJob, OnRepublishFailure; FloodfillVerifyStoreJob, resend
		}
		d.publisher.lastStoreAt = time.Time{}
	}
	d.publishNowLocked()
}

// storedLocked handles a store at the floodfill, and sends the confirmation. A floodfill also
// confirms LeaseSets that it refuses.
func (d *destination) storedLocked(f *Floodfill, raw []byte, token *event) {
	if f.down {
		return
	}
	hash, err := f.storeLocked(raw)
	if err != nil {
		d.net.countLocked(d.router, func(s *Stats) { s.Refused++ })
		d.observeLocked(EventRefused, raw, err.Error())
	} else {
		d.net.countLocked(d.router, func(s *Stats) { s.Publishes++ })
		d.net.observeLocked(Event{Kind: EventPublished, Router: d.router.cfg.Name, Destination: hash, LeaseSet: raw})
	}
	d.afterLocked(d.net.cfg.Link.delay(d.rng), func() { d.confirmedLocked(token) })
}

// confirmedLocked handles a confirmation. It ignores the confirmation of an earlier store.
func (d *destination) confirmedLocked(token *event) {
	p := &d.publisher
	rules := &d.profile().Publish
	if p.confirmTimer != token {
		return
	}
	d.net.cancelLocked(p.confirmTimer)
	p.confirmTimer = nil
	p.excluded = nil
	d.verifyAfterLocked(rules.Verify + between(d.rng, rules.VerifyJitter))
}

func (d *destination) verifyAfterLocked(delay time.Duration) {
	d.net.cancelLocked(d.publisher.verifyTimer)
	d.publisher.verifyTimer = d.afterLocked(delay, func() {
		expected := d.leaseSet
		d.lookupLocked(d.hash, func(raw []byte) { d.verifiedLocked(expected, raw) })
	})
}

// verifiedLocked publishes again if the netDB's LeaseSet differs from the expected one.
func (d *destination) verifiedLocked(expected, raw []byte) {
	rules := &d.profile().Publish
	same := bytes.Equal(expected, raw)
	if !rules.VerifyBytes && raw != nil {
		same = !publishedOf(raw).Before(publishedOf(expected))
	}
	switch {
	case !same:
		d.publishAgainLocked()
	case rules.VerifyAgain > 0:
		d.verifyAfterLocked(rules.VerifyAgain)
	}
}

// publishedOf returns the date of a LeaseSet, zero if raw is malformed.
func publishedOf(raw []byte) time.Time {
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err != nil {
		return time.Time{}
	}
	return ls.Published
}

// maxLookupQueries is how many floodfills are queried for a LeaseSet (i2pd Destination.h,
// MAX_NUM_FLOODFILLS_PER_REQUEST).
const maxLookupQueries = 7

// maxLookupWaiters is how many callers may wait for one lookup.
const maxLookupWaiters = 256

// A lookup asks one floodfill after another for a LeaseSet.
type lookup struct {
	startedAt time.Time
	queries   int
	callbacks []func(raw []byte)
}

// lookupLocked looks hash up in the netDB, stores the LeaseSet, and calls done with it, or with
// nil if no floodfill has it. There is one lookup at a time for a hash; done may be nil.
func (d *destination) lookupLocked(hash i2p.Hash, done func(raw []byte)) {
	l := d.lookups[hash]
	if l == nil {
		l = &lookup{startedAt: time.Now()}
		d.lookups[hash] = l
		d.net.countLocked(d.router, func(s *Stats) { s.Lookups++ })
		defer d.queryNextLocked(hash, l)
	}
	switch {
	case done == nil:
	case len(l.callbacks) >= maxLookupWaiters:
		d.afterLocked(0, func() { done(nil) })
	default:
		l.callbacks = append(l.callbacks, done)
	}
}

// lookupForClientLocked is like lookupLocked, but applies I2CPRules.FailedLookups.
func (d *destination) lookupForClientLocked(hash i2p.Hash, done func(raw []byte)) {
	rules := &d.profile().I2CP
	if rules.FailedLookups == 0 {
		d.lookupLocked(hash, done)
		return
	}
	if d.failedLookups[hash] >= rules.FailedLookups {
		done(nil)
		return
	}
	d.lookupLocked(hash, func(raw []byte) {
		if raw == nil {
			d.countFailedLookupLocked(hash)
		}
		done(raw)
	})
}

// countFailedLookupLocked records a failure. The interval after which all failures are forgotten
// begins with the first one.
func (d *destination) countFailedLookupLocked(hash i2p.Hash) {
	if d.failedLookups == nil {
		d.failedLookups = map[i2p.Hash]int{}
		d.afterLocked(d.profile().I2CP.ForgetFailures, func() { d.failedLookups = nil })
	}
	d.failedLookups[hash]++
}

// queryNextLocked queries the next closest floodfill.
func (d *destination) queryNextLocked(hash i2p.Hash, l *lookup) {
	rules := &d.profile().Leases
	closest := d.net.closestLocked(hash)
	if l.queries >= min(maxLookupQueries, len(closest)) || time.Since(l.startedAt) > rules.LookupMax {
		d.finishLookupLocked(hash, l, nil)
		return
	}
	f := closest[l.queries]
	l.queries++
	link := d.net.cfg.Link
	if f.down || link.loses(d.rng) {
		d.afterLocked(rules.LookupTimeout, func() { d.queryNextLocked(hash, l) })
		return
	}
	d.afterLocked(link.delay(d.rng)+link.delay(d.rng), func() {
		if raw, ok := f.lookupLocked(hash); ok {
			d.finishLookupLocked(hash, l, raw)
		} else {
			d.queryNextLocked(hash, l)
		}
	})
}

func (d *destination) finishLookupLocked(hash i2p.Hash, l *lookup, raw []byte) {
	delete(d.lookups, hash)
	if raw == nil {
		d.net.countLocked(d.router, func(s *Stats) { s.NotFound++ })
	} else {
		d.storeLeaseSetLocked(raw, nil)
	}
	for _, done := range l.callbacks {
		done(raw)
	}
}

// SetName adds a name such as "forum.i2p" to all routers' address books.
func (n *Network) SetName(name string, hash i2p.Hash) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[name] = hash
}

// Resolve returns the hash of a name or a b32 address, as a router's address book does.
func (n *Network) Resolve(name string) (i2p.Hash, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.resolveLocked(name)
}

// resolveLocked returns the hash of a name or a b32 address.
func (n *Network) resolveLocked(name string) (i2p.Hash, bool) {
	if hash, ok := n.names[name]; ok {
		return hash, true
	}
	hash, err := i2p.ParseBase32(name)
	return hash, err == nil
}

// lookupLocked looks hash up for a client without a session.
func (r *Router) lookupLocked(hash i2p.Hash, done func(raw []byte)) {
	if known := r.store[hash]; known != nil {
		done(known.raw)
		return
	}
	link := r.net.cfg.Link
	r.net.afterLocked(r, link.delay(r.rng)+link.delay(r.rng), func() {
		for _, f := range r.net.closestLocked(hash) {
			if raw, ok := f.lookupLocked(hash); ok && !f.down {
				done(raw)
				return
			}
		}
		done(nil)
	})
}

// maxFuture is how far ahead the date of a LeaseSet may be for a floodfill to accept it (observed
// with i2pd).
const maxFuture = 2 * minute

// floodTo is the number of floodfills to which a floodfill forwards a new LeaseSet (i2pd
// NetDb.cpp, Flood: the three closest).
const floodTo = 3

// A Floodfill is one router of the netDB. It stores LeaseSets with a valid signature and a
// later date than the stored one, until they expire.
type Floodfill struct {
	net     *Network
	hash    i2p.Hash
	down    bool
	entries map[i2p.Hash]netDBEntry
}

type netDBEntry struct {
	raw                []byte
	published, expires time.Time
}

// Floodfills lists the network's floodfills.
func (n *Network) Floodfills() []*Floodfill {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.floodfills)
}

// Hash returns the floodfill's identity.
func (f *Floodfill) Hash() i2p.Hash { return f.hash }

// Lookup returns a copy of the LeaseSet that f has for hash.
func (f *Floodfill) Lookup(hash i2p.Hash) ([]byte, bool) {
	f.net.mu.Lock()
	defer f.net.mu.Unlock()
	raw, ok := f.lookupLocked(hash)
	return bytes.Clone(raw), ok
}

// SetDown removes f from the network, or restores it with the LeaseSets that it had.
func (f *Floodfill) SetDown(down bool) {
	f.net.mu.Lock()
	defer f.net.mu.Unlock()
	f.down = down
}

// Lookup returns a copy of the netDB's LeaseSet for hash, from the closest floodfill that has
// one.
func (n *Network) Lookup(hash i2p.Hash) ([]byte, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, f := range n.closestLocked(hash) {
		if raw, ok := f.lookupLocked(hash); ok && !f.down {
			return bytes.Clone(raw), true
		}
	}
	return nil, false
}

func (n *Network) addFloodfillsLocked() {
	for i := range n.cfg.Floodfills {
		n.floodfills = append(n.floodfills, &Floodfill{
			net:     n,
			hash:    n.routerHash(fmt.Sprintf("floodfill%d", i)),
			entries: map[i2p.Hash]netDBEntry{},
		})
	}
}

// closestLocked lists the floodfills by their distance to key. (Real routers mix the date into
// the key; within a day that makes no difference.)
func (n *Network) closestLocked(key i2p.Hash) []*Floodfill {
	sorted := slices.Clone(n.floodfills)
	slices.SortFunc(sorted, func(a, b *Floodfill) int {
		x, y := xor(a.hash, key), xor(b.hash, key)
		return bytes.Compare(x[:], y[:])
	})
	return sorted
}

func xor(a, b i2p.Hash) i2p.Hash {
	for i := range a {
		a[i] ^= b[i]
	}
	return a
}

func (f *Floodfill) lookupLocked(hash i2p.Hash) ([]byte, bool) {
	e, ok := f.entries[hash]
	if ok && !time.Now().Before(e.expires) {
		delete(f.entries, hash)
		return nil, false
	}
	return e.raw, ok
}

// storeLocked handles a LeaseSet from a router: f refuses it with an error, or stores and
// floods it.
func (f *Floodfill) storeLocked(raw []byte) (i2p.Hash, error) {
	ls, err := checkLeaseSet(raw)
	if err != nil {
		return i2p.Hash{}, err
	}
	hash := ls.Destination.Hash()
	if err := f.acceptLocked(hash, raw, ls); err != nil {
		return hash, err
	}
	sent := 0
	for _, other := range f.net.closestLocked(hash) {
		if other == f || sent == floodTo {
			continue
		}
		sent++
		f.net.afterLocked(nil, f.net.cfg.Link.delay(f.net.rng), func() {
			if !other.down {
				other.acceptLocked(hash, raw, ls)
			}
		})
	}
	return hash, nil
}

// acceptLocked stores a verified LeaseSet. A LeaseSet with the "unpublished" flag removes the entry
// instead (i2pd NetDb.cpp, AddLeaseSet2).
func (f *Floodfill) acceptLocked(hash i2p.Hash, raw []byte, ls *i2p.LeaseSet2) error {
	now := time.Now()
	old, have := f.entries[hash]
	switch {
	case ls.Published.After(now.Add(maxFuture)):
		return fmt.Errorf("LeaseSet is dated %v in the future", ls.Published.Sub(now))
	case have && !ls.Published.After(old.published):
		return fmt.Errorf("LeaseSet is not newer than the floodfill's")
	case ls.Flags&i2p.FlagUnpublished != 0 || !now.Before(ls.Expires):
		delete(f.entries, hash)
		return fmt.Errorf("LeaseSet is unpublished or expired")
	}
	f.entries[hash] = netDBEntry{raw: raw, published: ls.Published, expires: ls.Expires}
	return nil
}

// checkLeaseSet parses raw and checks its signature and dates as every router
// does (i2pd LeaseSet.cpp, ReadStandardLS2TypeSpecificPart).
func checkLeaseSet(raw []byte) (*i2p.LeaseSet2, error) {
	ls, n, err := i2p.ParseLeaseSet2(raw)
	if err != nil {
		return nil, err
	}
	if n != len(raw) {
		return nil, fmt.Errorf("LeaseSet with %d bytes after it", len(raw)-n)
	}
	if err := ls.Verify(); err != nil {
		return nil, err
	}
	latest := time.Now().Add(validFor)
	switch {
	case ls.Expires.After(latest):
		return nil, fmt.Errorf("LeaseSet expires more than %v from now", validFor)
	case ls.Published.Before(time.Now().Add(-validFor)):
		return nil, fmt.Errorf("LeaseSet was published more than %v ago", validFor)
	case slices.ContainsFunc(ls.Leases, func(l i2p.Lease) bool { return l.End.After(latest) }):
		return nil, fmt.Errorf("LeaseSet has a lease that expires more than %v from now", validFor)
	}
	return ls, nil
}
