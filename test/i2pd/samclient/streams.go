package samclient

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"sync"
)

// Streams is an open STREAM session. The router terminates the streams, and each is carried by a
// TCP connection to the bridge. Its methods are safe for concurrent use.
//
// SAM and i2pd have neither half-closed streams nor resets. Closing the TCP connection closes the
// stream, and a stream that closes for any reason appears as a closed TCP connection.
type Streams struct {
	session
	bridge string
}

// OpenStreams creates a session; see Open.
func OpenStreams(ctx context.Context, bridge string, o Options) (*Streams, error) {
	s := &Streams{session{id: "streams-" + rand.Text()}, bridge}
	if err := s.create(ctx, bridge, "STREAM", o); err != nil {
		return nil, err
	}
	return s, nil
}

// Dial connects to a Destination given in I2P base64. It returns as soon as the router has found
// the LeaseSet, so only the first byte read shows that the peer responds. If the router does not
// find the LeaseSet, Dial fails with ErrRefused after about a minute.
func (s *Streams) Dial(ctx context.Context, destination string) (net.Conn, error) {
	c, release, err := dial(ctx, s.bridge)
	if err != nil {
		return nil, err
	}
	_, err = c.roundTrip("STREAM CONNECT ID="+s.id+" DESTINATION="+destination, "STREAM STATUS")
	if !release() || err != nil {
		c.conn.Close()
		return nil, firstError(context.Cause(ctx), err)
	}
	return &conn{c.conn, c.lines, destination}, nil
}

// Lookup makes the session fetch and cache the LeaseSet for a b32 address, without sending anything
// to that Destination. It uses the control connection, because a lookup on a separate connection
// would not belong to the session.
func (s *Streams) Lookup(ctx context.Context, name string) error {
	release := context.AfterFunc(ctx, func() { s.Close() })
	defer release()
	_, err := s.control.roundTrip("NAMING LOOKUP NAME="+name, "NAMING REPLY")
	return firstError(context.Cause(ctx), err)
}

// Listen makes the bridge forward incoming streams to a local TCP port, until the listener is
// closed. A session can have at most one listener. (STREAM ACCEPT takes one stream at a time, and
// in 2.58 drops the streams that are waiting for the next call.)
func (s *Streams) Listen(ctx context.Context) (net.Listener, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("sam: listen: %w", err)
	}
	c, release, err := dial(ctx, s.bridge)
	if err != nil {
		ln.Close()
		return nil, err
	}
	port := ln.Addr().(*net.TCPAddr).Port
	_, err = c.roundTrip(fmt.Sprintf("STREAM FORWARD ID=%s PORT=%d SILENT=false", s.id, port), "STREAM STATUS")
	if !release() || err != nil {
		c.conn.Close()
		ln.Close()
		return nil, firstError(context.Cause(ctx), err)
	}
	return &listener{Listener: ln, forward: c.conn}, nil
}

// Close closes the session and all its streams.
func (s *Streams) Close() error { return s.control.conn.Close() }

// A listener accepts forwarded streams until the connection that requested them is closed.
type listener struct {
	net.Listener
	forward net.Conn
	close   sync.Once
}

// Accept waits for a stream. The peer's Destination is read by the first Read, so that a slow
// stream does not block Accept.
func (l *listener) Accept() (net.Conn, error) {
	tcp, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &acceptedConn{Conn: tcp}, nil
}

// Close stops the forwarding.
func (l *listener) Close() error {
	err := net.ErrClosed
	l.close.Do(func() {
		l.forward.Close()
		err = l.Listener.Close()
	})
	return err
}

var (
	_ io.Closer    = (*Streams)(nil)
	_ net.Listener = (*listener)(nil)
)
