package plugin

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
)

// A program whose handlers have deadlocked still answers pings. It is restarted once it has owed a response for
// timing.hang without any progress, and has not answered the host's own request either.

const (
	// These are fractions and multiples of timing.hang, which is a minute.
	hangSamples     = 30
	checkDivisor    = 6  // the request is sent after 10 s
	suspectDivisor  = 4  // the plugin is suspected after 15 s
	uploadFactor    = 4  // backend.HTTP lets a body pause for three minutes
	computingFactor = 10 // beyond that, a computation counts as an endless loop

	// computingShare is the part of a processor that pings and timers do not use up.
	computingShare = 0.02
	// dumpTimeout is how long a plugin may take to print its stacks.
	dumpTimeout = 3 * time.Second
	// maxRequestHead is how much of an unanswered request is kept, in bytes.
	maxRequestHead = 4 << 10
)

var errNoProgress = errors.New("plugin made no progress with its requests, and was restarted; the log has its stacks")

// A silence is a time in which a plugin owes a response, and makes no progress.
type silence struct {
	began     time.Time
	excusedAt time.Time // when visitors' work last explained it
	answered  chan struct{}
	// cancelCheck is nil until the host has sent its request.
	cancelCheck context.CancelFunc
}

func (q *silence) end() {
	if q != nil && q.cancelCheck != nil {
		q.cancelCheck()
	}
}

// progress changes whenever the plugin has sent something to anybody, or has finished a request.
func (i *instance) progress() uint64 {
	t := &i.traffic
	return t.bytesOut.Load() + t.packetsOut.Load() + i.responses.Load()
}

// watchProgress ends an instance that hangs. It runs until ctx is canceled.
func (i *instance) watchProgress(ctx context.Context) {
	var q *silence
	defer func() { q.end() }()
	interval := i.s.timing.hang / hangSamples
	var progress, received uint64
	var clearedAt time.Time
	var used time.Duration // of the processor, or frozen

	for retry.Sleep(ctx, interval) {
		lastProgress, lastReceived := progress, received
		progress = i.progress()
		received = i.traffic.bytesIn.Load()
		switch {
		case q != nil && syncs.IsClosed(q.answered):
			clearedAt = time.Now()
			fallthrough
		case progress != lastProgress:
			q.end()
			q = nil
			i.suspected.Store(false)
			i.seemsHung.Store(false)
		case q == nil && (received != lastReceived || i.owesResponse(clearedAt)):
			q = &silence{began: time.Now(), answered: make(chan struct{})}
			used = i.processes().CPUTime() + i.s.store.FrozenTime()
		case q != nil:
			lastUsed := used
			used = i.processes().CPUTime() + i.s.store.FrozenTime()
			isComputing := used-lastUsed > time.Duration(computingShare*float64(interval))
			if i.judgeSilence(ctx, q, isComputing) {
				i.quit()
				return
			}
		}
	}
}

// owesResponse reports whether the plugin may be hung although nothing has just arrived.
func (i *instance) owesResponse(since time.Time) bool {
	return i.Health() != nil || slices.ContainsFunc(i.data.allPipes(), func(p *pipe) bool { return p.request.beganAfter(since) }) ||
		(i.getState() == Running && i.s.ports.hasWaiting())
}

// judgeSilence reports whether a silence has shown that the plugin hangs.
func (i *instance) judgeSilence(ctx context.Context, q *silence, isComputing bool) bool {
	limit := i.s.timing.hang
	elapsed := time.Since(q.began)
	state := i.getState()
	if state == Running && q.cancelCheck == nil && elapsed >= limit/checkDivisor {
		ctx, q.cancelCheck = context.WithCancel(ctx)
		go i.checkResponds(ctx, q.answered)
	}
	if (isComputing && elapsed < computingFactor*limit) || i.awaitsVisitor(q.began.Add(limit/checkDivisor)) {
		q.excusedAt = time.Now()
	}
	isExcused := time.Since(q.excusedAt) < limit/suspectDivisor
	isSuspected := q.cancelCheck != nil && elapsed >= limit/suspectDivisor
	i.suspected.Store(isSuspected)
	i.seemsHung.Store(isSuspected && !isExcused)

	switch {
	case isExcused, state == Candidate: // its trial decides
		return false
	case state == Draining: // it has closed its ports, so it cannot be asked
		return isSuspected || (elapsed >= limit && i.awaitsOnlyPages())
	}
	return elapsed >= limit
}

