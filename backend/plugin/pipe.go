package plugin

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/i2p"
)

// acceptStream connects the plugin to a stream that was announced to it.
func (i *instance) acceptStream(conn *pluginwire.Conn, id uint64) {
	w, err := i.s.ports.claim(i, id)
	if err != nil {
		conn.Refuse(err)
		return
	}
	if w.checks != nil {
		i.join(conn, w.stream, new(traffic), nil)
		return
	}
	responded, end := i.monitor.WatchStream(&w.port.streams.spokeHTTP)
	defer end()
	i.join(conn, w.stream, &i.traffic, responded)
}

// dial opens a stream for the plugin.
func (i *instance) dial(conn *pluginwire.Conn) {
	address, limit, err := conn.ReadDial()
	if err != nil {
		i.log.Debug("cannot read plugin's dial request", "err", err)
		i.logMisuse(err)
		return
	}
	i.hasReachedOut.Store(true)

	if err := i.gate.await(); err != nil {
		conn.Refuse(err)
		return
	}

	ctx, cancel := withLimit(i.ctx, limit)
	defer cancel()
	ctx, unwatch := conn.Watch(ctx)
	stream, err := i.s.node.DialContext(ctx, "", address)
	unwatch()
	if err != nil {
		conn.Refuse(err)
		return
	}
	i.join(conn, stream, &i.traffic, nil)
}

var errStreamLimit = errors.New("the plugin has reached its limit of streams")

// join copies data in both directions until both ends have closed the stream, and counts it in t. It passes
// the plugin's first bytes to responded, unless that is nil.
func (i *instance) join(conn *pluginwire.Conn, stream net.Conn, t *traffic, responded func([]byte)) {
	p := &pipe{i: i, conn: conn, stream: stream, responded: responded, isCheck: t != &i.traffic}
	if remote := addrOf(stream.RemoteAddr()); remote != nil {
		p.peer = remote.Hash
	}
	hold := i.data.streams.Hold(p.peer, p.abort)
	defer hold.Release()
	if !hold.Grow(1) {
		i.data.logOverLimit()
		conn.Refuse(errStreamLimit)
		reset(stream)
		return
	}
	defer i.data.trackPipe(p)()
	t.streams.Add(1)
	t.streamsOpen.Add(1)
	defer t.streamsOpen.Add(-1)
	defer stream.Close()
	if err := conn.Begin(addrOf(stream.LocalAddr()), addrOf(stream.RemoteAddr())); err != nil {
		t.broken.Add(1)
		reset(stream)
		return
	}
	var out sync.WaitGroup
	out.Go(func() { p.toPlugin(&t.bytesIn) })
	p.fromPlugin(&t.bytesOut)
	out.Wait()
	if p.broken.Load() {
		t.broken.Add(1)
	}
}

// addrOf returns a as an I2P address, or nil.
func addrOf(a net.Addr) *i2p.Addr {
	addr, _ := a.(*i2p.Addr)
	return addr
}

// A pipe joins a stream to its connection to the plugin. If one fails, the other is aborted.
type pipe struct {
	i         *instance
	conn      *pluginwire.Conn
	stream    net.Conn
	responded func([]byte)
	peer      i2p.Hash
	isCheck   bool // the stream is the host's own request, and has no visitor
	served    bool // the plugin has written data; owned by fromPlugin
	request   pendingRequest
	writing   atomic.Bool // the plugin's data waits for the stream
	broken    atomic.Bool
	finished  atomic.Bool // the plugin has closed its end, and wants no more data
}

// abort resets both ends.
func (p *pipe) abort() {
	reset(p.stream)
	p.conn.Reset()
}

// Write writes the plugin's data to the stream. From then on the peer is a known visitor.
func (p *pipe) Write(b []byte) (int, error) {
	if !p.served {
		p.served = true
		p.i.s.history.Served(p.peer)
		if p.responded != nil {
			p.responded(b)
		}
	}
	p.request.clear()
	p.writing.Store(true)
	defer p.writing.Store(false)
	if err := p.awaitPlacement(); err != nil {
		return 0, err
	}
	return p.stream.Write(b)
}

// awaitPlacement resets the stream if the plugin must not reply.
func (p *pipe) awaitPlacement() error {
	if p.isCheck {
		return nil
	}

	err := p.i.s.awaitPlacement()
	if err != nil {
		reset(p.stream)
	}
	return err
}

// Read reads the stream's data for the plugin. Only what a visitor sends is a request.
func (p *pipe) Read(b []byte) (int, error) {
	n, err := p.stream.Read(b)
	if n > 0 && p.responded != nil {
		p.request.add(b[:n])
	}
	return n, err
}

func (p *pipe) toPlugin(count *atomic.Uint64) {
	readErr, writeErr := copyCounted(p.conn, p, count)
	switch {
	case readErr == io.EOF:
		p.conn.CloseWrite()
	case readErr != nil:
		p.conn.Abort(readErr)
		p.markBroken()
	case !errors.Is(writeErr, net.ErrClosed): // if the connection was closed, fromPlugin handles that
		reset(p.stream)
		p.markBroken()
	}
}

func (p *pipe) fromPlugin(count *atomic.Uint64) {
	var readErr, writeErr error
	if p.i.gate == nil || p.isCheck {
		readErr, writeErr = copyCounted(p, p.conn, count)
	} else {
		readErr, writeErr = p.copyGated(count)
	}
	switch {
	case writeErr != nil:
		p.conn.Abort(writeErr)
		p.markBroken()
	case readErr != io.EOF:
		p.i.logMisuse(readErr)
		reset(p.stream)
		p.markBroken()
	default:
		p.handlePluginEnd()
	}
}

// handlePluginEnd handles the plugin's END frame. If the plugin then closes the connection too, it
// wants no further data.
func (p *pipe) handlePluginEnd() {
	if err := p.awaitPlacement(); err != nil { // the end of a stream confirms too
		p.conn.Abort(err)
		p.markBroken()
		return
	}

	closeWrite(p.stream)
	if err := p.conn.AwaitClose(); err != nil {
		p.i.logMisuse(err)
		reset(p.stream)
		p.markBroken()
		return
	}
	p.finished.Store(true)
	p.stream.Close()
}

// markBroken records that a stream was aborted, unless it had already finished.
func (p *pipe) markBroken() {
	if !p.finished.Load() {
		p.broken.Store(true)
	}
}

// buffers holds the buffers for copyCounted. Each stream uses two.
var buffers = sync.Pool{New: func() any { return new([32 << 10]byte) }}

// copyCounted copies until reading or writing fails, and returns that error. It adds the bytes
// written to count.
func copyCounted(to io.Writer, from io.Reader, count *atomic.Uint64) (readErr, writeErr error) {
	buffer := buffers.Get().(*[32 << 10]byte)
	defer buffers.Put(buffer)
	for {
		n, readErr := from.Read(buffer[:])
		if n > 0 {
			if _, err := to.Write(buffer[:n]); err != nil {
				return nil, err
			}
			count.Add(uint64(n))
		}
		if readErr != nil {
			return readErr, nil
		}
	}
}

// reset aborts a stream, so that the peer does not mistake it for complete.
func reset(stream net.Conn) {
	if r, ok := stream.(interface{ Reset() error }); ok {
		r.Reset()
		return
	}
	stream.Close()
}

func closeWrite(stream net.Conn) {
	if c, ok := stream.(interface{ CloseWrite() error }); ok {
		c.CloseWrite()
	}
}
