package ntcp2

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/syncs"
)

// A reason is a termination block's reason for closing a session.
type reason byte

// The termination reasons that we send.
const (
	reasonNone       reason = 0
	reasonIdle       reason = 2
	reasonFrame      reason = 4
	reasonClock      reason = 7
	reasonConfirm    reason = 13
	reasonSignature  reason = 15
	reasonStaticKey  reason = 16
	reasonBanned     reason = 17
	terminationSize         = 9
	terminationDelay        = 50 * time.Millisecond
)

// A terminationError closes a session, and its reason is sent to the peer.
type terminationError struct {
	reason reason
	text   string
}

func (e *terminationError) Error() string { return e.text }

var (
	errIdle  error = &terminationError{reasonIdle, "the session was idle"}
	errFrame error = &terminationError{reasonFrame, "invalid frame"}
	errClock error = &terminationError{reasonClock, "the peer's clock is more than a minute off"}
)

// A TerminatedError means that the peer closed the session. The NTCP2 specification lists the
// reasons; 17 means that the peer has banned us.
type TerminatedError struct{ Reason byte }

func (e *TerminatedError) Error() string {
	return fmt.Sprintf("the peer terminated the session with reason %d", e.Reason)
}

const (
	maxSkew = time.Minute
	// writeTimeout closes a session whose peer has stopped reading.
	writeTimeout = 30 * time.Second
)

// between returns a random duration, so that our timing shows no fixed period.
func between(lo, hi time.Duration) time.Duration {
	return lo + rand.N(hi-lo)
}

// A session is an established connection with a peer.
//
// One goroutine reads it, another writes. The writer drains the peer's queue for as long as the
// session is the peer's current one.
type session struct {
	t          *Transport
	peer       *peer
	conn       net.Conn
	remote     netip.AddrPort
	incoming   bool
	createdAt  time.Time
	reader     frameReader
	tx         direction // owned by the writer until it returns
	info       []byte    // the RouterInfo that the peer sent last
	gotMessage bool      // the peer has sent a message

	current      atomic.Bool
	wake         chan struct{} // wakes the writer: the queue has data, or the session became current
	stop         chan struct{} // closed when the reader has returned
	lastActivity atomic.Int64  // when the last whole frame was sent or received, in nanoseconds after createdAt
	frames       atomic.Uint64 // valid frames received

	received, sent atomic.Uint64 // bytes
}

func (s *session) touch() { s.lastActivity.Store(int64(time.Since(s.createdAt))) }

func (s *session) notify() {
	syncs.Signal(s.wake)
}

// run serves the session until it closes.
func (s *session) run() {
	defer context.AfterFunc(s.t.ctx, func() { s.conn.SetReadDeadline(time.Now()) })() // unblocks read
	written := make(chan error, 1)
	go func() {
		err := s.write()
		s.conn.SetReadDeadline(time.Now()) // unblocks read
		written <- err
	}()
	err := s.read()
	close(s.stop)
	s.conn.SetWriteDeadline(time.Now().Add(time.Second))
	if cause := <-written; cause != errStopped {
		err = cause
	}
	s.t.leave(s, err)
	if err == errFrame {
		// A probe must learn nothing from when the connection closes.
		defer context.AfterFunc(s.t.ctx, func() { s.conn.Close() })()
		discard(s.conn, 18+rand.IntN(1024), between(time.Second, 10*time.Second))
	}
	if end, ok := err.(*terminationError); ok {
		s.terminate(end.reason)
	} else if s.t.ctx.Err() != nil && !s.incoming && s.sent.Load() == 0 {
		// Java I2P refuses an address for some minutes if its last connection closed without
		// sending anything.
		s.terminate(reasonNone)
	}
	s.conn.Close()
}

// refused reports whether the peer closed our session as soon as it had identified us.
func (s *session) refused(err error) bool {
	_, closedLocally := err.(*terminationError)
	return !s.incoming && !closedLocally && !errors.Is(err, net.ErrClosed) && !s.gotMessage && time.Since(s.createdAt) < 5*time.Second
}

// errStopped means that the writer has stopped because the reader has stopped.
var errStopped = errors.New("reader stopped")

// write sends the peer's queued messages, until an error occurs.
func (s *session) write() error {
	idle := between(115*time.Second, 150*time.Second)
	timer := time.NewTimer(idle)
	defer timer.Stop()
	nextInfo := time.Now().Add(infoInterval())
	if s.incoming {
		// The peer may have dialed us with an old RouterInfo. i2pd sends its first RouterInfo in a
		// DatabaseStore message, and later ones in RouterInfo blocks, as sendInfo does.
		m := i2np.New(i2np.TypeDatabaseStore, storeBody(s.t.cfg.Info()))
		f := newFrame(messageHeader + len(m.Body))
		defer f.free()
		f.append(m)
		if err := s.send(appendPadding(f.b)); err != nil {
			return err
		}
	}
	for {
		select {
		case <-s.stop:
			return errStopped
		case <-timer.C:
			remaining := idle - (time.Since(s.createdAt) - time.Duration(s.lastActivity.Load()))
			if remaining <= 0 {
				return errIdle
			}
			timer.Reset(remaining)
		case <-s.wake:
			for s.current.Load() {
				f := s.peer.queue.pop()
				if f == nil {
					break
				}
				s.t.stats.messagesSent.Add(uint64(f.messages))
				f.b = appendPadding(f.b)
				err := s.send(f.b)
				f.free()
				if err != nil {
					return err
				}
				if time.Now().After(nextInfo) {
					nextInfo = time.Now().Add(infoInterval())
					if err := s.sendInfo(); err != nil {
						return err
					}
				}
			}
		}
	}
}

