package datamove

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net"
	"time"

	"github.com/onelease/onelease/internal/dirsync"
)

// A Source is the machine that has the data.
type Source struct {
	Offer
	// Dirs has the state directory of each of the Services.
	Dirs []string
	// Stop returns once nothing writes to the Dirs any more.
	Stop func(context.Context) error
	// Progress must not block.
	Progress func(Progress)
}

// A Step is a part of a move.
type Step int

// The steps, in their order. Visitors wait from Stopping on.
const (
	Preparing Step = iota
	Copying
	Stopping
	Resending
	Trying
)

// Progress describes a move.
type Progress struct {
	Step Step
	// Read is how many bytes the current pass has compared, and Sent how many of all passes have differed.
	Read, Sent int64
}

// The copy is repeated while the site serves, as long as that shortens the pause.
const (
	shortPass = time.Second
	maxPasses = 8
)

// Send returns nil once the receiver has the final data on its disk, and has started the plugins on it. It closes conn.
func Send(ctx context.Context, conn net.Conn, source Source) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s := &sender{Source: source, ctx: ctx, link: newLink(ctx, conn), done: make(chan struct{}, 1), closed: make(chan struct{})}
	for _, dir := range source.Dirs {
		s.dirs = append(s.dirs, dirsync.NewSender(dir))
	}
	go func() {
		defer close(s.closed)
		cancel(s.readReplies())
	}()

	err := s.run()
	if errors.As(err, new(linkError)) { // the receiver may have sent the reason
		<-s.closed
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// A linkError is the failure of a write to the connection.
type linkError struct{ error }

type sender struct {
	Source
	ctx      context.Context
	link     *link
	dirs     []*dirsync.Sender // readReplies uses them until the first reply is done
	done     chan struct{}     // a reply is complete
	closed   chan struct{}     // readReplies has returned
	progress Progress
	// peerVersion is valid once the first reply is done.
	peerVersion int
}

func (s *sender) readReplies() error {
	for isDescribed := false; ; {
		f, err := s.link.receive()
		switch {
		case err != nil:
			return err
		case f.Done:
			if !isDescribed {
				s.peerVersion = f.Version
			}
			isDescribed = true
			select {
			case s.done <- struct{}{}:
			default:
				return errors.New("the receiver has replied without a request")
			}
		case isDescribed || f.Change == nil || f.Service < 0 || f.Service >= len(s.dirs):
			return errors.New("the receiver has sent an unexpected message")
		default:
			if err := s.dirs[f.Service].Learn(f.Change); err != nil {
				return err
			}
		}
	}
}

func (s *sender) run() error {
	s.enter(Preparing)
	if err := s.request(&frame{Offer: &s.Offer, Version: version}); err != nil {
		return err
	}
	if err := s.copyInUse(); err != nil {
		return err
	}

	s.enter(Stopping)
	if err := s.Stop(s.ctx); err != nil {
		return err
	}

	s.enter(Resending)
	if err := s.pass((*dirsync.Sender).Finish); err != nil {
		return err
	}

	s.enter(Trying)
	return s.request(&frame{Finish: true})
}

// copyInUse sends the data while the plugins run, until little changes during a pass, or that stops shrinking.
func (s *sender) copyInUse() error {
	previous := int64(math.MaxInt64)
	for range maxPasses {
		began, before := time.Now(), s.progress.Sent
		s.enter(Copying)
		if err := s.pass((*dirsync.Sender).Send); err != nil {
			return err
		}
		if err := s.request(&frame{Sync: true}); err != nil {
			return err
		}

		sent := s.progress.Sent - before
		hasShrunk := sent < previous-previous/4
		if time.Since(began) < shortPass || !hasShrunk {
			return nil
		}
		previous = sent
	}
	return nil
}

func (s *sender) enter(step Step) {
	s.progress.Step = step
	s.progress.Read = 0
	s.Progress(s.progress)
}

type passMethod func(*dirsync.Sender, context.Context, func(*dirsync.Change) error, func(int)) error

func (s *sender) pass(method passMethod) error {
	read := func(bytes int) {
		s.progress.Read += int64(bytes)
		s.Progress(s.progress)
	}
	for i, dir := range s.dirs {
		emit := func(c *dirsync.Change) error {
			if err := checkStorable(s.peerVersion, s.Dirs[i], c); err != nil {
				return err
			}
			s.progress.Sent += int64(len(c.Data))
			return s.send(&frame{Change: c, Service: i})
		}
		if err := method(dir, s.ctx, emit, read); err != nil {
			return err
		}
	}
	return nil
}

func (s *sender) send(f *frame) error {
	if err := s.link.send(f); err != nil {
		return linkError{err}
	}
	return nil
}

// request sends a frame, and waits for the end of its reply.
func (s *sender) request(f *frame) error {
	if err := s.send(f); err != nil {
		return err
	}
	select {
	case <-s.done:
		return nil
	case <-s.closed:
	}

	select {
	case <-s.done: // the receiver closes the connection after its last reply
		return nil
	default:
		return context.Cause(s.ctx)
	}
}
