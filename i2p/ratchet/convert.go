package ratchet

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Convert empties and closes s, and returns its sessions as values for NewCopyStore. It is for a
// single process that becomes the first owner in a cluster. config is that owner's configuration;
// its Owner must be at least 2, and its Store is ignored.
//
// The values name the process before config.Owner as the creator of all tag sets. They are therefore
// as safe as any other copy: the new owner and each of its successors use only their own message
// numbers. Convert returns them only after the emptied store is on disk, so that no process can
// resume them a second time.
func (s *FileStore) Convert(config Config) (map[uint64][]byte, error) {
	if config.Owner < 2 {
		return nil, fmt.Errorf("convert sessions for owner %d: want at least 2", config.Owner)
	}
	values, err := s.Take()
	if err == nil {
		err = s.Delete(slices.Collect(maps.Keys(values))...)
	}
	if err = errors.Join(err, s.Close()); err != nil { // Close syncs the file
		return nil, fmt.Errorf("convert sessions: %w", err)
	}
	creator := config.Owner - 1
	config.Owner = 0
	config.Store = NewCopyStore(values)
	loaded, err := New(config)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(values, func(key uint64, _ []byte) bool { return IsSession(key) })
	loaded.mu.Lock()
	loaded.owner = creator
	loaded.mu.Unlock()
	resumed := map[uint64]bool{}
	for _, x := range loaded.All() {
		values[storeKey(x.number, sessionValue)] = x.stateAsCreator()
		resumed[x.number] = true
	}
	maps.DeleteFunc(values, func(key uint64, _ []byte) bool { return key&3 == positionValue && !resumed[key>>2] })
	return values, nil
}

// stateAsCreator encodes x as if this process had created all of its tag sets.
func (x *Session) stateAsCreator() []byte {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, p := range append([]*pair{x.pair}, x.otherPairs...) {
		if p != nil {
			p.out.share = creatorShare
			p.sending.share = creatorShare
		}
	}
	for _, in := range x.initiators {
		in.initiator.share = creatorShare
	}
	return x.state(nil, chain{})
}
