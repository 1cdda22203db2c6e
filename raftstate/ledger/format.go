package ledger

// Version is the newest version of commands and snapshots that this package reads and writes. It
// also reads all earlier ones.
//
// A command is created with the lowest version that supports its operation. raftstate.Store.Apply
// writes it with the version of WriteVersion.
const Version = 9

// BaseVersion is the version that a cluster switches to as soon as all members can read it. The
// cluster switches to a later version only when a command requires it.
const BaseVersion = 2
