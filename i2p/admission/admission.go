// Package admission decides which visitors are served: by access list, by the rate at which they
// open streams and, when a resource is full, by their standing. Streams, SAM sessions, plugins and the
// proxy service share it.
//
// This package is unsupported: any release may change, move or delete it.
package admission

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lru"
)

// A List is a set of visitors.
type List map[i2p.Hash]bool

// ParseList parses b32 addresses and base64 hashes of Destinations.
func ParseList(names []string) (List, error) {
	list := make(List, len(names))
	for _, name := range names {
		hash, err := ParseVisitor(strings.TrimSpace(name))
		if err != nil {
			return nil, err
		}
		list[hash] = true
	}
	return list, nil
}

// ParseVisitor parses one entry of a List.
func ParseVisitor(name string) (i2p.Hash, error) {
	if hash, err := i2p.ParseBase32(name); err == nil || strings.HasSuffix(name, ".i2p") {
		return hash, err
	}
	raw, err := i2p.Base64.DecodeString(name)
	if err != nil || len(raw) != i2p.HashSize {
		return i2p.Hash{}, fmt.Errorf("%.20q: want hashes in base64 or b32 addresses", name)
	}
	return i2p.Hash(raw), nil
}

// Rates are the maximum numbers of new streams per minute, hour and day. Zero or less means no
// limit.
type Rates [3]int

var periods = [len(Rates{})]time.Duration{time.Minute, time.Hour, 24 * time.Hour}

// maxVisitors is the number of recent visitors whose counts are guaranteed to be kept.
const maxVisitors = 8192

// A Limiter counts new streams in fixed periods. The zero value admits every stream. It is not safe
// for concurrent use.
type Limiter struct {
	// Each limits each visitor, and Total all visitors together.
	Each, Total Rates

	total    counts
	started  bool
	visitors lru.Cache[i2p.Hash, *counts]
}

// Allow counts a new stream and returns true, unless the stream would exceed a limit. The argument
// now is the time elapsed since an arbitrary fixed instant.
func (l *Limiter) Allow(visitor i2p.Hash, now time.Duration) bool {
	if !l.started {
		// On a busy site each period starts when the previous one ends, so the period boundaries
		// would reveal when the process started. A first period of random extra length shifts the
		// boundaries, and never admits more than the limit.
		l.started = true
		for i, length := range periods {
			l.total.end[i] = now + length + rand.N(length)
		}
	}
	if !l.total.within(l.Total, now) {
		return false
	}
	if l.Each != (Rates{}) {
		c, ok := l.visitors.Get(visitor)
		if !ok {
			c = new(counts)
			l.visitors.Size = maxVisitors
			l.visitors.Put(visitor, c)
		}
		if !c.within(l.Each, now) {
			return false
		}
		c.add()
	}
	l.total.add()
	return true
}

// counts holds the numbers of streams in the current minute, hour and day.
type counts struct {
	end   [len(periods)]time.Duration
	count Rates
}

// within reports whether the counts are below limits. A new period begins with the first stream
// after the previous period has ended.
func (c *counts) within(limits Rates, now time.Duration) bool {
	ok := true
	for i, length := range periods {
		if now >= c.end[i] {
			c.end[i] = now + length
			c.count[i] = 0
		}
		ok = ok && (limits[i] <= 0 || c.count[i] < limits[i])
	}
	return ok
}

func (c *counts) add() {
	for i := range c.count {
		c.count[i]++
	}
}