// storeBody returns the body of a DatabaseStore without a reply token.
func storeBody(ri *i2p.RouterInfo) []byte {
	return i2np.DatabaseStore{Key: ri.Hash(), Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(ri)}.Body()
}

// infoInterval returns the delay until our RouterInfo is next sent on a session.
func infoInterval() time.Duration { return between(25*time.Minute, 50*time.Minute) }

func (s *session) sendInfo() error {
	f := newFrame(lengthSize + i2p.MaxRouterInfo)
	defer f.free()
	f.b = appendPadding(appendRouterInfo(appendDateTime(f.b, time.Now()), s.t.cfg.Info()))
	return s.send(f.b)
}

// send encrypts a frame in place and writes it. If the reader has stopped meanwhile, send returns
// without encrypting, so the cipher state stays valid for another frame.
func (s *session) send(b []byte) error {
	if s.t.out.Wait(s.stop, len(b)+noise.TagSize) != nil {
		return errStopped
	}
	b = s.tx.seal(b)
	if !s.t.cfg.Local {
		s.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	}
	if _, err := s.conn.Write(b); err != nil {
		return fmt.Errorf("write to the peer: %w", err)
	}
	s.sent.Add(uint64(len(b)))
	s.t.stats.bytesSent.Add(uint64(len(b)))
	s.touch()
	return nil
}

// terminate sends the peer the reason for closing, once the writer has stopped.
func (s *session) terminate(r reason) {
	b := make([]byte, lengthSize, 64)
	b = appendPadding(appendTermination(b, r, s.frames.Load()))
	s.conn.SetWriteDeadline(time.Now().Add(time.Second))
	if _, err := s.conn.Write(s.tx.seal(b)); err == nil {
		// Close resets the connection if there is unread data, and the reset would overtake the
		// termination frame.
		discard(s.conn, maxFrame, terminationDelay)
	}
}

// read handles the peer's frames until the session closes.
func (s *session) read() error {
	defer s.reader.free()
	for {
		blocks, err := s.reader.next()
		if err != nil {
			return err
		}
		s.frames.Add(1)
		s.touch()
		for len(blocks) > 0 {
			kind, data, rest, err := nextBlock(blocks)
			if err != nil {
				break // stock routers ignore the rest of the frame too
			}
			if err := s.handle(kind, data); err != nil {
				return err
			}
			blocks = rest
		}
	}
}

func (s *session) handle(kind byte, data []byte) error {
	switch kind {
	case blockMessage:
		m, err := i2np.ParseShort(data)
		if err != nil {
			return nil
		}
		s.t.stats.messagesReceived.Add(1)
		s.gotMessage = true
		s.t.cfg.Receive(s.peer.hash, m)
	case blockRouterInfo:
		if len(data) > 1 {
			s.handleRouterInfo(data[1:])
		}
	case blockDateTime:
		if len(data) < 4 {
			return nil
		}
		skew := time.Until(time.Unix(int64(binary.BigEndian.Uint32(data)), 0))
		s.t.cfg.Skew(s.peer.hash, skew)
		if skew.Abs() > maxSkew {
			return errClock
		}
	case blockTermination:
		if len(data) >= terminationSize {
			return &TerminatedError{data[terminationSize-1]}
		}
	}
	return nil // padding, options and unknown block types
}

// handleRouterInfo handles a RouterInfo that the peer sent about itself.
func (s *session) handleRouterInfo(raw []byte) {
	if bytes.Equal(raw, s.info) || len(raw) > i2p.MaxRouterInfo {
		return
	}
	ri, err := i2p.ParseRouterInfo(raw)
	if err != nil || ri.Hash() != s.peer.hash || ri.Verify() != nil {
		return
	}
	s.info = ri.Bytes()
	s.t.cfg.Learned(ri)
}

// idleBuffer is the size of the read buffer of a session without traffic. It fits one tunnel data
// message.
const idleBuffer = 1200

// A frameReader reads all available data, and holds a large buffer only while it needs one.
type frameReader struct {
	conn       net.Conn
	rx         direction
	beforeRead func()            // called before each read from conn
	afterRead  func(n int) error // called after each read
	small      [idleBuffer]byte
	large      *frame
	buf        []byte // small or large
	from       int    // buf[from:to] has been read but not consumed
	to         int
}

// next returns the blocks of the next frame. They are valid until the next call.
func (r *frameReader) next() ([]byte, error) {
	length, err := r.readN(lengthSize)
	if err != nil {
		return nil, err
	}
	size := int(r.rx.maskLength(binary.BigEndian.Uint16(length)))
	if size < noise.TagSize {
		return nil, errFrame
	}
	sealed, err := r.readN(size)
	if err != nil {
		return nil, err
	}
	blocks, err := r.rx.open(sealed)
	if err != nil {
		return nil, errFrame
	}
	return blocks, nil
}

// readN returns the next n bytes. They are valid until the next call.
func (r *frameReader) readN(n int) ([]byte, error) {
	if r.from == r.to {
		r.free()
		r.buf = r.small[:]
		r.from = 0
		r.to = 0
	}
	if r.from+n > len(r.buf) {
		buffered := r.buf[r.from:r.to]
		if n > len(r.buf) {
			r.large = largeFrames.Get().(*frame)
			r.buf = r.large.b[:cap(r.large.b)]
		}
		r.from, r.to = 0, copy(r.buf, buffered)
	}
	for r.to-r.from < n {
		r.beforeRead()
		got, err := r.conn.Read(r.buf[r.to:])
		if err != nil {
			return nil, err
		}
		r.to += got
		if err := r.afterRead(got); err != nil {
			return nil, err
		}
	}
	b := r.buf[r.from:][:n]
	r.from += n
	return b, nil
}

func (r *frameReader) free() {
	if r.large != nil {
		r.large.free()
		r.large = nil
	}
}
