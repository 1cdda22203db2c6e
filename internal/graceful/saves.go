package graceful

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/lastwrite"
	"github.com/onelease/onelease/internal/retry"
)

// A service that ends in http.Serve returns when its ports close, and its process then exits. If it has looked at its
// context, another goroutine may still be saving. Only the times of its files show that.

// reactionTimeout is how long such a service may be saving after its streams, and after each write.
const reactionTimeout = 30 * time.Second

var errStillWriting = errors.New("its data was still being written after Serve had returned: wait for the save in Serve")

// WatchFiles names the paths at which the service may keep data.
func (o *Outcome) WatchFiles(paths ...string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, path := range paths {
		if !slices.Contains(o.paths, path) {
			o.paths = append(o.paths, path)
		}
	}
}

// UseDirectory records that a service has asked for its state directory.
func UseDirectory(service context.Context, dir string) {
	o := outcomeOf(service)
	if o == nil {
		return
	}
	o.WatchFiles(dir)

	o.mu.Lock()
	defer o.mu.Unlock()
	o.usesDirectory = true
}

// hasData reports whether the service has asked for its state directory, or has files.
func (o *Outcome) hasData() bool {
	o.mu.Lock()
	usesDirectory := o.usesDirectory
	o.mu.Unlock()
	return usesDirectory || !o.lastWrite().IsZero()
}

func (o *Outcome) lastWrite() time.Time {
	o.mu.Lock()
	paths := slices.Clone(o.paths)
	o.mu.Unlock()
	return lastwrite.Of(paths...)
}

// DeservesReaction reports whether the ports must wait for AwaitReaction. After a crash of its host the site is down
// meanwhile, so an orphan then gets that time only if it has files to save.
func (o *Outcome) DeservesReaction(isOrphan bool) bool {
	return o.HasLooked() && (!isOrphan || o.hasData())
}

// AwaitReaction waits for a save that may be running in a service whose streams have ended. It returns false if it
// gives up at the deadline, or because ctx is canceled.
func (o *Outcome) AwaitReaction(ctx context.Context, deadline time.Time) bool {
	_, isQuiet := o.awaitQuiet(ctx, time.Now(), deadline)
	return isQuiet
}

// awaitQuiet waits until reactionTimeout has passed after since, and after the last write. It returns the later of those two times.
func (o *Outcome) awaitQuiet(ctx context.Context, since time.Time, deadline time.Time) (last time.Time, isQuiet bool) {
	for last = since; ; {
		if written := o.lastWrite(); written.After(last) {
			last = written
		}

		missing := reactionTimeout - time.Since(last)
		if missing <= 0 {
			return last, true
		}
		left := time.Until(deadline)
		if left <= 0 || !retry.Sleep(ctx, min(missing, left)) {
			return last, false
		}
	}
}

// CloseAtLimit closes the ports of a service whose time is over, although it may still be saving. If closePorts reports
// that any was open, AwaitSave waits for at most timeout from now.
func (o *Outcome) CloseAtLimit(closePorts func() bool, timeout time.Duration) {
	o.mu.Lock() // Serve may return immediately
	defer o.mu.Unlock()
	if closePorts() {
		o.saveDeadline = time.Now().Add(timeout)
	}
}

// savesUntil returns the deadline from CloseAtLimit, or the zero time. The ports may belong to a service around this one.
func (o *Outcome) savesUntil() time.Time {
	if o == nil {
		return time.Time{}
	}

	o.mu.Lock()
	deadline := o.saveDeadline
	o.mu.Unlock()
	if deadline.IsZero() {
		return outcomeOf(o.service).savesUntil()
	}
	return deadline
}

// AwaitSave must be called when Serve has returned. If closed ports have made it return soon after a write, AwaitSave
// lets that save continue. A further write makes the stop unclean, since nothing shows that it was the last.
func (o *Outcome) AwaitSave() {
	deadline := o.savesUntil()
	if deadline.IsZero() || !o.HasLooked() {
		return
	}

	returnedAt := time.Now()
	last, _ := o.awaitQuiet(context.Background(), time.Time{}, deadline)
	if last.After(returnedAt) {
		o.abandon(errStillWriting)
	}
}
