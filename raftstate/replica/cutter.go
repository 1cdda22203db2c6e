package replica

import (
	"context"
	"errors"
	"time"

	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/replica/changes"
)

const (
	// idleInterval is the time between cuts that nobody waits for. They freeze for at most one part in idleShare.
	idleInterval = time.Second
	idleShare    = 10

	// freezeTimeout limits the wait for processes to finish their system calls, which may be writes to a slow disk.
	freezeTimeout = disk.HangTimeout

	// A cut that is disturbed is attempted this often.
	maxAttempts  = 5
	attemptDelay = 20 * time.Millisecond
)

// Stats are the figures of a Holder.
type Stats struct {
	// Cuts and Bytes count what it has committed. Each other member has received those bytes.
	Cuts, Bytes int64
	// Frozen is the time for which it has stopped the program.
	Frozen time.Duration
	// Busiest is the file with the most changed blocks in the last cut that had any.
	Busiest string
	// Missed counts the daily comparisons that have found, and repaired, an unnoticed change.
	Missed int
	// ComparesContent means that the file system makes each Sync beside an open writer cost a cut.
	ComparesContent bool
	// Err is that of the last round.
	Err error
}

// A cutter is the goroutine that makes a Holder's cuts.
type cutter struct {
	*Holder
	tracker *changes.Tracker
	freeze  Freeze

	restUntil time.Time // for cuts that nobody waits for
	auditAt   time.Time
}

func (c *cutter) run(stop <-chan struct{}) {
	defer c.tracker.Close()
	c.auditAt = time.Now().Add(auditInterval)
	ticker := time.NewTicker(idleInterval)
	defer ticker.Stop()

	for c.Err() == nil {
		isDue := false
		select {
		case <-c.ctx.Done():
			return
		case <-stop:
			return
		case <-c.wake:
		case <-ticker.C:
			isDue = c.tick()
		}

		if r, label := c.beginRound(isDue); r != nil {
			c.restUntil = time.Now()
			r.err = c.cutAndCommit(label)
			c.endRound(r)
		}
	}
}

// tick reports whether a cut is due although nobody waits.
func (c *cutter) tick() bool {
	c.tracker.Sweep()
	now := time.Now()
	if now.Before(c.restUntil) {
		return false
	}
	if now.Before(c.auditAt) {
		return c.tracker.Changed() || c.Stats().Err != nil // only a success clears the error
	}

	c.auditAt = now.Add(auditInterval)
	c.tracker.Audit()
	return true
}

func (c *cutter) beginRound(isDue bool) (r *round, label string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case !c.isCutting:
	case c.next != nil:
		c.running = c.next
		c.next = nil
	case isDue:
		c.running = &round{done: make(chan struct{})}
	}
	return c.running, c.label
}

func (c *cutter) endRound(r *round) {
	comparesContent := c.tracker.ComparesContent()
	if r.err != nil && c.Stats().Err == nil && c.Err() == nil {
		c.m.config.Logger.Error("cannot copy the replicated data; no reply leaves meanwhile", "err", r.err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = nil
	c.stats.Err = r.err
	c.stats.ComparesContent = comparesContent
	close(r.done)
}

func (c *cutter) cutAndCommit(label string) error {
	for attempt := 1; ; attempt++ {
		err := c.attempt(label)
		if !errors.Is(err, changes.ErrUnsettled) || attempt == maxAttempts {
			return err
		}
		if !retry.Sleep(c.ctx, attemptDelay) {
			return c.Err()
		}
	}
}

func (c *cutter) attempt(label string) error {
	spool := newSpool(c.m.files, &c.m.config)
	defer spool.close()
	spool.encoder.Epoch = c.epoch // the tree may already have a successor's

	result, err := c.cut(spool)
	if errors.Is(err, changes.ErrVanished) || errors.Is(err, changes.ErrWatch) || errors.Is(err, ErrDamaged) {
		c.end(err)
	}
	if err != nil {
		return err
	}

	// The comparison is valid only if the tree still was this holder's.
	head := c.m.files.tree.Head()
	if head.Epoch != c.epoch {
		c.end(ErrNotLeader)
	}
	if isEmpty := result.Ops == 0 && label == head.Label; isEmpty || c.Err() != nil {
		return c.Err()
	}

	if err := c.commit(spool, head.Sequence, label); err != nil {
		c.end(err) // the tracker is ahead of the tree
		return c.Err()
	}
	c.record(result, spool.size)
	return nil
}

// cut freezes the program, and spools its changes.
func (c *cutter) cut(spool *spool) (changes.Result, error) {
	if err := c.m.checkRoom(0); err != nil { // later it would end the holder
		return changes.Result{}, err
	}

	ctx, cancel := context.WithTimeout(c.ctx, freezeTimeout)
	defer cancel()
	defer c.recordFreeze(time.Now())
	thaw, err := c.freeze(ctx)
	if err != nil {
		return changes.Result{}, err
	}
	defer thaw()
	return c.tracker.Cut(spool.encoder.Add)
}

func (c *cutter) recordFreeze(start time.Time) {
	took := time.Since(start)
	c.restUntil = c.restUntil.Add(idleShare * took)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats.Frozen += took
}

// commit proposes a cut's entries, which follow the one with the given sequence number, and waits until they are applied.
func (c *cutter) commit(spool *spool, sequence uint64, label string) error {
	awaitApplied := func(lag uint64) error {
		return c.m.awaitAsLeader(c.ctx, c.term, func() bool {
			head := c.m.files.tree.Head()
			return head.Epoch == c.epoch && head.Sequence+lag >= sequence
		})
	}

	err := spool.finish(label, func(entry []byte) error {
		sequence++
		if err := awaitApplied(maxInFlight); err != nil {
			return err
		}
		c.m.raft.Apply(entry, 0)
		return nil
	})
	if err != nil {
		return err
	}
	return awaitApplied(0)
}

func (c *cutter) record(result changes.Result, size int64) {
	if len(result.Missed) > 0 {
		c.m.config.Logger.Error("repaired unnoticed changes of the replicated data", "names", result.Missed)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats.Cuts++
	c.stats.Bytes += size
	if result.Busiest != "" {
		c.stats.Busiest = result.Busiest
	}
	if len(result.Missed) > 0 {
		c.stats.Missed++
	}
}
