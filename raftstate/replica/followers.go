package replica

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// contactTimeout is how long a reply shows that a member is there.
	contactTimeout = 2 * time.Second
	// catchUpTimeout is how long the log is kept for a member that has received a snapshot.
	catchUpTimeout = time.Minute

	// A snapshot that has failed is repeated after a growing delay, since a full disk would refuse each one.
	minSnapshotDelay = 5 * time.Second
	maxSnapshotDelay = 10 * time.Minute
)

var errSnapshotDelayed = errors.New("the member is away, or has recently failed to store a snapshot")

// followers is what a leader has learned from the other members' replies. Raft does not reveal its own record.
type followers struct {
	mu   sync.Mutex
	byID map[raft.ServerID]*follower
}

type follower struct {
	repliedAt time.Time
	// match is the last entry that it has stored, as of its last reply to entries.
	match uint64

	isReceiving   bool // a snapshot
	receivedAt    time.Time
	failedAt      time.Time
	snapshotDelay time.Duration // after failedAt
}

func (f follower) isPresent() bool { return time.Since(f.repliedAt) < contactTimeout }

func (fs *followers) update(id raft.ServerID, change func(*follower)) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	if fs.byID == nil {
		fs.byID = map[raft.ServerID]*follower{}
	}
	if fs.byID[id] == nil {
		fs.byID[id] = &follower{}
	}
	change(fs.byID[id])
}

func (fs *followers) get(id raft.ServerID) (copied follower) {
	fs.update(id, func(f *follower) { copied = *f })
	return copied
}

// recordAppend notes the outcome of a request.
func (fs *followers) recordAppend(id raft.ServerID, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, err error) {
	fs.update(id, func(f *follower) {
		if err == nil {
			f.repliedAt = time.Now()
		}

		switch {
		case isHeartbeat(args):
		case err == nil && resp.Success:
			f.match = lastIndexOf(args)
		default:
			f.match = 0
		}
	})
}

func isHeartbeat(args *raft.AppendEntriesRequest) bool { return lastIndexOf(args) == 0 }

func lastIndexOf(args *raft.AppendEntriesRequest) uint64 {
	return args.PrevLogEntry + uint64(len(args.Entries))
}

// beginSnapshot returns an error if a snapshot would probably be wasted. Otherwise endSnapshot must follow.
func (fs *followers) beginSnapshot(id raft.ServerID) (err error) {
	fs.update(id, func(f *follower) {
		f.match = 0
		if !f.isPresent() || time.Since(f.failedAt) < f.snapshotDelay {
			err = errSnapshotDelayed
			return
		}
		f.isReceiving = true
	})
	return err
}

func (fs *followers) endSnapshot(id raft.ServerID, index uint64, isStored bool) {
	fs.update(id, func(f *follower) {
		f.isReceiving = false
		if !isStored {
			f.failedAt = time.Now()
			f.snapshotDelay = min(max(2*f.snapshotDelay, minSnapshotDelay), maxSnapshotDelay)
			return
		}
		f.match = index
		f.receivedAt = time.Now()
		f.snapshotDelay = 0
	})
}

// needLog reports whether a member is receiving a snapshot, or the entries that have followed it.
func (fs *followers) needLog() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	for _, f := range fs.byID {
		if f.isReceiving || time.Since(f.receivedAt) < catchUpTimeout {
			return true
		}
	}
	return false
}
