// Package sample chooses the releases and seeds of tests that take too long with all of them, and logs each choice.
// ONELEASE_FULL=1 selects the full sets.
//
//	for _, release := range sample.Last(t, releases.Since("0.13")) {
package sample

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"

	"github.com/onelease/onelease/test/released/releases"
)

// logPrefix marks the lines that the release check shows.
const logPrefix = "chosen for this run: "

const (
	defaultSeeds = 10
	fullSeeds    = 100
)

func isFull() bool { return os.Getenv("ONELEASE_FULL") == "1" }

// Last chooses the newest of the releases.
func Last(t testing.TB, all []releases.Release) []releases.Release {
	t.Helper()
	if isFull() {
		t.Logf(logPrefix+"all releases %v", all)
		return all
	}

	last := all[len(all)-1]
	t.Logf(logPrefix+"release %s", last)
	return []releases.Release{last}
}

// Seeds chooses count consecutive seeds. If first is 0, they begin at ONELEASE_SEED, or else at random. If count is 0,
// there are ten. The full set is 1 to 100.
func Seeds(t testing.TB, first, count uint64) (seeds []uint64) {
	t.Helper()
	if first == 0 {
		first = firstSeed(t)
	}
	switch {
	case count > 0:
	case isFull():
		count = fullSeeds
	default:
		count = defaultSeeds
	}

	t.Logf(logPrefix+"seeds %d to %d; repeat them with ONELEASE_SEED=%d", first, first+count-1, first)
	for i := range count {
		seeds = append(seeds, first+i)
	}
	return seeds
}

func firstSeed(t testing.TB) uint64 {
	t.Helper()
	if text := os.Getenv("ONELEASE_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("ONELEASE_SEED must be a number: %v", err)
		}
		return seed
	}
	if isFull() {
		return 1
	}
	return fullSeeds + 1 + rand.Uint64N(1e9)
}
