package proxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/relay"
)

// The proxy does not know a TCP target's protocol, so it cannot send a request. But a working server
// reacts to a connection that is closed without data: it greets, or closes its own end. A hung server's
// kernel accepts the connection, and nothing follows. This probe is sent only when the target has
// been silent to all visitors while one of them waits.

// quietInterval is how long the data of open streams triggers no further probe. Much of that data
// needs no reply, such as an upload or a line in an empty chat room.
const quietInterval = time.Minute

// A silence times how long a TCP target has sent nothing while a visitor waits.
type silence struct {
	mu         sync.Mutex
	timer      *time.Timer
	timing     bool // whether timer runs
	quietUntil time.Time
}

// expectGreeting records that a visitor has opened a stream to a TCP target.
func (h *health) expectGreeting() {
	h.silence.mu.Lock()
	defer h.silence.mu.Unlock()
	h.timeSilenceLocked()
}

// expectReply records that a visitor has sent data to a TCP target.
func (h *health) expectReply() {
	h.silence.mu.Lock()
	defer h.silence.mu.Unlock()
	if !h.silence.timing && !time.Now().Before(h.silence.quietUntil) {
		h.timeSilenceLocked()
	}
}

func (h *health) timeSilenceLocked() {
	s := &h.silence
	if s.timing {
		return
	}
	s.timing = true
	if s.timer == nil {
		s.timer = time.AfterFunc(healthcheck.StallTimeout, h.onSilence)
		return
	}
	s.timer.Reset(healthcheck.StallTimeout)
}

func (h *health) onSilence() {
	s := &h.silence
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timing {
		s.timing = false
		s.quietUntil = time.Now().Add(quietInterval)
		h.Suspect()
	}
}

// recordReply records that a TCP target has sent data to a visitor, or closed its stream.
func (h *health) recordReply() {
	s := &h.silence
	s.mu.Lock()
	if s.timing {
		s.timing = false
		s.timer.Stop()
	}
	s.mu.Unlock()

	h.Served()
	if !h.unhealthy.Load() {
		h.recordSuccess()
	}
}

// probe checks that a TCP target still reacts to a connection. A server that never has, such as a feed
// that only writes, is not probed.
func (c *checker) probe(ctx context.Context) error {
	if !c.hasReacted.Load() {
		return nil
	}
	conn, err := c.dial(ctx, netip.Addr{})
	if err != nil {
		return err
	}
	defer conn.Close()
	if !reacts(ctx, conn) {
		return healthcheck.ErrNoResponse
	}
	return nil
}

// learnReaction records whether the target reacts to a check's connection, and closes conn.
func (c *checker) learnReaction(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, healthcheck.RequestTimeout)
	defer cancel()
	if reacts(ctx, conn) {
		c.hasReacted.Store(true)
	}
}

// reacts half-closes conn, and reports whether the server sends data, closes or resets before ctx is
// done.
func reacts(ctx context.Context, conn net.Conn) bool {
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) })()
	_ = relay.CloseWrite(conn) // this fails if the server has reset, and then so does Read
	_, err := conn.Read(make([]byte, 1))
	return !errors.Is(err, os.ErrDeadlineExceeded)
}
