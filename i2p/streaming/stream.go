package streaming

import (
	"cmp"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/internal/lib/syncutil"
)

// A state is that of a stream:
//
//	dialling --SYN reply--> open --both closed and acked--> ended
//	    \\_____________reset, timeout____|_____________________^
//
// A stream that a peer began is open from the start. An ended one stays in the Stack's tables
// for a while.
type state uint8

const (
	dialling state = iota
	open
	ended
)

// A Stream is a connection with a peer. It is safe for concurrent use.
type Stream struct {
	stack                 *Stack
	remote                *Remote
	localPort, remotePort uint16
	id                    uint32        // ours
	syn                   synKey        // if the peer began it
	dialled               chan struct{} // closed when it is no longer dialling

	mu                sync.Mutex
	canRead, canWrite sync.Cond
	state             state
	err               error // why it ended; nil if both sides closed
	remoteID          uint32
	early             [][]byte // packets that came before the SYN reply
	transient         *Remote  // the peer with its transient key, if it has one
	origin            *datagram.Origin
	validated         bool // the peer has proved that it wants the stream: nobody replays its SYN
	gotReply          bool // the peer knows our ID
	lossyPath         bool // an earlier stream with the peer saw a loss
	crowded           bool // the SYN reply may well be lost, so data waits for its ack: see replyLead
	sawLoss           bool
	appClosed         bool // Close was called
	readBy, writeBy   deadline

	// Sending:
	queue         ring[*segment] // oldest unacked segment first; the first `sent` ones have been sent
	sent          int
	una           uint32 // sequence number of the first in queue
	buffered      int    // bytes in queue
	inFlight      int    // sent, neither acked nor lost
	lost          int    // lost, to be sent again
	payload       int    // largest payload of a packet
	closeQueued   bool
	closeAcked    bool
	choked        bool     // the peer has asked us to pause
	last          *segment // last acked data, which a keep-alive repeats
	timing        timing
	notBefore     time.Duration // the SYN reply waits for data until then
	burst         int           // packets that need not wait for a turn
	timeoutWindow int           // replaces the window from a timeout until the next ack

	flow    *flow // set when the Stack adds the stream
	counted int   // in flow.inFlight
	waits   bool  // in flow.waiting

	// The acked segment that was sent last, and its round trip time.
	newestSent, newestRTT time.Duration
	newestSeq             uint32

	receiver receiver

	timer                        *time.Timer
	armed                        time.Duration // when the timer ends, 0 if it is not running
	due                          times
	lastHeard, lastData, lastAck time.Duration
	unacked                      int           // packets since the last ack
	ackedAt                      time.Duration // time of the last ack
	heldAck                      uint32        // if not 0, the ack that is due goes only so far
	holdsNextAck                 bool
	nudgedAt                     time.Duration // first nudge since the peer was heard
	nudges, probes               int
	lateAnswers                  int // sent since the stream ended
}

// times are when something has to be done; 0 is never.
type times struct {
	ack     time.Duration // send an ack
	retry   time.Duration // nothing was acked: retransmit
	loss    time.Duration // segments that are unacked by then are lost
	send    time.Duration // the next packet may go
	giveUp  time.Duration // the peer has not acked for too long
	idle    time.Duration // the peer gets a keep-alive
	closing time.Duration // the application has closed, and the peer does not
}

// next returns the first of the times, or 0.
func (t *times) next() time.Duration {
	var first time.Duration
	for _, at := range [...]time.Duration{t.ack, t.retry, t.loss, t.send, t.giveUp, t.idle, t.closing} {
		if at != 0 && (first == 0 || at < first) {
			first = at
		}
	}
	return first
}

// reached reports whether the time at has come.
func reached(at, now time.Duration) bool { return at != 0 && at <= now }

func (s *Stack) newStream(o *datagram.Origin, remote *Remote, localPort, remotePort uint16) *Stream {
	now := s.now()
	st := &Stream{
		stack: s, remote: remote, localPort: localPort, remotePort: remotePort, origin: o,
		payload:   min(defaultPayload, s.cfg.MaxPayload),
		timing:    timing{rto: initialRTO, reorder: 1},
		burst:     initialWindow,
		lastHeard: now,
	}
	st.canRead.L, st.canWrite.L = &st.mu, &st.mu
	st.readBy.cond, st.writeBy.cond = &st.canRead, &st.canWrite
	return st
}

