package netdb

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A stock router asks the seven closest floodfills that it knows, whatever their networks and however they
// have behaved (SendNextLeaseSetRequest in i2pd 2.59's Destination.cpp). Our lookups skip floodfills, so
// they also find entries that no such visitor finds. A neighbourhood tells the two apart.

const (
	// visitorQueries is the number of floodfills that a visitor asks.
	visitorQueries = 7
	// neighbourLifetime is how long a referral is remembered. A LeaseSet is published more often.
	neighbourLifetime = 15 * time.Minute
	maxNeighbours     = 4 * visitorQueries
	// firstSurveySize replies name more than visitorQueries floodfills, even if one is false.
	firstSurveySize = 4
)

var errOutOfReach = errors.New("visitors do not ask this floodfill")

// A neighbourhood holds the closest floodfills that replies have named for a key that we publish. The
// database cannot, because it has room for only a few of each network.
type neighbourhood struct {
	db     *Database
	target i2p.Hash  // the routing key
	usedAt time.Time // guarded by Client.mu

	mu             sync.Mutex
	neighbours     map[i2p.Hash]neighbour
	misses         int // consecutive failed verifications
	surveyedAt     time.Time
	surveyInterval time.Duration // doubles with each repeated survey
}

type neighbour struct {
	*entry
	namedAt time.Time
}

// neighbourhoodOf returns the neighbourhood of a routing key. If there is none, it returns a new one if
// create is set, and otherwise nil.
func (c *Client) neighbourhoodOf(target i2p.Hash, create bool) *neighbourhood {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.neighbourhoods, func(_ i2p.Hash, n *neighbourhood) bool { return time.Since(n.usedAt) > neighbourLifetime })
	n := c.neighbourhoods[target]
	if !create {
		return n
	}
	if n == nil {
		n = &neighbourhood{db: c.db, target: target, neighbours: map[i2p.Hash]neighbour{}}
		c.neighbourhoods[target] = n
	}
	n.usedAt = time.Now()
	return n
}

func (n *neighbourhood) compare(a, b i2p.Hash) int { return compareDistance(n.target, a, b) }

// add records a referral.
func (n *neighbourhood) add(ri *i2p.RouterInfo) {
	e := n.db.newEntry(ri)
	if !e.eligible {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.neighbours[ri.Hash()] = neighbour{&e, time.Now()}
	if len(n.neighbours) > maxNeighbours {
		delete(n.neighbours, slices.MaxFunc(slices.Collect(maps.Keys(n.neighbours)), n.compare))
	}
}

// referrals returns the floodfills that were named recently.
func (n *neighbourhood) referrals() map[i2p.Hash]*entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.neighbours, func(_ i2p.Hash, other neighbour) bool { return time.Since(other.namedAt) > neighbourLifetime })
	entries := make(map[i2p.Hash]*entry, len(n.neighbours))
	for hash, other := range n.neighbours {
		entries[hash] = other.entry
	}
	return entries
}

// reaches reports whether a visitor would ask a floodfill, if it knew all those that we know to be running.
func (n *neighbourhood) reaches(floodfill i2p.Hash) bool { return n.reach()(floodfill) }

// reach is like reaches for many floodfills. Its result takes no lock.
func (n *neighbourhood) reach() func(floodfill i2p.Hash) bool {
	known := n.referrals()
	now := n.db.config.Now()
	n.db.mu.RLock()
	for hash, e := range n.db.floodfills {
		if e.eligible && !e.seemsGone(now) {
			known[hash] = e
		}
	}
	n.db.mu.RUnlock()

	closest := slices.SortedFunc(maps.Keys(known), n.compare)
	return func(floodfill i2p.Hash) bool {
		return len(closest) < visitorQueries || n.compare(floodfill, closest[visitorQueries-1]) <= 0
	}
}

// selection returns a selection that starts at the closest floodfill.
func (n *neighbourhood) selection() *selection {
	s := n.db.selectionAt(n.target)
	s.referrals = n.referrals()
	return s
}

// noteVerification records whether a lookup has found a new entry.
func (n *neighbourhood) noteVerification(found bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.misses++
	if found {
		n.misses = 0
	}
}

// surveySize returns how many replies a survey should collect now, or 0 if none is due. A survey shows the
// key to floodfills that would not see it otherwise, so it is repeated only if spreading the entry has failed.
func (n *neighbourhood) surveySize() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.surveyedAt.IsZero():
		return firstSurveySize
	case n.misses >= 2 && time.Since(n.surveyedAt) > n.surveyInterval:
		return maxQueries
	}
	return 0
}

func (n *neighbourhood) noteSurvey() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.surveyedAt.IsZero() {
		n.surveyInterval = min(max(2*n.surveyInterval, time.Minute), neighbourLifetime)
	}
	n.surveyedAt = time.Now()
}
