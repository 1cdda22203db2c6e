package backend

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/protocol/graceful"
	"github.com/onelease/onelease/internal/protocol/pluginwire"
)

// A service that ends in http.Serve never looks at its context, and learns of a stop only from Accept or ReadFrom. It
// then saves and returns, which ends its handlers. So those calls fail only after the streams and their handlers.

// acceptedPollInterval is how often a stopping plugin looks for the streams that its service still uses.
const acceptedPollInterval = 20 * time.Millisecond

// endInputAfterStreams makes Accept and ReadFrom fail once a canceled service has closed its streams, or has had the
// time for that. limitReached is canceled when the streams have been reset.
func (n *pluginNode) endInputAfterStreams(service, limitReached context.Context) {
	canceledAt := time.Now()

	// A service that does look at its context may take a failed Accept for fatal, so it gets to close its ports first.
	retry.Sleep(limitReached, graceful.PauseLimit)
	for n.hasStreams() && retry.Sleep(limitReached, acceptedPollInterval) {
	}

	spare := graceful.DrainLimit(service) - time.Since(canceledAt)
	unfinished := n.accepted.awaitHandlers(TimeToEnd(service), spare)
	if unfinished > 0 && len(n.openListeners()) > 0 {
		n.log.Warn("ports close while requests are still being handled", "requests", unfinished,
			"hint", "close a connection once its stream has been reset")
	}
	n.endInput()
}

// hasStreams reports whether the service has an accepted stream, or can still accept one. A stopping plugin gets no others.
func (n *pluginNode) hasStreams() bool {
	open, _ := n.accepted.count()
	return open > 0 || slices.ContainsFunc(n.openListeners(), (*pluginListener).hasPending)
}

// endInput closes the listeners, and ends the reading of datagrams. A service can still send them while it saves.
func (n *pluginNode) endInput() {
	for _, l := range n.openListeners() {
		l.Close()
	}
	for _, c := range n.openPackets() {
		c.CloseRead()
	}
}

func (n *pluginNode) openListeners() []*pluginListener {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.listeners))
}

func (n *pluginNode) openPackets() []*pluginPackets {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.packets))
}

// An acceptedSet holds the accepted streams that the service has not closed, even if they have been reset. A server
// closes a stream when its handler has returned. The zero value is empty.
type acceptedSet struct {
	mu   sync.Mutex
	open map[*acceptedConn]struct{}
}

func (s *acceptedSet) add(conn *pluginwire.Conn) *acceptedConn {
	c := &acceptedConn{Conn: conn, set: s}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = make(map[*acceptedConn]struct{})
	}
	s.open[c] = struct{}{}
	return c
}

func (s *acceptedSet) remove(c *acceptedConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, c)
}

func (s *acceptedSet) count() (open, unanswered int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.open {
		if c.isUnanswered.Load() {
			unanswered++
		}
	}
	return len(s.open), unanswered
}

// awaitHandlers waits until the service has closed the streams that have been reset. It returns how many of those that
// remain are unanswered. The arguments are those of graceful.HandlerTimeouts.
func (s *acceptedSet) awaitHandlers(limit, spare time.Duration) (unfinished int) {
	unansweredTimeout, _ := graceful.HandlerTimeouts(limit, spare)
	answeredTimeout, _ := graceful.HandlerTimeouts(limit, 0) // the least, since some services never close a failed stream

	for began := time.Now(); ; time.Sleep(acceptedPollInterval) {
		open, unanswered := s.count()
		timeout := answeredTimeout
		if unanswered > 0 {
			timeout = unansweredTimeout
		}
		if open == 0 || time.Since(began) >= timeout {
			return unanswered
		}
	}
}

// An acceptedConn is a stream of an acceptedSet.
type acceptedConn struct {
	*pluginwire.Conn
	set          *acceptedSet
	isUnanswered atomic.Bool // the service has read something, and has not written since
}

func (c *acceptedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.isUnanswered.Store(true)
	}
	return n, err
}

func (c *acceptedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if n > 0 { // a handler that responds only after the reset is still at work
		c.isUnanswered.Store(false)
	}
	return n, err
}

func (c *acceptedConn) Close() error {
	c.set.remove(c)
	return c.Conn.Close()
}

func (c *acceptedConn) Reset() error {
	c.set.remove(c)
	return c.Conn.Reset()
}
