package backend

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/retry"
)

// A service that ends in http.Serve learns of a stop from Accept or ReadFrom. It then saves and returns, which ends its
// handlers. So those calls fail only after the streams and their handlers. If the service has looked at its context,
// they also wait for a save in another goroutine.

// acceptedPollInterval is how often a stopping plugin looks for the streams that its service still uses.
const acceptedPollInterval = 20 * time.Millisecond

// endInputWhenIdle makes Accept and ReadFrom fail once a canceled service has closed its streams and has saved, or
// has had the time for that. limitReached is canceled when the streams have been reset.
func (n *pluginNode) endInputWhenIdle(service, limitReached context.Context, outcome *graceful.Outcome, isOrphan func() bool) {
	deadline := time.Now().Add(graceful.DrainLimit(service))

	// A service that does look at its context may take a failed Accept for fatal, so it gets to close its ports first.
	retry.Sleep(limitReached, graceful.PauseLimit)
	for n.hasStreams() && retry.Sleep(limitReached, acceptedPollInterval) {
	}
	n.accepted.awaitHandlers(graceful.HandlerTimeout(TimeToEnd(service), time.Until(deadline)))

	hasSaved := true
	if outcome.DeservesReaction(isOrphan()) && n.hasInput() {
		n.log.Info("keeping ports open for 30s and while data is written, since the service uses its context and may be saving", "hint", n.closingHint())
		hasSaved = outcome.AwaitReaction(n.ctx, deadline)
	}

	if open := n.accepted.count(); open > 0 && len(n.openListeners()) > 0 {
		graceful.Abandon(service, fmt.Errorf("abandoned %s: close a connection once its stream has been reset", quantity.Of(open, "running handler")))
	}
	if hasSaved {
		n.endInput()
		return
	}
	outcome.CloseAtLimit(n.endInput, graceful.SaveTimeout/2)
}

// closingHint names the line with which a service closes its port itself.
func (n *pluginNode) closingHint() string {
	port := "ln"
	if len(n.openListeners()) == 0 {
		port = "conn"
	}
	return fmt.Sprintf("to stop sooner, add context.AfterFunc(ctx, func() { %s.Close() }), and wait in Serve for your handlers and saves", port)
}

// hasInput reports whether the service has an open port.
func (n *pluginNode) hasInput() bool { return len(n.openListeners())+len(n.openPackets()) > 0 }

// hasStreams reports whether the service has an accepted stream, or can still accept one. A stopping plugin gets no others.
func (n *pluginNode) hasStreams() bool {
	return n.accepted.count() > 0 || slices.ContainsFunc(n.openListeners(), (*pluginListener).hasPending)
}

// endInput closes the listeners, and ends the reading of datagrams. A service can still send them while it saves.
// It reports whether any port was open.
func (n *pluginNode) endInput() (wasOpen bool) {
	wasOpen = n.hasInput()
	for _, l := range n.openListeners() {
		l.Close()
	}
	for _, c := range n.openPackets() {
		c.CloseRead()
	}
	return wasOpen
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

func (s *acceptedSet) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.open)
}

// awaitHandlers waits until the service has closed the streams that have been reset.
func (s *acceptedSet) awaitHandlers(timeout time.Duration) {
	deadline := time.Now().Add(timeout)
	for s.count() > 0 && time.Now().Before(deadline) {
		time.Sleep(acceptedPollInterval)
	}
}

// An acceptedConn is a stream of an acceptedSet.
type acceptedConn struct {
	*pluginwire.Conn
	set *acceptedSet
}

func (c *acceptedConn) Close() error {
	c.set.remove(c)
	return c.Conn.Close()
}

func (c *acceptedConn) Reset() error {
	c.set.remove(c)
	return c.Conn.Reset()
}
