package download

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// A replay needs a turn to send its request, and to read faster than slowRate. One that only waits for its service
// has none, and so holds up no other:
//
//	           a turn is free               it has read little in its turn
//	waiting --------------------> running --------------------------------> slow
//	 ^  ^                            |                                        |
//	 |  '---its turn has ended-------'                                        |
//	 '------------------it reads faster than slowRate-------------------------'

// These limits leave most of an heir to its pages. DESIGN.md has their reasons.
const (
	maxReplays = 4         // turns at a time
	replayRate = 256 << 20 // of all replays together, in bytes per second
	// maxBurst is how far the replays may catch up after they have been slower than replayRate.
	maxBurst = 20 * time.Millisecond

	turnDuration = 100 * time.Millisecond
	slowRate     = 8 << 20 // in bytes per second
	// maxSlowBurst is like maxBurst, for slowRate. A server that limits its rate may send a second's data together.
	maxSlowBurst = time.Second
)

// A scheduler gives the turns to the shortest replays.
type scheduler struct {
	mu      sync.Mutex
	running []*Replay
	waiting []*Replay // shortest first
	pace    meter     // at replayRate

	lateHeaders map[uint16]time.Time // when each port's service last began a response that was not prompt
}

// A place is the scheduler's record of a replay. scheduler.mu guards it.
type place struct {
	turn chan struct{} // set while it waits, and closed when its turn begins
	pace meter         // at slowRate, while it is slow
}

// A meter compares a reader with a rate.
type meter struct {
	dueAt time.Time // when the bytes so far would have been read at that rate
}

// add counts n bytes, and returns how far the reader is ahead. It counts as at most burst behind.
func (m *meter) add(n int, rate int64, burst time.Duration) time.Duration {
	now := time.Now()
	if earliest := now.Add(-burst); m.dueAt.Before(earliest) {
		m.dueAt = earliest
	}
	m.dueAt = m.dueAt.Add(time.Duration(n) * time.Second / time.Duration(rate))
	return m.dueAt.Sub(now)
}

// add queues a replay, and returns a channel that is closed at its first turn. It returns nil if the replay could not
// finish in time behind those that precede it.
func (s *scheduler) add(r *Replay) (turn <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	total := r.left.Load()
	for _, other := range slices.Concat(s.running, s.waiting[:s.positionLocked(r)]) {
		total += other.left.Load()
	}
	if total > replayRate*int64(replayTimeout/time.Second) {
		return nil
	}
	return s.queueLocked(r)
}

// positionLocked returns the number of waiting replays that are no longer than r.
func (s *scheduler) positionLocked(r *Replay) int {
	at, _ := slices.BinarySearchFunc(s.waiting, r.left.Load()+1, func(other *Replay, size int64) int {
		return cmp.Compare(other.left.Load(), size)
	})
	return at
}

func (s *scheduler) queueLocked(r *Replay) (turn <-chan struct{}) {
	r.turn = make(chan struct{})
	turn = r.turn
	s.waiting = slices.Insert(s.waiting, s.positionLocked(r), r)
	s.startLocked()
	return turn
}

// remove forgets a replay that has ended.
func (s *scheduler) remove(r *Replay) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = without(s.running, r)
	s.waiting = without(s.waiting, r)
	s.startLocked()
}

func without(replays []*Replay, r *Replay) []*Replay {
	return slices.DeleteFunc(replays, func(other *Replay) bool { return other == r })
}

func (s *scheduler) startLocked() {
	for len(s.running) < maxReplays && len(s.waiting) > 0 {
		next := s.waiting[0]
		s.waiting = slices.Delete(s.waiting, 0, 1)
		s.running = append(s.running, next)
		close(next.turn)
		next.turn = nil

		left := next.left.Load()
		time.AfterFunc(turnDuration, func() { s.endTurn(next, left-next.left.Load()) })
	}
}

// endTurn ends a turn in which a replay has read that many bytes. A fast replay gets the next one too, unless a
// shorter one waits.
func (s *scheduler) endTurn(r *Replay, read int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = without(s.running, r)

	isFast := time.Duration(read)*time.Second/slowRate >= turnDuration
	if isFast && r.ctx.Err() == nil {
		s.queueLocked(r)
		return
	}
	s.startLocked()
}

// count records that a replay has read n bytes. It returns how long the replay must pause to keep replayRate, and the
// turn that it must then wait for, or nil.
func (s *scheduler) count(r *Replay, n int) (pause time.Duration, turn <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	pause = max(0, s.pace.add(n, replayRate, maxBurst))

	isSlow := r.turn == nil && !slices.Contains(s.running, r)
	if isSlow && r.ctx.Err() == nil {
		if r.pace.add(n, slowRate, maxSlowBurst) > 0 {
			s.queueLocked(r)
		}
		r.pace.dueAt = r.pace.dueAt.Add(pause) // the pause does not show that the service is slow
	}
	return pause, r.turn
}

// isWaiting reports whether a replay is waiting for a turn.
func (s *scheduler) isWaiting(r *Replay) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return r.turn != nil
}

func (s *scheduler) noteLateHeader(port uint16) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lateHeaders == nil {
		s.lateHeaders = map[uint16]time.Time{}
	}
	s.lateHeaders[port] = time.Now()
}

func (s *scheduler) lastLateHeader(port uint16) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lateHeaders[port]
}
