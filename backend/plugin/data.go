package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/retry"
)

// A dataSocket accepts an instance's connections, one for each stream or datagram port.
type dataSocket struct {
	i    *instance
	path string
	ln   net.Listener
	// streams shares the limit among the visitors. The semaphore slots limits the connections, and has
	// room for some that have yet to name their stream, or to displace another.
	limit   int
	streams *admission.Pool
	slots   chan struct{}

	mu       sync.Mutex
	closed   bool
	loggedAt time.Time // when the limit was last logged
	conns    map[net.Conn]struct{}
	pipes    map[*pipe]struct{}
	handlers sync.WaitGroup
}

func (i *instance) listenData() (*dataSocket, error) {
	path := filepath.Join(i.dir.Path(), "data")
	ln, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("socket for the plugin's streams: %w", err)
	}
	streams := i.spec.limits.Streams
	streams = cmp.Or(streams, defaultStreams)
	return &dataSocket{
		i:       i,
		path:    path,
		ln:      accept.WithRetry(ln, i.log),
		conns:   make(map[net.Conn]struct{}),
		pipes:   make(map[*pipe]struct{}),
		limit:   streams,
		streams: admission.NewPool(streams, &i.s.history),
		slots:   make(chan struct{}, streams+streams/8),
	}, nil
}

// accept accepts connections until the socket is closed. It closes connections that exceed the
// limit, so that a plugin cannot exhaust the host's file descriptors.
func (d *dataSocket) accept() {
	for {
		conn, err := d.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // may be temporary
			d.i.log.Warn("cannot accept plugin connection", "err", err)
			if !retry.Sleep(d.i.ctx, 100*time.Millisecond) {
				return
			}
			continue
		}
		select {
		case d.slots <- struct{}{}:
			d.track(conn)
		default:
			conn.Close()
			d.logOverLimit()
		}
	}
}

// logOverLimit logs that there are too many connections, at a limited rate.
func (d *dataSocket) logOverLimit() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); now.Sub(d.loggedAt) > 10*time.Second {
		d.loggedAt = now
		d.i.log.Warn("plugin stream limit reached; refusing further streams", "limit", d.limit)
	}
}

func (d *dataSocket) track(conn net.Conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		conn.Close()
		<-d.slots
		return
	}
	d.conns[conn] = struct{}{}
	d.handlers.Go(func() {
		d.serve(conn)
		conn.Close()
		d.mu.Lock()
		delete(d.conns, conn)
		d.mu.Unlock()
		<-d.slots
	})
}

// serve serves one connection. It closes a connection that sends the wrong token or no preface in
// time.
func (d *dataSocket) serve(raw net.Conn) {
	raw.SetDeadline(time.Now().Add(d.i.s.timing.preface))
	preface, err := pluginwire.ReadPreface(raw)
	if err == nil && !preface.Token.Equal(d.i.token) {
		err = fmt.Errorf("preface token differs from the token in Start: %w", pluginwire.ErrProtocol)
	}
	if err != nil {
		d.i.log.Debug("plugin connection has no valid preface", "err", err)
		d.i.logMisuse(err)
		return
	}
	raw.SetDeadline(time.Time{})
	switch preface.Role {
	case pluginwire.Accepts:
		d.i.acceptStream(pluginwire.NewConn(raw), preface.ID)
	case pluginwire.Dials:
		d.i.dial(pluginwire.NewConn(raw))
	case pluginwire.Packets:
		d.i.servePackets(raw, preface.ID)
	case pluginwire.Terminates:
		_ = pluginwire.ConfirmTermination(raw) // otherwise the plugin exits by itself
		d.i.handleTermination()
	}
}

// logMisuse logs err if it is a protocol violation, at most every ten seconds. The plugin's author
// would otherwise see only a closed connection.
func (i *instance) logMisuse(err error) {
	if !errors.Is(err, pluginwire.ErrProtocol) {
		return
	}
	now := time.Now().Unix()
	loggedAt := i.misuseLoggedAt.Load()
	if now-loggedAt >= 10 && i.misuseLoggedAt.CompareAndSwap(loggedAt, now) {
		i.log.Warn("plugin violated the protocol; closing connection", "err", err)
	}
}

// close stops accepting, and waits for the open connections to finish, since a plugin's last bytes
// may still be in transit. It closes any connections that remain after limit.
func (d *dataSocket) close(limit time.Duration) {
	if d.ln == nil {
		return
	}
	d.ln.Close()
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()
	defer time.AfterFunc(limit, d.closeConns).Stop()
	stop := context.AfterFunc(d.i.s.closing, d.closeConns)
	defer stop()
	d.handlers.Wait()
}

func (d *dataSocket) closeConns() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for conn := range d.conns {
		conn.Close()
	}
}

// trackPipe includes p in abortPipes, until untrack is called.
func (d *dataSocket) trackPipe(p *pipe) (untrack func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pipes[p] = struct{}{}
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.pipes, p)
	}
}

func (d *dataSocket) allPipes() []*pipe {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Keys(d.pipes))
}

// abortPipes resets all streams of the instance.
func (d *dataSocket) abortPipes() {
	for _, p := range d.allPipes() {
		p.abort()
	}
}
