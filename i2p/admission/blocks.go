package admission

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/onelease/onelease/i2p"
)

// ErrNotBlocked is the error for lifting a block that does not exist.
var ErrNotBlocked = errors.New("the visitor is not blocked")

// CheckBlockTime returns an error unless d can be the length of a block. Zero means for good.
func CheckBlockTime(d time.Duration) error {
	const tenYears = 3653 * 24 * time.Hour
	if d != 0 && (d < time.Second || d > tenYears) {
		return fmt.Errorf("block of %v: want 1s to ten years, or 0 for good", d)
	}
	return nil
}

// Blocks holds the visitors that an operator has blocked, each with the end of its block. The zero
// time means for good. A Blocks value is shared, and never modified.
type Blocks map[i2p.Hash]time.Time

// Has reports whether a visitor is blocked now.
func (b Blocks) Has(visitor i2p.Hash) bool {
	until, listed := b[visitor]
	return listed && (until.IsZero() || time.Now().Before(until))
}

// Current returns a copy of b without the blocks that have expired.
func (b Blocks) Current() Blocks {
	current := Blocks{}
	maps.Copy(current, b)
	maps.DeleteFunc(current, func(visitor i2p.Hash, _ time.Time) bool { return !b.Has(visitor) })
	return current
}
