// Package transport contains the parts that NTCP2 and SSU2 share: their interface, errors and
// statistics, the bandwidth limit, and a Mux that chooses between them.
//
//	mux := transport.NewMux(closed, tcp, udp)
//	mux.Serve()
//	err := mux.Send(peer, message) // connects first if necessary
//
// This package is unsupported: any release may change, move or delete it.
package transport

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// Errors of all transports.
var (
	ErrClosed       = errors.New("the transport is closed")
	ErrRefused      = errors.New("the peer refused the session")
	ErrNotConnected = errors.New("not connected to the peer")
	ErrNoAddress    = errors.New("no address to connect to")
	ErrFull         = errors.New("the queue to the peer is full")
	ErrTooLong      = errors.New("the message is too long")
)

// MaxBody is the size in bytes of the largest message body that i2pd accepts.
const MaxBody = 62699

// A Transport carries I2NP messages to and from other routers. It is safe for concurrent use.
type Transport interface {
	// Serve starts accepting sessions and returns.
	Serve()
	// Close closes all sessions and waits for running callbacks.
	Close() error
	// Reset closes all sessions after a change of the machine's network or clock.
	Reset()
	// Connect returns nil once there is a session. The dial continues even if the context is
	// canceled.
	Connect(context.Context, *i2p.RouterInfo) error
	// SendConnected queues a copy of a message without blocking, or returns ErrNotConnected.
	SendConnected(i2p.Hash, i2np.Message) error
	// Reachable reports whether there is a session with the router or a way to dial it.
	Reachable(*i2p.RouterInfo) bool
	// Remote returns the observed address of a peer, or false without a session.
	Remote(i2p.Hash) (netip.Addr, bool)
	Peers() []Peer
	Stats() Stats
}

// A Peer is a router with an open session.
type Peer struct {
	Router   i2p.Hash
	Address  netip.AddrPort
	Incoming bool
	Since    time.Time
	// Received and Sent are in bytes.
	Received, Sent uint64
	// Queued is the number of messages waiting to be sent.
	Queued int
}

// Stats holds a transport's counters since it was created.
type Stats struct {
	BytesReceived, BytesSent       uint64
	MessagesReceived, MessagesSent uint64
	// Expired counts messages that expired in a peer's queue, and Dropped counts queued messages
	// whose peer was lost.
	Expired, Dropped uint64
	// Accepted and Connected count incoming and outgoing sessions, and FailedIn and FailedOut
	// failed handshakes. Refused counts connections over the limit.
	Accepted, Connected, FailedIn, FailedOut, Refused uint64
	// Rejected counts outgoing sessions that the peer closed right after the handshake.
	Rejected uint64
}

// Add adds the counters of o to those of s.
func (s *Stats) Add(o Stats) {
	s.BytesReceived += o.BytesReceived
	s.BytesSent += o.BytesSent
	s.MessagesReceived += o.MessagesReceived
	s.MessagesSent += o.MessagesSent
	s.Expired += o.Expired
	s.Dropped += o.Dropped
	s.Accepted += o.Accepted
	s.Connected += o.Connected
	s.FailedIn += o.FailedIn
	s.FailedOut += o.FailedOut
	s.Refused += o.Refused
	s.Rejected += o.Rejected
}