// Remote returns the peer.
func (st *Stream) Remote() *Remote { return st.remote }

// LocalAddr returns an *i2p.Addr.
func (st *Stream) LocalAddr() net.Addr { return addrOf(st.stack.self, st.localPort) }

// RemoteAddr returns an *i2p.Addr.
func (st *Stream) RemoteAddr() net.Addr { return addrOf(st.remote, st.remotePort) }

func addrOf(r *Remote, port uint16) *i2p.Addr {
	return &i2p.Addr{Destination: r.Destination, Hash: r.Hash, Port: port}
}

// SetDeadline calls SetReadDeadline and SetWriteDeadline.
func (st *Stream) SetDeadline(t time.Time) error {
	st.SetReadDeadline(t)
	return st.SetWriteDeadline(t)
}

// SetReadDeadline ends pending and later Reads at t.
func (st *Stream) SetReadDeadline(t time.Time) error { return st.setDeadline(&st.readBy, t) }

// SetWriteDeadline ends pending and later Writes at t.
func (st *Stream) SetWriteDeadline(t time.Time) error { return st.setDeadline(&st.writeBy, t) }

var _ net.Conn = (*Stream)(nil)

// Read reads received data. It returns io.EOF after the peer has closed its side.
func (st *Stream) Read(b []byte) (n int, err error) {
	st.mu.Lock()
	defer st.unlock(&err)
	for {
		switch {
		case st.appClosed:
			return 0, net.ErrClosed
		case st.readBy.passed():
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		case !st.validated && st.state == ended:
			return 0, cmp.Or(st.err, io.EOF)
		case !st.validated: // the data may not be the peer's
		case st.receiver.unread > 0:
			n := st.receiver.read(b, &st.stack.segments)
			st.stack.counters.bytesIn.Add(uint64(n))
			st.unchokeLocked()
			return n, nil
		case st.receiver.closed:
			return 0, io.EOF
		case st.err != nil:
			return 0, st.err
		}
		st.canRead.Wait()
	}
}

// AwaitRead returns when Read would not wait: there is data, an end, an error or a deadline. A
// server with thousands of idle streams needs no buffer for each.
func (st *Stream) AwaitRead() {
	st.mu.Lock()
	defer st.unlock(nil)
	for !st.appClosed && !st.readBy.passed() && (!st.validated || st.receiver.unread == 0 && !st.receiver.closed) && st.err == nil {
		st.canRead.Wait()
	}
}

// Write returns when all of b is in the send buffer.
func (st *Stream) Write(b []byte) (written int, err error) {
	st.mu.Lock()
	defer st.unlock(&err)
	for {
		switch {
		case st.err != nil && !st.appClosed:
			return written, st.err
		case st.appClosed, st.closeQueued, st.state == ended:
			return written, net.ErrClosed
		case st.writeBy.passed():
			return written, os.ErrDeadlineExceeded
		case written == len(b):
			return written, nil
		}
		if room := st.stack.cfg.SendBuffer - st.buffered; room > 0 {
			rest := b[written:]
			n := st.enqueueLocked(rest[:min(len(rest), room)])
			written += n
			st.stack.counters.bytesOut.Add(uint64(n))
			st.outputLocked(st.stack.now())
			continue
		}
		st.canWrite.Wait()
	}
}

// enqueueLocked copies b into segments.
func (st *Stream) enqueueLocked(b []byte) int {
	now := st.stack.now()
	if st.una+uint32(st.queue.len()) > lastSequence {
		st.resetLocked(errExhausted)
		return 0
	}
	if st.queue.len() == 0 {
		st.burst = initialWindow
	}
	done := 0
	if tail := st.openTail(); tail != nil {
		done = tail.add(b, st.limitOf(tail))
		if done > 0 && tail.flags&FlagSync != 0 {
			st.notBefore = now // the SYN reply has waited for this data
		}
	}
	for done < len(b) {
		g := st.stack.segments.get(st.payload)
		g.queuedAt = now
		done += g.add(b[done:], st.payload)
		st.pushLocked(g)
	}
	st.buffered += done
	return done
}

