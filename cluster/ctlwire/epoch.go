package ctlwire

// In a cluster a Destination's epoch numbers its owners, and all of them have the same key.
// With a single balancer the epoch selects that key instead. When a single balancer becomes a
// cluster, its epoch moves into the upper half of the owner's number, so that the key stays the
// same. The upper half is zero in a cluster that began as one, until it loses all sessions and tunnels.

// FirstOwnerEpoch returns the epoch with which a cluster succeeds a single balancer that had reached
// keyEpoch. The single process counts as the first owner.
func FirstOwnerEpoch(keyEpoch uint64) uint64 { return keyEpoch<<32 | 1 }

// KeyEpochOf returns the offset of the sessions' key from endpoint.KeyEpoch, given an owner's number.
func KeyEpochOf(owner uint64) uint64 { return owner >> 32 }
