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
	// udpIdleTimeout closes a socket whose visitor has been silent, as in i2pd. The target's
	// packets do not count: a sender can be forged, and must not receive replies forever.
	udpIdleTimeout = 2 * time.Minute
	// maxUDPSockets bounds the sockets of one port. The least recently used one is evicted for a
	// new one.
	maxUDPSockets = 1024
)

// A udpRelay has a socket to the target for each visitor and source port.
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
	used atomic.Int64 // nanoseconds since start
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
		socket.used.Store(int64(time.Since(r.start)))
		_ = socket.SetReadDeadline(time.Now().Add(udpIdleTimeout))
		if _, err := socket.Write(buffer[:n]); err != nil && !errors.Is(err, net.ErrClosed) {
			p.health.recordFailure(err)
		}
	}
}

// socketFor returns the visitor's socket, or nil if it cannot have one. Only relay calls it.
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
		if socket == nil || s.used.Load() < socket.used.Load() {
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
			return
		}
		r.health.recordSuccess()
		if _, err := r.conn.WriteTo(buffer[:n], visitor); err != nil {
			r.health.log.Debug("reply dropped", "err", err)
		}
	}
}
