package raftstate

import (
	"errors"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/disk"
)

// Raft sends and answers heartbeats without its disk, so a node whose disk is full or hangs looks healthy. The Store
// therefore tests its directory, and times its writes. DESIGN.md gives the reasons.
//
//	working --a write takes disk.HangTimeout--> hung --the other voters can commit--> withdrawn
//	   ^---------------it finishes---------------'                                        |
//	   '-----------------------------no write is slow for slowMemory----------------------'

const (
	diskProbeInterval = 5 * time.Second
	// slowWrite is how long a write takes on a disk that may be about to hang too. It allows for a probe that began
	// later than another node's. slowMemory is how long that is remembered, which bridges the time until the next.
	slowWrite  = disk.HangTimeout - 2*diskProbeInterval
	slowMemory = disk.HangTimeout
	// blindLeaseTimeout is how long a leader continues without a majority while raft waits for the disk, and so
	// cannot check its lease.
	blindLeaseTimeout = 5 * time.Second
)

// diskHealth records whether a node can write.
type diskHealth struct {
	dir, root string // Config.Dir, and the directory whose writes count; empty in memory

	logErr, probeErr      atomic.Pointer[error] // of the last attempt; nil before the first
	slow, hung, withdrawn atomic.Bool
}

// DiskError returns why this node cannot store further commands, such as a disk that is full or hangs, or nil.
func (s *Store) DiskError() error {
	for _, last := range []*error{new(disk.Hung(s.disk.root)), s.disk.probeErr.Load(), s.disk.logErr.Load()} {
		if last != nil && *last != nil {
			return *last
		}
	}
	return nil
}

// Withdrawn reports whether this node leaves its work to the others, because its disk hangs and theirs do not.
// It does not lead then.
func (s *Store) Withdrawn() bool { return s.disk.withdrawn.Load() }

// probeDisk tests the directory until Close.
func (s *Store) probeDisk() {
	for range beat.Ticks(s.closing, diskProbeInterval) {
		err := disk.Probe(s.disk.dir)
		if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
			err = pathErr.Err // the probe's name is random
		}
		s.disk.probeErr.Store(&err)
	}
}

// watchDisk acts on writes that do not finish, until Close. It never writes itself.
func (s *Store) watchDisk() {
	var slowAt, askedAt time.Time
	for now := range beat.Ticks(s.closing, time.Second) {
		waited := disk.Waited(s.disk.root)
		if waited >= slowWrite {
			slowAt = now
		}
		s.disk.slow.Store(now.Sub(slowAt) < slowMemory)
		s.disk.hung.Store(waited >= disk.HangTimeout)

		switch {
		case s.Withdrawn() && !s.disk.slow.Load():
			s.disk.withdrawn.Store(false)
			s.logger.Info("disk works again")
		case !s.Withdrawn() && s.disk.hung.Load() && now.Sub(askedAt) >= diskProbeInterval:
			askedAt = now
			s.withdrawIfDispensable()
		}

		isCutOff := waited >= blindLeaseTimeout && !s.isFollowedSince(now.Add(-blindLeaseTimeout))
		if s.Withdrawn() || isCutOff {
			s.resign()
		}
		if s.hasUnreportedLeader() {
			s.notify()
		}
	}
}

func (s *Store) withdrawIfDispensable() {
	if s.othersCanCommit() {
		s.disk.withdrawn.Store(true)
		s.logger.Error("disk hangs; leaving this node's work to the others", "dir", s.disk.root)
	}
}

// othersCanCommit reports whether the other voters have a majority with working disks. It asks them. A voter that
// does not respond counts if another one hears a candidate, since it may only be cut off from this node.
func (s *Store) othersCanCommit() bool {
	if s.transport == nil {
		return false
	}
	members, _ := s.Members() // none once the store is closed
	replies := make(chan *hello, len(members))
	asked := 0
	for _, m := range members {
		if m.Voter && !m.Self {
			asked++
			go func() {
				peer, err := s.helloFrom(s.transport.stream.ctx, m.Addr)
				if err != nil || peer.ID != m.ID {
					replies <- nil
					return
				}
				replies <- &peer
			}()
		}
	}

	missing := len(s.voterIDs())/2 + 1
	var hasSilent, hasCandidate bool
	for ; asked > 0 && missing > 0; asked-- {
		switch peer := <-replies; {
		case peer == nil:
			hasSilent = true
		case !peer.BadDisk:
			missing--
			hasCandidate = hasCandidate || peer.HearsCandidate
		}
	}
	return missing == 0 || (missing == 1 && hasSilent && hasCandidate)
}

// resign ends this node's leadership, if it leads, without raft, which may be waiting for the disk. The Transport
// sends nothing more in this term, so the others hold an election.
func (s *Store) resign() {
	if term := s.Term(); s.Leader().Self {
		s.resignedTerm.Store(term)
	}
}

// hasResigned reports whether this node has resigned in the current term.
func (s *Store) hasResigned() bool {
	term := s.resignedTerm.Load()
	return term != 0 && term == s.Term()
}

// A watchedLog records the result of each write to a log.
type watchedLog struct {
	raft.LogStore
	disk *diskHealth
}

// StoreLogs implements raft.LogStore.
func (l watchedLog) StoreLogs(entries []*raft.Log) error {
	err := disk.Write(l.disk.dir, func() error { return l.LogStore.StoreLogs(entries) })
	l.disk.logErr.Store(&err)
	return err
}

// DeleteRange implements raft.LogStore. It deletes the end of the log only if it can write. Raft v1.7.3 does
// that to replace entries, and if storing the new ones then fails, it accepts none until it is restarted.
func (l watchedLog) DeleteRange(first, last uint64) error {
	end, err := l.LastIndex()
	if err == nil && last >= end && l.disk.dir != "" {
		err = disk.Probe(l.disk.dir)
	}
	if err != nil {
		return err
	}
	return disk.Overwrite(l.disk.dir, func() error { return l.LogStore.DeleteRange(first, last) })
}

// watchedTerms times the writes of terms. Raft writes one before each vote.
type watchedTerms struct {
	raft.StableStore
	dir string
}

// SetUint64 implements raft.StableStore.
func (t watchedTerms) SetUint64(key []byte, value uint64) error {
	return disk.Overwrite(t.dir, func() error { return t.StableStore.SetUint64(key, value) })
}

var (
	_ raft.LogStore    = watchedLog{}
	_ raft.StableStore = watchedTerms{}
)