// lastSequence is the last sequence number in use: i2pd counts with signed ones.
const lastSequence = 1<<31 - 1<<20

// pushLocked appends a segment to the queue.
func (st *Stream) pushLocked(g *segment) {
	g.seq = st.una + uint32(st.queue.len())
	st.queue.push(g)
}

// openTail returns the last segment if it has not been sent yet, so that it may take more data.
func (st *Stream) openTail() *segment {
	if st.queue.len() == st.sent {
		return nil
	}
	return st.queue.at(st.queue.len() - 1)
}

// limitOf returns the largest payload of g. A SYN has less room, because of its options: they
// depend on the signer of the stream, since the Stack's own Origin may have no Signer.
func (st *Stream) limitOf(g *segment) int {
	if g.flags&FlagSync == 0 {
		return st.payload
	}
	if !st.validated {
		return 0
	}
	return max(0, st.payload-st.signerLocked().Overhead2())
}

// Close ends both directions. Written data is still sent, in the background; received data is
// dropped.
func (st *Stream) Close() (err error) {
	st.mu.Lock()
	defer st.unlock(&err)
	if st.appClosed {
		return net.ErrClosed
	}
	st.appClosed = true
	st.readBy.stop()
	st.writeBy.stop()
	st.receiver.discard(&st.stack.segments)
	st.canRead.Broadcast()
	st.closeWriteLocked()
	st.checkEndLocked(st.stack.now())
	return nil
}

// CloseWrite ends the sending direction: the peer reads io.EOF after the written data. i2pd does
// not support half-closed streams: it ends the other direction too, and drops data that it has not
// sent yet (libi2pd/Streaming.cpp, ProcessPacket).
func (st *Stream) CloseWrite() (err error) {
	st.mu.Lock()
	defer st.unlock(&err)
	switch {
	case st.appClosed:
		return net.ErrClosed
	case st.err != nil:
		return st.err
	}
	st.closeWriteLocked()
	return nil
}

func (st *Stream) closeWriteLocked() {
	if st.closeQueued || st.state == ended {
		return
	}
	st.closeQueued = true
	g := st.stack.segments.get(0)
	g.flags = FlagClose
	st.pushLocked(g)
	st.canWrite.Broadcast()
	st.outputLocked(st.stack.now())
}

// Reset ends the stream immediately; the peer reads an error.
func (st *Stream) Reset() error {
	st.abort(net.ErrClosed)
	return nil
}

// abort is Reset with the error for our side.
func (st *Stream) abort(err error) {
	st.mu.Lock()
	defer st.unlock(nil)
	st.receiver.discard(&st.stack.segments)
	st.resetLocked(err)
}

// A deadline ends calls that wait on cond. The Stream's lock guards it.
type deadline struct {
	cond  *sync.Cond
	at    time.Time // zero: none
	timer *time.Timer
}

// passed reports whether the time has come.
func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

// wake runs when the timer ends. The deadline may have another clock than the timer, so it
// checks.
func (d *deadline) wake() {
	if left := time.Until(d.at); !d.at.IsZero() && left > 0 {
		d.timer.Reset(left)
		return
	}
	d.cond.Broadcast()
}

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}

func (st *Stream) setDeadline(d *deadline, t time.Time) error {
	st.mu.Lock()
	defer st.unlock(nil)
	if st.appClosed {
		return net.ErrClosed
	}
	d.at = t
	d.stop()
	wait := time.Until(t)
	switch {
	case t.IsZero():
	case wait <= 0:
		d.cond.Broadcast()
	case d.timer == nil:
		d.timer = time.AfterFunc(wait, func() {
			st.mu.Lock()
			defer st.unlock(nil)
			d.wake()
		})
	default:
		d.timer.Reset(wait)
	}
	return nil
}

// checkEndLocked ends the stream when both sides have closed and acked that.
func (st *Stream) checkEndLocked(now time.Duration) {
	if st.state != open {
		return
	}
	if st.receiver.closed {
		st.canRead.Broadcast()
		if st.closeAcked {
			st.endLocked(nil, now)
			return
		}
	}
	if st.appClosed && st.closeAcked && st.due.closing == 0 {
		st.due.closing = now + closeTimeout
		st.rearmLocked(now)
	}
}

