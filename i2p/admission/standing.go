package admission

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lru"
)

// A new Destination costs an attacker nothing, so a limit for each visitor stops only the careless.
// But an attacker cannot fake a past. When something is full, visitors are therefore ranked by
// how long they have been known, and by how much of it they hold.

// historySize is the number of served visitors that a History is guaranteed to keep.
const historySize = 32 << 10

// A History remembers when visitors were first served. The zero value is empty. It is safe for
// concurrent use.
type History struct {
	mu    sync.Mutex
	since lru.Cache[i2p.Hash, time.Time]
}

// Served records that a visitor has been served.
func (h *History) Served(visitor i2p.Hash) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.since.Size = historySize
	if _, known := h.since.Get(visitor); !known {
		h.since.Put(visitor, time.Now())
	}
}

// Since returns when a visitor was first served, or the zero time for a newcomer.
func (h *History) Since(visitor i2p.Hash) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	since, _ := h.since.Get(visitor)
	return since
}

// A Standing is a visitor's position in the contest for a full resource.
type Standing struct {
	// KnownSince is zero for a newcomer.
	KnownSince time.Time
	// Held is how much of the resource the visitor holds, and HeldSince since when.
	Held      int
	HeldSince time.Time
}

const (
	// seniorShare is how many times as much a visitor may hold as one that has been known for a
	// shorter time. A browser opens 6 to 8 connections.
	seniorShare = 8
	// newcomerGrace is how long a newcomer is safe from others that hold as little.
	newcomerGrace = 10 * time.Second
	// Sample is the number of holders to consider for displacement. That bounds the work of each
	// attempt, and a flood that fills a resource also fills the sample.
	Sample = 64
)

// Known reports whether the visitor has been served before.
func (s Standing) Known() bool { return !s.KnownSince.IsZero() }

func (s Standing) seniorTo(other Standing) bool {
	if !s.Known() || !other.Known() {
		return s.Known()
	}
	return s.KnownSince.Before(other.KnownSince)
}

// Before reports whether s is served before other: known visitors first, then those that hold less,
// then those known for longer.
func (s Standing) Before(other Standing) bool {
	switch {
	case s.Known() != other.Known():
		return s.Known()
	case s.Held != other.Held:
		return s.Held < other.Held
	}
	return s.seniorTo(other)
}

// Displaces reports whether s, which wants that much more, may take it from holder.
func (s Standing) Displaces(holder Standing, want int) bool {
	total := s.Held + want
	switch {
	case s.seniorTo(holder):
		return total <= seniorShare*holder.Held
	case holder.seniorTo(s):
		return seniorShare*total < holder.Held
	case total < holder.Held:
		return true
	}
	return !holder.Known() && s.Held < holder.Held && time.Since(holder.HeldSince) >= newcomerGrace
}
