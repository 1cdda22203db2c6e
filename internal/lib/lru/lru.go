// Package lru has a cache of limited size for recently used values.
//
//	var names lru.Cache[string, i2p.Destination]
//	names.Put(name, dest)
//	dest, ok := names.Get(name)
//
// It has two generations of entries in place of a list of all in the order of their use: a
// hit changes nothing, so that it costs no more than a map.
package lru

import (
	"cmp"
	"time"
)

// DefaultSize is the Size of a Cache that sets none.
const DefaultSize = 2048

// A Cache keeps the Size entries that were used last, and up to as many older ones. Its zero
// value is empty. It has no lock.
type Cache[K comparable, V any] struct {
	// Size is the number of entries in a generation.
	Size int
	// MaxAge, if set, drops entries that were not used for so long, or up to twice that.
	MaxAge time.Duration

	young, old map[K]V
	since      time.Time // of young, with a MaxAge
}

// Get returns the value of a key, if it is still there.
func (c *Cache[K, V]) Get(key K) (V, bool) {
	if v, ok := c.young[key]; ok {
		return v, true
	}
	v, ok := c.old[key]
	if ok {
		c.Put(key, v)
	}
	return v, ok
}

// GetBytes is Get for a key in a buffer that is used again. It allocates only to renew an old
// entry: the compiler converts a key in an index expression in place.
func GetBytes[V any](c *Cache[string, V], key []byte) (V, bool) {
	if v, ok := c.young[string(key)]; ok {
		return v, true
	}
	v, ok := c.old[string(key)]
	if ok {
		c.Put(string(key), v)
	}
	return v, ok
}

// Put adds an entry, or gives it another value.
func (c *Cache[K, V]) Put(key K, value V) {
	if c.young == nil || len(c.young) >= cmp.Or(c.Size, DefaultSize) || c.MaxAge > 0 && time.Since(c.since) > c.MaxAge {
		c.beginGeneration()
	}
	c.young[key] = value
}

func (c *Cache[K, V]) beginGeneration() {
	c.young, c.old = make(map[K]V), c.young
	if c.MaxAge == 0 {
		return
	}
	now := time.Now()
	if now.Sub(c.since) > 2*c.MaxAge {
		c.old = nil
	}
	c.since = now
}

// Len returns the number of entries, with those that are in both generations twice.
func (c *Cache[K, V]) Len() int { return len(c.young) + len(c.old) }
