// Package lru implements a bounded cache of recently used values.
//
//	var names lru.Cache[string, i2p.Destination]
//	names.Put(name, dest)
//	dest, ok := names.Get(name)
//
// It keeps two generations of entries instead of a list in order of use. A hit in the young
// generation modifies nothing, so it costs no more than a map lookup.
package lru

import (
	"cmp"
	"iter"
	"time"
)

// DefaultSize is used if a Cache's Size is zero.
const DefaultSize = 2048

// A Cache keeps the Size most recently used entries, and up to Size older entries. The zero value
// is an empty cache. It is not safe for concurrent use.
type Cache[K comparable, V any] struct {
	// Size is the number of entries in a generation.
	Size int
	// MaxAge, if set, evicts entries that have been unused for between one and two times this
	// duration.
	MaxAge time.Duration

	young, old map[K]V
	since      time.Time // when young was created, if MaxAge is set
}

// Get returns the value for key and reports whether it was found.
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

// GetBytes is like Get for a key in a reusable buffer. It allocates only to promote an old entry,
// because the compiler does not copy a key that is converted in an index expression.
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

// Put adds or replaces an entry.
func (c *Cache[K, V]) Put(key K, value V) {
	if c.young == nil || len(c.young) >= cmp.Or(c.Size, DefaultSize) || (c.MaxAge > 0 && time.Since(c.since) > c.MaxAge) {
		c.beginGeneration()
	}
	c.young[key] = value
}

// Delete removes the entry for key, if there is one.
func (c *Cache[K, V]) Delete(key K) {
	delete(c.young, key)
	delete(c.old, key)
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

// Len returns the number of entries. An entry that is in both generations counts twice.
func (c *Cache[K, V]) Len() int { return len(c.young) + len(c.old) }

// All yields each entry once, in no order, without marking it as used.
func (c *Cache[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		for key, value := range c.young {
			if !yield(key, value) {
				return
			}
		}
		for key, value := range c.old {
			if _, young := c.young[key]; !young && !yield(key, value) {
				return
			}
		}
	}
}
