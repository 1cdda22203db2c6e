package ratchet

import (
	"maps"
	"slices"
)

// Convert returns the values of a single process's Store as values for the first owner in a cluster, whose
// processes are numbered independently. config is what that process's own successor would pass to New,
// and owner is the Config.Owner of the cluster's. The caller must ensure that no other process resumes the
// original values.
//
// The owner gets the message numbers that this successor would have had. A session is left out if one of
// its tag sets was created more than owner processes ago, since no number can name that creator.
func Convert(config Config, owner uint64) (map[uint64][]byte, error) {
	values, err := config.Store.Take()
	if err != nil {
		return nil, err
	}
	config.Store = NewCopyStore(values)
	loaded, err := New(config)
	if err != nil {
		return nil, err
	}
	loaded.mu.Lock()
	loaded.owner = owner
	loaded.mu.Unlock()

	maps.DeleteFunc(values, func(key uint64, _ []byte) bool { return IsSession(key) })
	resumed := map[uint64]bool{}
	for _, x := range loaded.All() {
		x.mu.Lock()
		if uint64(x.latestShare()-creatorShare) <= owner {
			values[storeKey(x.number, sessionValue)] = x.state(nil, chain{})
			resumed[x.number] = true
		}
		x.mu.Unlock()
	}
	maps.DeleteFunc(values, func(key uint64, _ []byte) bool { return key&3 == positionValue && !resumed[key>>2] })
	return values, nil
}

// latestShare returns this process's share of the session's tag set that has had the most holders.
func (x *Session) latestShare() share {
	latest := creatorShare
	for _, p := range slices.Concat([]*pair{x.pair}, x.otherPairs) {
		if p != nil {
			latest = max(latest, p.out.share, p.sending.share)
		}
	}
	for _, in := range x.initiators {
		latest = max(latest, in.initiator.share)
	}
	return latest
}
