package download

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/internal/retry"
)

// The reasons for which an heir refuses a download. They are logged, so none has a part of its request.
var (
	ErrNoAnswer    = errors.New("the visitor does not answer")
	ErrNotCovered  = errors.New("the visitor has received more than the last checkpoint covers")
	ErrNotAdmitted = errors.New("the visitor is blocked, or a limit of streams is reached")
	ErrOffDuty     = errors.New("this machine is drained or unhealthy, and no other one has taken the site over")
	ErrNoService   = errors.New("no service accepts streams on the port")
	ErrNoResponse  = errors.New("the service has not begun its response in time")
	ErrResponse    = errors.New("the service's response is no download of the same length")
	ErrContent     = errors.New("the service's content or ETag differs")
	ErrBrokenOff   = errors.New("the service has broken its response off")
	ErrStreamEnded = errors.New("the stream was closed or reset")
	ErrTooSlow     = errors.New("the service cannot repeat the bytes so far within a minute")
	ErrHeirLost    = errors.New("the machine that had continued it was lost too, which the request may have caused")
	ErrBusy        = errors.New("this machine cannot reread that much within a minute")
)

// ErrPassedOn ends a Replay without a refusal, since the download goes to a further heir.
var ErrPassedOn = errors.New("the download passes to another machine")

// A Link is a streaming.Link whose downloads may continue on another backend.
type Link interface {
	// Downloads returns nil if they may not.
	Downloads() *Backend
}

// Streams is the view that a Backend has of its streaming.Stack.
type Streams interface {
	// HasDownloads reports whether an heir could continue any stream.
	HasDownloads() bool
	// ReleaseDownloads ends those streams without a reset, if there is an heir.
	ReleaseDownloads()
	// Disown ends a stream without a reset, if the owner's record supersedes its own. It also forgets such an
	// orphan, and one whose peer lacked the SYN reply.
	Disown(id uint32, owners streamrecord.Record)
}

// A Duty is what a Backend knows of its place in the cluster.
type Duty interface {
	// HasHeir reports whether another backend would continue a download now. It does not block.
	HasHeir() bool
	// HasLeader reports whether this backend would learn that its downloads have been taken. It does not block.
	HasLeader() bool
	// Serves reports whether this backend takes new visitors on a port. It does not if it is drained or unhealthy.
	Serves(port uint16) bool
}

// A Backend holds what the downloads of one backend share. It is safe for concurrent use.
type Backend struct {
	Duty
	// Unwanted receives a value when the backend has inherited a download that it does not serve. That needs
	// another owner.
	Unwanted chan struct{}

	log                *slog.Logger
	streams            atomic.Pointer[Streams]
	continued, refused atomic.Uint64
	replays            scheduler
}

// NewBackend returns a Backend without streams.
func NewBackend(duty Duty, log *slog.Logger) *Backend {
	b := &Backend{Duty: duty, Unwanted: make(chan struct{}, 1), log: log}
	b.Bind(noStreams{})
	return b
}

// Bind sets the result of Streams.
func (b *Backend) Bind(s Streams) { b.streams.Store(&s) }

// Streams returns the backend's streams.
func (b *Backend) Streams() Streams { return *b.streams.Load() }

type noStreams struct{}

func (noStreams) HasDownloads() bool                 { return false }
func (noStreams) ReleaseDownloads()                  {}
func (noStreams) Disown(uint32, streamrecord.Record) {}

// Counts holds the outcomes of inherited downloads. It is opaque, because streaming.Stats is public.
type Counts struct{ continued, refused uint64 }

// Counts returns the outcomes so far. b may be nil.
func (b *Backend) Counts() Counts {
	if b == nil {
		return Counts{}
	}
	return Counts{b.continued.Load(), b.refused.Load()}
}

// Outcomes returns how many downloads were continued, and how many were refused.
func Outcomes(c Counts) (continued, refused uint64) { return c.continued, c.refused }

// AwaitHeir waits until the successor of an owner that has resigned offers to be an heir, and reports whether it has.
func (b *Backend) AwaitHeir(ctx context.Context) bool {
	const (
		timeout      = 5 * time.Second
		pollInterval = 20 * time.Millisecond
	)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !b.HasHeir() && retry.Sleep(ctx, pollInterval) {
	}
	return b.HasHeir()
}

// NoteRefusal counts and logs a download that is reset.
func (b *Backend) NoteRefusal(reason error) {
	b.refused.Add(1)
	b.log.Info("cannot continue a download", "reason", reason)
}
