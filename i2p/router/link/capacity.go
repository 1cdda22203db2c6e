package link

import (
	"encoding/binary"
	"errors"
	"math"
	"time"
)

// ErrRefused means that the router had no room for the previous packet of a flow. The sender should
// slow down or use another router.
var ErrRefused = errors.New("the router has refused a packet of this flow")

// Capacity returns the result of router.Router.Capacity. It returns zeros until the router has
// reported it.
func (s *Session) Capacity() (send, receive int) {
	packed := s.conn.capacity.Load()
	return int(packed >> 32 & math.MaxInt32), int(packed & math.MaxInt32)
}

// Capacity is like Session.Capacity.
func (l *Local) Capacity() (send, receive int) { return l.router.Capacity() }

// RoundTrip returns the round-trip time to the router, or 0 if it has not been measured.
func (s *Session) RoundTrip() time.Duration { return s.conn.pulse.RoundTrip() }

// RoundTrip returns 0.
func (l *Local) RoundTrip() time.Duration { return 0 }

// capacity returns the body of the router's frameAlive.
func (s *Server) capacity() []byte {
	send, receive := s.Router.Capacity()
	return binary.BigEndian.AppendUint64(nil, uint64(min(send, math.MaxInt32))<<32|uint64(min(receive, math.MaxInt32)))
}