// checkResponds closes answered unless the plugin fails to react to a new stream before ctx is canceled.
func (i *instance) checkResponds(ctx context.Context, answered chan<- struct{}) {
	ports := slices.DeleteFunc(i.Ports(), func(p trial.Port) bool { return !p.HTTP })
	if len(ports) == 0 {
		// Silence is normal in other protocols, and one visitor may occupy a simple server.
		for i.s.ports.hasWaiting() && i.traffic.streamsOpen.Load() == 0 {
			if !retry.Sleep(ctx, i.s.timing.hang/hangSamples) {
				return
			}
		}
		close(answered)
		return
	}

	for _, p := range ports {
		for !i.reactsOn(ctx, p.Number) {
			if ctx.Err() != nil {
				return
			}
		}
	}
	close(answered)
}

// reactsOn reports whether the plugin answers a request in any way, or closes its connection.
func (i *instance) reactsOn(ctx context.Context, port uint16) bool {
	began := time.Now()
	status, err := i.RequestPage(ctx, port)
	wasNotAccepted := status == 0 && err != nil && time.Since(began) >= i.s.timing.accept
	return !wasNotAccepted && !errors.Is(err, healthcheck.ErrNoResponse)
}

// awaitsVisitor reports whether a visitor's slowness can explain a silence: the plugin's data waits for the network,
// or a request that began before the given time is incomplete.
func (i *instance) awaitsVisitor(before time.Time) bool {
	return slices.ContainsFunc(i.data.allPipes(), func(p *pipe) bool {
		return p.writing.Load() || (!p.request.beganAfter(before) && p.request.isArriving(uploadFactor*i.s.timing.hang))
	})
}

// awaitsOnlyPages reports whether each open stream, if there is any, has a whole HTTP request without a response.
func (i *instance) awaitsOnlyPages() bool {
	return !slices.ContainsFunc(i.data.allPipes(), func(p *pipe) bool { return !p.request.isWhole() })
}

// quit ends a hung process with SIGQUIT, at which Go prints its goroutines.
func (i *instance) quit() {
	i.log.Error("plugin is hung; restarting it", "pid", i.pid(), "limit", i.s.timing.hang)
	i.reportStop(0)
	i.hung.Store(true)
	i.s.hungAt.Store(new(time.Now()))
	p := i.getProcess()
	p.quit()
	select {
	case <-p.exited:
	case <-time.After(dumpTimeout):
		i.kill(errNoProgress)
	}
}

// awaitsRestart reports whether a failure may end with the restart of a hung process. The live copy stays for
// that, unless a restart has just been tried.
func (i *instance) awaitsRestart() bool {
	last := i.s.hungAt.Load()
	return i.hung.Load() || (i.suspected.Load() && (last == nil || time.Since(*last) > uploadFactor*i.s.timing.hang))
}

// A pendingRequest is what a visitor has sent since the plugin last sent anything on the stream.
type pendingRequest struct {
	mu            sync.Mutex
	head          []byte
	size          int64
	began, latest time.Time
}

func (r *pendingRequest) add(b []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latest = time.Now()
	if r.size == 0 {
		r.began = r.latest
	}
	r.size += int64(len(b))
	r.head = append(r.head, b[:min(len(b), maxRequestHead-len(r.head))]...)
}

func (r *pendingRequest) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.head = r.head[:0]
	r.size = 0
	r.began = time.Time{}
}

func (r *pendingRequest) beganAfter(t time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.began.After(t)
}

// isArriving reports whether the request is incomplete, and has grown within the given time.
func (r *pendingRequest) isArriving(within time.Duration) bool {
	r.mu.Lock()
	isRecent := r.size > 0 && time.Since(r.latest) < within
	r.mu.Unlock()
	return isRecent && !r.isWhole()
}

// isWhole reports whether it is known to be a whole HTTP request.
func (r *pendingRequest) isWhole() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	head := bytes.NewReader(r.head)
	in := bufio.NewReader(head)
	request, err := http.ReadRequest(in)
	if err != nil || request.ContentLength < 0 {
		return false
	}
	headerSize := len(r.head) - head.Len() - in.Buffered()
	return r.size-int64(headerSize) >= request.ContentLength
}
