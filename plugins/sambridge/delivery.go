package sambridge

import (
	"context"
	"time"

	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/retry"
)

// A program may exit right after its last write. That data is then still in its sockets, or not yet acknowledged, so a
// closed session's streams and its Destination continue until it has arrived.

const (
	// settleTimeout is how long streams continue normally after their session has closed: a program that exits closes
	// all its connections simultaneously.
	settleTimeout = 300 * time.Millisecond
	// lastWriteTimeout is how long a connection may then be silent. After that its client is not exiting, and it is reset.
	lastWriteTimeout = 2 * time.Second
	// deliveryTimeout limits the delivery of a closed session's data.
	deliveryTimeout = graceful.DefaultDrainLimit
	// reopenTimeout limits it once a session with other options waits for the Destination. Clients give up after a minute.
	reopenTimeout = 45 * time.Second
	// stopTimeout limits it once the bridge is stopping. The packaged unit allows 30 s.
	stopTimeout = 20 * time.Second

	deliveryPollInterval = 50 * time.Millisecond
)

// settle waits up to settleTimeout for the streams, and then restricts them to their client's last data.
func (s *session) settle() {
	ended := make(chan struct{})
	go func() {
		s.running.Wait()
		close(ended)
	}()

	select {
	case <-ended:
	case <-time.After(settleTimeout):
	}
	s.cancel()
}

// isSending reports whether a session or its subsessions have data that their Host has not been given yet.
func (s *session) isSending() bool { return s.streams.Load() > 0 || s.resolving.Load() > 0 }

// awaitDelivery waits for the data of a closed session that has a Destination. It does not wait for acknowledgments on
// a Host that others use: the Site's, or one that the next session has taken over.
func (s *session) awaitDelivery(isShared func() bool) {
	s.b.awaitDone(time.Now().Add(deliveryTimeout), func() bool { return !s.isSending() && (isShared() || s.Hosted.Host().Idle()) })
	s.b.delivering.Add(-1)
}

// awaitDone waits until isDone reports true, until the deadline, or until the bridge's deliveries end.
func (b *Bridge) awaitDone(deadline time.Time, isDone func() bool) {
	ctx, cancel := context.WithDeadline(b.deliveries, deadline)
	defer cancel()
	for !isDone() && retry.Sleep(ctx, deliveryPollInterval) {
	}
}

// handBack gives up the Destination of a closed session. The next session can have it immediately.
func (s *session) handBack() {
	if s.onSite() {
		s.b.sessions.close(s)
		s.b.group.Go(func() { s.awaitDelivery(func() bool { return true }) })
		return
	}

	k := s.b.sessions.keep(s)
	s.b.group.Go(func() {
		s.awaitDelivery(k.isTakenOver.Load)
		s.b.sessions.dropAfter(k, s.keepTime()-time.Since(k.since))
	})
}

// keepTime returns how long a closed session's Destination stays, even if it has nothing to deliver.
func (s *session) keepTime() time.Duration {
	switch limit := s.b.cfg.Limits.KeepTime; {
	case isStopped(s.Hosted):
		return 0
	case s.isFindable() && limit > 0:
		return limit
	case s.Style != styleStream: // nothing acknowledges a datagram
		return graceful.FlushTimeout
	}
	return 0
}

// isFindable reports whether the session's Destination has been published.
func (s *session) isFindable() bool { return s.published.Load() && !s.dontPublish }

// finishDestination lets a Destination that no session will take over deliver its data.
func (s *session) finishDestination(deadline time.Time) {
	host := s.Hosted.Host()
	host.GracefulStop().SetLimit(deliveryTimeout) // this gives up on peers that have vanished
	s.b.awaitDone(deadline, func() bool { return isStopped(s.Hosted) || (!s.isSending() && host.Idle()) })
}

// limitDeliveries ends the deliveries of a stopping bridge in time. Those of a Site have had DrainSite.
func (b *Bridge) limitDeliveries() *time.Timer {
	timeout := stopTimeout
	if b.cfg.Site != nil {
		timeout = graceful.FlushTimeout
	}
	return time.AfterFunc(timeout, b.endDeliveries)
}
