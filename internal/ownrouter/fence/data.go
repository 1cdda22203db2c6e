package fence

import "errors"

// ErrDataAwaited is the cause with which a plugin is stopped that must not save anything, because the operator may
// have put the live copy's data in its directory.
var ErrDataAwaited = errors.New("the live copy's data is awaited")

// A Place says where a site's live copy is, as one backend sees it.
type Place int

// The places of a live copy.
const (
	Unknown   Place = iota // no leader has responded yet
	Here                   // this backend is chosen
	Shared                 // this backend may serve with whatever data it has: it is listed, or there is no list
	Elsewhere              // another backend is chosen, and this one is not listed
	Lost                   // the chosen backend's directory is gone
)

// A LiveCopy is what the leader has reported of a site's live copy.
type LiveCopy struct {
	Place Place
	// Directories is the last DataReport.Directories of a lost copy, or nil if that is unknown.
	Directories *uint32
	// Command is the command line that chooses this backend in place of a lost copy.
	Command string
}

// A DataReport is what a backend's services reply to a LiveCopy.
type DataReport struct {
	// Directories counts the services' data, and is 0 if they have none. It is nil unless the live copy is Here.
	Directories *uint32
	// Prepared means that the live copy is Lost, and that the plugins would read their directories again if this
	// backend were chosen. LacksData means that only a command may choose it.
	Prepared, LacksData bool
}

// A DataGuard keeps a backend's services from replacing a lost live copy with empty directories.
type DataGuard interface {
	// Follow is called periodically, by one goroutine.
	Follow(LiveCopy) DataReport
}
