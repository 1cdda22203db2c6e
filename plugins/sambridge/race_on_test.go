//go:build race

package sambridge

// raceEnabled reports whether the race detector is on. sync.Pool then drops some of its objects, so
// allocations cannot be counted.
const raceEnabled = true
