// Package solo keeps the state of a single balancer in one file, for programs without raft. Its
// Store is a balancer.Store that leads from Open to Close.
//
//	store, err := solo.Open("/var/lib/site")
//	b, err := balancer.New(balancer.Config{Keys: keys, Store: store})
//	...
//	defer store.Close()
//
// It gives the same guarantee as raftstate: when Apply returns, the command is on disk, so that the
// seq and published of LeaseSets increase across restarts, crashes and power failures. Each commit
// writes the whole state to a new file that replaces the old one, so there is no log. The state of
// a service on a few routers takes a few kilobytes and changes a few times a minute.
//
// Each Open begins a new term, so that frontends can order the LeaseSets of two runs like those of
// two leaders.
//
// Memory returns a Store that writes nothing, for a Destination that lasts only as long as the
// process. To open the same Destination again, the caller must know the date of its last LeaseSet.
//
// This package is unsupported: any release may change, move or delete it.
//
// # The file
//
// ledger.bin consists of a 16-byte magic, the file's version (1 byte), the term (8 bytes, big
// endian), a statepb.Snapshot, and the SHA-256 of all preceding bytes. The process that uses the
// directory holds a lock on the file "lock". The file "state-required" records that there has
// been a state: until it is deleted, a missing ledger.bin is an error.
//
// A directory belongs to one kind of balancer: Open refuses one with raft state, and raftstate
// refuses one with a ledger.bin. A new state next to the existing one would not know which
// LeaseSets were published.
package solo
