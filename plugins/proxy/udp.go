package proxy

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
)

const (
	// udpIdleTimeout is how long a socket stays open without a packet from its visitor, as in i2pd.
	// Packets from the target do not extend the timeout: a sender's address can be forged, and the
	// victim must not receive replies forever.
	udpIdleTimeout = 2 * time.Minute
	// maxUDPSockets limits the number of sockets for one port. At the limit, the least recently
	// used socket is closed to make room for a new socket.
	maxUDPSockets = 1024
)

// A udpRelay keeps a socket to the target for each visitor and source port.
type udpRelay struct {
	*proxy
	conn    net.PacketConn
	start   time.Time
	readers sync.WaitGroup

	mu      sync.Mutex
	sockets map[udpKey]*udpSocket
}

type udpKey struct {
	hash i2p.Hash
	port uint16
}

type udpSocket struct {
	net.Conn
	lastUsed atomic.Int64 // nanoseconds since start
}

// relay forwards datagrams between conn and the target until conn is closed.
func (p *proxy) relay(ctx context.Context, conn net.PacketConn) error {
	r := &udpRelay{proxy: p, conn: conn, start: time.Now(), sockets: map[udpKey]*udpSocket{}}
	ctx, cancel := context.WithCancel(ctx)
	defer r.readers.Wait()
	defer cancel()
	buffer := make([]byte, datagram.MaxSize)
	for {
		n, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return err
		}
		visitor, ok := from.(*i2p.Addr)
		if !ok {
			continue
		}
		socket := r.socketFor(ctx, visitor)
		if socket == nil {
			continue
		}
		socket.lastUsed.Store(int64(time.Since(r.start)))
		_ = socket.SetReadDeadline(time.Now().Add(udpIdleTimeout))
		if _, err := socket.Write(buffer[:n]); err != nil && !errors.Is(err, net.ErrClosed) {
			p.health.recordFailure(err)
			p.health.refusal.note(err)
		}
	}
}

// socketFor returns the visitor's socket, opening it if necessary. It returns nil if the visitor
// has too many sockets or the dial fails. Only relay calls it.
func (r *udpRelay) socketFor(ctx context.Context, visitor *i2p.Addr) *udpSocket {
	key := udpKey{visitor.Hash, visitor.Port}
	r.mu.Lock()
	defer r.mu.Unlock()
	if socket := r.sockets[key]; socket != nil {
		return socket
	}
	release, ok := r.limiter.acquire(visitor)
	if !ok {
		r.health.log.Debug("datagram dropped: the visitor has max-per-remote sockets")
		return nil
	}
	conn, err := r.dial(ctx, r.source(visitor))
	if err != nil {
		release()
		r.health.recordFailure(err)
		return nil
	}
	if len(r.sockets) >= maxUDPSockets {
		r.evictLocked()
	}
	socket := &udpSocket{Conn: conn}
	r.sockets[key] = socket
	r.readers.Go(func() {
		defer release()
		defer socket.Close()
		defer context.AfterFunc(ctx, func() { socket.Close() })()
		r.forwardReplies(socket, visitor)
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.sockets[key] == socket {
			delete(r.sockets, key)
		}
	})
	return socket
}

func (r *udpRelay) evictLocked() {
	var oldest udpKey
	var socket *udpSocket
	for key, s := range r.sockets {
		if socket == nil || s.lastUsed.Load() < socket.lastUsed.Load() {
			oldest, socket = key, s
		}
	}
	delete(r.sockets, oldest)
	socket.Close()
}

// forwardReplies sends the target's replies to the visitor until the socket is idle or closed.
func (r *udpRelay) forwardReplies(socket net.Conn, visitor *i2p.Addr) {
	buffer := make([]byte, datagram.MaxSize+1) // one extra byte, so that WriteTo rejects an oversized datagram
	for {
		n, err := socket.Read(buffer)
		switch {
		case errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded):
			return
		case err != nil: // the target's port is closed
			r.health.recordFailure(err)
			r.health.refusal.note(err)
			return
		}
		r.health.recordSuccess()
		r.health.refusal.note(nil)
		if _, err := r.conn.WriteTo(buffer[:n], visitor); err != nil {
			r.health.log.Debug("reply dropped", "err", err)
		}
	}
}
