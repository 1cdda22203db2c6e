// Package datacount says how much data a site's live copy has. A machine reports the count, the leader stores it in
// ledger.Choice, and a machine that replaces the live copy must have as much.
//
//	needed := datacount.Decode(choice.DataDirectories)
//	if brought.Covers(needed) { ... }
package datacount

// A Count has the two kinds of data. They are compared separately, so that a named file, which may be a mere template,
// never makes up for a state directory.
type Count struct {
	// StateDirs counts the services that have data in their state directory.
	StateDirs uint32
	// NamedPaths counts the paths with data that the services' settings name.
	NamedPaths uint32
}

// namedPathWeight fits a Count into the one number that clusters and backups store.
// The numbers that release 0.9 has stored count only state directories.
const namedPathWeight = 1000

// Encode returns the stored form of c. Such numbers must not be compared by size.
func (c Count) Encode() uint32 { return c.StateDirs + c.NamedPaths*namedPathWeight }

// Decode is the inverse of Encode.
func Decode(n uint32) Count {
	return Count{StateDirs: n % namedPathWeight, NamedPaths: n / namedPathWeight}
}

// Covers reports whether c has at least as much of each kind as needed.
func (c Count) Covers(needed Count) bool {
	return c.StateDirs >= needed.StateDirs && c.NamedPaths >= needed.NamedPaths
}

// Max returns the least Count that covers both a and b.
func Max(a, b Count) Count {
	return Count{StateDirs: max(a.StateDirs, b.StateDirs), NamedPaths: max(a.NamedPaths, b.NamedPaths)}
}
