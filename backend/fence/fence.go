// Package fence holds what a cluster's backend and its Host share about one-at-a-time, apart from the
// permit's deadline. Package assembly writes it, and package host acts on it.
//
//	config.Fence = fence.New()
//
// This package is unsupported: any release may change, move or delete it.
package fence

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/inflight"
)

// ErrNotChosen is the error of whatever a machine attempts while it may not serve.
var ErrNotChosen = errors.New("this machine is not chosen: one machine serves the site at a time")

const (
	// NoticeDelay is how long a planned move waits in any case, so that a Service or a script that polls once
	// a second learns that its machine is no longer chosen.
	NoticeDelay = 1500 * time.Millisecond
	// StopTimeout is how long it waits for work in progress. That is shorter than a permit.
	StopTimeout = 8 * time.Second
)

// A Fence is the state of one backend.
type Fence struct {
	// Candidate is backend.Duty.Candidate.
	Candidate atomic.Bool
	// Work counts the calls of backend.BeginWork.
	Work inflight.Counter

	known     chan struct{}
	knownOnce sync.Once
}

// New returns the Fence of a backend that has not reached a leader yet.
func New() *Fence { return &Fence{known: make(chan struct{})} }

// Known returns a channel that is closed once a leader has announced whether all machines serve.
func (f *Fence) Known() <-chan struct{} { return f.known }

// MarkKnown closes the channel of Known.
func (f *Fence) MarkKnown() { f.knownOnce.Do(func() { close(f.known) }) }