// endLocked ends the stream. Afterwards only late packets are answered.
func (st *Stream) endLocked(err error, now time.Duration) {
	if st.state == ended {
		return
	}
	if st.due.ack != 0 {
		st.sendAckLocked(now)
	}
	if st.state == dialling {
		close(st.dialled)
	}
	st.state, st.err = ended, err
	pool := &st.stack.segments
	for st.queue.len() > 0 {
		pool.put(st.queue.pop())
	}
	pool.put(st.last)
	st.last, st.sent, st.inFlight, st.lost, st.buffered = nil, 0, 0, 0, 0
	st.flow.update(st, false, now)
	st.receiver.clearOutOfOrder(pool)
	st.early = nil
	st.canRead.Broadcast()
	st.canWrite.Broadcast()
	st.due = times{}
	if st.timer != nil {
		st.timer.Stop()
	}
	st.stack.linger(st, now)
}

// resetLocked ends the stream at once, and tells the peer.
func (st *Stream) resetLocked(err error) {
	if st.state == ended {
		return
	}
	// i2pd accepts a reset only with the next sequence number that it expects. That is the
	// oldest unacked one if all later ones are lost, or else the next new one.
	oldest, next := st.una, st.una+uint32(st.sent)
	st.due.ack = 0
	st.endLocked(err, st.stack.now())
	st.sendResetLocked(next)
	if oldest != next {
		st.sendResetLocked(oldest)
	}
}

// sendResetLocked sends a reset with that sequence number.
func (st *Stream) sendResetLocked(seq uint32) {
	if st.remoteID == 0 {
		return // the peer has not answered yet
	}
	p := Packet{SendID: st.remoteID, ReceiveID: st.id, Seq: seq, Flags: FlagReset}
	if st.receiver.next > 0 {
		p.AckThrough = st.receiver.next - 1
	} else {
		p.Flags |= FlagNoAck
	}
	st.sendPacketLocked(&p)
}

// The effects of a bug are limited. Any peer can send a Stack packets, in any order, at any
// moment. If one of them triggers a panic, that ends
//
//   - the stream in which it happened: its peer gets a reset, its application an
//     error, and all other streams go on;
//   - outside of any stream, the handling of that packet;
//
// and never the process. The first panic of each place is logged with its stack, and all are
// counted (Stats.Faults). For that, every function that locks a stream must defer unlock, and
// all locks that are taken meanwhile, also by Link and the other functions of Config, must be
// released by a defer.

// errFault ends a stream in which a panic occurred.
var errFault error = &streamError{text: "stream ended by a bug in Onelease; see its log", is: syscall.ECONNRESET}

// unlock unlocks the stream. It must be deferred directly, right after Lock: if the function
// then panics, unlock ends the stream, and sets *err unless err is nil.
func (st *Stream) unlock(err *error) {
	defer st.mu.Unlock()
	v := recover()
	if v == nil {
		return
	}
	st.stack.faults.Note(st.stack.cfg.Logger, v, "one stream is reset")
	if err != nil {
		*err = errFault
	}
	st.failLocked()
}

// failLocked ends a stream that may be in any condition. Its buffers are left to the garbage
// collector, since the pool may have them already.
func (st *Stream) failLocked() {
	defer st.stack.recoverPanic("the peer of a broken stream gets no reset")
	if st.state == ended {
		return
	}
	st.state, st.err = ended, errFault
	if st.dialled != nil && !syncutil.IsClosed(st.dialled) {
		close(st.dialled)
	}
	next := st.una + uint32(st.sent)
	st.queue, st.last = ring[*segment]{}, nil
	st.sent, st.inFlight, st.lost, st.buffered = 0, 0, 0, 0
	st.receiver = receiver{next: st.receiver.next}
	st.due = times{}
	if st.timer != nil {
		st.timer.Stop()
	}
	st.canRead.Broadcast()
	st.canWrite.Broadcast()
	if st.flow != nil {
		st.flow.update(st, false, st.stack.now())
	}
	st.stack.linger(st, st.stack.now())
	st.sendResetLocked(next)
}

// recoverPanic is deferred where a panic would not belong to one stream.
func (s *Stack) recoverPanic(cost string) {
	if v := recover(); v != nil {
		s.faults.Note(s.cfg.Logger, v, cost)
	}
}
