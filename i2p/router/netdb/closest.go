package netdb

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/internal/traits"
)

// IsFloodfill reports whether a router claims to be a floodfill, and has the X25519 key that
// lookups and stores are encrypted for.
func IsFloodfill(ri *i2p.RouterInfo) bool {
	_, ok := ri.Identity.EncryptionKey()
	return ok && strings.Contains(ri.Options["caps"], "f")
}

// eligibleFloodfill applies i2pd's requirements: any tunnel endpoint must be able to connect.
func eligibleFloodfill(ri *i2p.RouterInfo, a traits.Addresses) bool {
	return a.Transports&traits.IPv4 != 0 && !strings.ContainsAny(ri.Options["caps"], "UH") && traits.VersionAtLeast(ri, 0, 9, 62)
}

// RoutingKey returns the position of key among the floodfills on the day of t (UTC).
func RoutingKey(key i2p.Hash, t time.Time) i2p.Hash {
	return sha256.Sum256(t.UTC().AppendFormat(key[:len(key):len(key)], "20060102"))
}

// compareDistance orders a and b by their XOR distance from target.
func compareDistance(target, a, b i2p.Hash) int {
	for i := range target {
		if a[i] != b[i] {
			return cmp.Compare(a[i]^target[i], b[i]^target[i])
		}
	}
	return 0
}

// Floodfills returns the floodfills that are not in except, sorted by increasing distance from
// today's routing key for key.
func (db *Database) Floodfills(key i2p.Hash, except map[i2p.Hash]bool) []*i2p.RouterInfo {
	target := RoutingKey(key, db.config.Now())
	db.mu.RLock()
	all := make([]*i2p.RouterInfo, 0, len(db.floodfills))
	for hash, e := range db.floodfills {
		if !except[hash] {
			all = append(all, e.info)
		}
	}
	db.mu.RUnlock()
	slices.SortFunc(all, func(a, b *i2p.RouterInfo) int { return compareDistance(target, a.Hash(), b.Hash()) })
	return all
}

// A record tracks how a floodfill has responded to us.
type record struct {
	repliedAt time.Time
	failures  int       // timeouts since the last reply
	failedAt  time.Time // time of the last timeout
}

const (
	// A floodfill is avoided for failurePenalty after a timeout. The penalty doubles with each
	// further timeout.
	failurePenalty = 2 * time.Minute
	maxDoublings   = 6
	// Fewer than failureThreshold timeouts may be chance losses.
	failureThreshold = 3

	// A fork with fewer usable floodfills than forkMinimum copies those of its parent.
	forkMinimum        = 20
	forkExpireInterval = 10 * time.Minute
)

// update changes the record of a floodfill, if it is in the database.
func (db *Database) update(floodfill i2p.Hash, change func(r *record, now time.Time)) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if e := db.floodfills[floodfill]; e != nil {
		change(&e.record, db.config.Now())
	}
}

func (r *record) noteReply(now time.Time) {
	r.repliedAt = now
	r.failures = 0
}

// noteTimeout records that a query got no reply, unless a later one has had one.
func (r *record) noteTimeout(sentAt time.Time) {
	if !r.repliedAt.After(sentAt) {
		r.failedAt = sentAt
		r.failures++
	}
}

// maintainFork expires and refills a fork.
func (db *Database) maintainFork() {
	db.mu.RLock()
	due := db.config.Now().Sub(db.expiredAt).Abs() > forkExpireInterval
	db.mu.RUnlock()
	if due {
		db.Expire()
	}
	if _, usable := db.Usable(); usable >= forkMinimum {
		return
	}
	db.parent.mu.RLock()
	defer db.parent.mu.RUnlock()
	for _, e := range db.parent.floodfills {
		// The record is not copied, because a floodfill controls whether it replies to the router.
		_ = db.insert(entry{Addresses: e.Addresses, info: e.info, eligible: e.eligible}) // may be known already
	}
}

// A standing is a floodfill's preference class. Within a class, the closest floodfill is preferred.
type standing int

const (
	good    standing = iota
	suspect          // failed recently, or not seen for a day
	ineligible
)

// A selection yields the floodfills for one lookup or store, each at most once.
type selection struct {
	db     *Database
	target i2p.Hash
	store  bool
	used   map[i2p.Hash]bool
	// networks counts the networks of the used floodfills. Only one floodfill per network is used,
	// so that one operator cannot occupy all positions around a key.
	networks traits.Census
	// referrals holds the floodfills that replies referred to, including those that db had no room
	// for.
	referrals map[i2p.Hash]*entry
	// within, if set, limits the choice.
	within func(floodfill i2p.Hash) bool
}

func (db *Database) selection(key i2p.Hash) *selection {
	return db.selectionAt(RoutingKey(key, db.config.Now()))
}

func (db *Database) selectionAt(routingKey i2p.Hash) *selection {
	return &selection{
		db:        db,
		target:    routingKey,
		used:      map[i2p.Hash]bool{},
		networks:  traits.Census{},
		referrals: map[i2p.Hash]*entry{},
	}
}

// use excludes a floodfill and its networks from further choices.
func (s *selection) use(ri *i2p.RouterInfo) {
	s.used[ri.Hash()] = true
	s.networks.Add(s.db.newEntry(ri).Addresses, 1)
}

// addReferral adds a router that a reply referred to, and reports whether it is worth querying.
func (s *selection) addReferral(ri *i2p.RouterInfo) bool {
	e := s.db.newEntry(ri)
	if e.eligible {
		s.referrals[ri.Hash()] = &e
	}
	return e.eligible && s.available(&e)
}

func (s *selection) available(e *entry) bool {
	return !s.used[e.info.Hash()] && s.networks.Max(e.Addresses) == 0
}

// next returns the closest unused floodfill of the best standing, or nil.
func (s *selection) next(route Route) *i2p.RouterInfo {
	if s.db.parent != nil && len(s.used) == 0 {
		s.db.maintainFork()
	}
	now := s.db.config.Now()
	s.db.mu.RLock()
	defer s.db.mu.RUnlock()
	var best *i2p.RouterInfo
	var bestStanding standing
	consider := func(hash i2p.Hash, e *entry) {
		closer := best == nil || compareDistance(s.target, hash, best.Hash()) < 0
		if (!closer && bestStanding == good) || !s.available(e) || (route.Reachable != nil && !route.Reachable(e.info)) {
			return
		}
		if s.within != nil && !s.within(hash) {
			return
		}
		if st := s.standing(e, now); best == nil || st < bestStanding || (st == bestStanding && closer) {
			best, bestStanding = e.info, st
		}
	}
	for hash, e := range s.db.floodfills {
		consider(hash, e)
	}
	for hash, e := range s.referrals {
		if s.db.floodfills[hash] == nil {
			consider(hash, e)
		}
	}
	if best != nil {
		s.use(best)
	}
	return best
}

func (s *selection) standing(e *entry, now time.Time) standing {
	switch {
	case !e.eligible:
		return ineligible
	case s.store && s.db.networks.Crowded(e.Addresses):
		return suspect
	case s.referrals[e.info.Hash()] != nil && e.failures < failureThreshold:
		return good // another floodfill reports that it is running
	case e.seemsGone(now):
		return suspect
	}
	return good
}

// seemsGone reports whether a floodfill has failed recently, or has not been seen for a day.
func (e *entry) seemsGone(now time.Time) bool {
	penalised := e.failures > 0 && now.Sub(e.failedAt).Abs() < failurePenalty<<min(e.failures-1, maxDoublings)
	return penalised || e.age(now) > maxAge
}
