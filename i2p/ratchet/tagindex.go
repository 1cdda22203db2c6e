package ratchet

import "sync"

const tagShards = 64

// A tagIndex finds the tag set of a message by its tag. It holds indices instead of pointers,
// because a busy Destination listens for millions of tags and the garbage collector would scan each
// pointer.
type tagIndex struct {
	shards [tagShards]tagShard

	mu   sync.RWMutex
	sets []*inbound // indexed by inbound.slot
	free []uint32
}

type tagShard struct {
	mu   sync.Mutex
	tags map[uint64]uint64 // slot of the set << 16 | number of the message
}

func (x *tagIndex) enter(set *inbound) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if last := len(x.free) - 1; last >= 0 {
		set.slot = x.free[last]
		x.free = x.free[:last]
		x.sets[set.slot] = set
		return
	}
	set.slot = uint32(len(x.sets))
	x.sets = append(x.sets, set)
}

// leave frees the slot of a set. Its tags must already have been removed.
func (x *tagIndex) leave(set *inbound) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.sets[set.slot] = nil
	x.free = append(x.free, set.slot)
}

func (x *tagIndex) add(set *inbound, number int, tag uint64) {
	shard := &x.shards[tag%tagShards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if shard.tags == nil {
		shard.tags = map[uint64]uint64{}
	}
	shard.tags[tag] = uint64(set.slot)<<16 | uint64(number)
}

func (x *tagIndex) remove(set *inbound, tag uint64) {
	shard := &x.shards[tag%tagShards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if entry, ok := shard.tags[tag]; ok && uint32(entry>>16) == set.slot {
		delete(shard.tags, tag)
	}
}

// find returns the set and the number of the message with the given tag, or nil if the tag is
// unknown.
func (x *tagIndex) find(tag uint64) (*inbound, int) {
	shard := &x.shards[tag%tagShards]
	shard.mu.Lock()
	entry, ok := shard.tags[tag]
	shard.mu.Unlock()
	if !ok {
		return nil, 0
	}
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.sets[entry>>16], int(entry & 0xffff)
}
