package streaming

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/streaming/download"
)

// A wire is a network between Stacks that delays, drops, duplicates and reorders packets. Its
// fields may be changed at any time while mu is held.
type wire struct {
	mu     sync.Mutex
	seed   uint64
	random *rand.Rand
	ends   map[i2p.Hash]*end

	// profile gives each pair of ends a path of its own. The fields below add to its effects.
	profile netprofile.Profile
	paths   map[[2]*end]*netprofile.Path // by visitor and site

	delay, jitter   time.Duration
	loss, duplicate float64
	cut             bool
	// rate, if set, is the bandwidth of each end in bytes per second. Packets that would be queued
	// for longer than queue are dropped.
	rate  int
	queue time.Duration
	via   any
	// lineFull is the Inbound.LineFull of all packets.
	lineFull bool
	// drop, if set, is called for each packet and reports whether to drop it.
	drop func(from *end, p *Packet) bool
	// strict makes ends as demanding as i2pd. They accept a reset only if it has the next expected sequence
	// number, and drop a stream whose first packets are overtaken.
	strict bool
}

// An end is a Stack attached to a wire. It is also that Stack's Link.
type end struct {
	*Stack
	wire     *wire
	remote   *Remote
	distance time.Duration      // added to the delay of its packets
	profile  netprofile.Profile // if set, replaces the wire's for the paths that it begins
	seed     uint64             // of those paths
	dropped  map[uint32]bool    // the streams that a strict end has dropped
	sent     int                // bytes
	count    int                // packets
	line     *line              // which it may share with other ends
	// vias holds the via argument of each call to Heard.
	vias []any
	// backend is nil unless its downloads can pass to other ends.
	backend *download.Backend
}

func (e *end) Downloads() *download.Backend { return e.backend }

// A line transmits at the wire's rate.
type line struct{ busyUntil time.Time }

// newWire returns a wire with the public network's paths.
func newWire(seed uint64) *wire {
	return &wire{
		seed: seed, random: rand.New(rand.NewPCG(seed, 1)), ends: make(map[i2p.Hash]*end),
		profile: netprofile.Public(), paths: make(map[[2]*end]*netprofile.Path),
	}
}

// newUniformWire returns a wire without loss, on which every packet takes 20 ms. It is for tests that time or
// count single packets.
func newUniformWire(seed uint64) *wire {
	w := newWire(seed)
	w.profile, w.delay = netprofile.Profile{}, 20*time.Millisecond
	return w
}

// passLocked returns when a packet arrives that enters the path between two ends at the given time.
func (w *wire) passLocked(from, to *end, at time.Time, size int) (arrival time.Time, delivered bool) {
	if w.profile == (netprofile.Profile{}) {
		return at, true
	}
	if path := w.paths[[2]*end{to, from}]; path != nil {
		return path.ToVisitor(at, size)
	}
	pair := [2]*end{from, to}
	if w.paths[pair] == nil {
		w.paths[pair] = cmp.Or(from.profile, w.profile).NewPath(from.seed, at)
	}
	return w.paths[pair].ToSite(at, size)
}

func (w *wire) add(t testing.TB, cfg Config) *end {
	t.Helper()
	return w.addBackend(t, cfg, nil)
}

func (w *wire) addBackend(t testing.TB, cfg Config, backend *download.Backend) *end {
	t.Helper()
	if cfg.Origin.Destination.IsZero() {
		cfg.Origin = newOrigin(t, i2p.SigEd25519)
	}
	e := &end{wire: w, line: &line{}, dropped: map[uint32]bool{}, remote: NewRemote(cfg.Origin.Destination), backend: backend}
	cfg.Link = e
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	stack, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	e.Stack = stack
	w.set(func() {
		e.seed = w.seed<<32 + uint64(len(w.ends))
		w.ends[e.remote.Hash] = e
	})
	t.Cleanup(func() { stack.Close() })
	return e
}

func (e *end) Heard(from *Remote, via any) {
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	if len(e.vias) < 100 {
		e.vias = append(e.vias, via)
	}
}

var errCut = errors.New("the wire is cut")

func (e *end) Send(to *Remote, fromPort, toPort uint16, packet []byte) error {
	w := e.wire
	w.mu.Lock()
	defer w.mu.Unlock()
	e.sent += len(packet)
	e.count++
	target := w.ends[to.Hash]
	var p Packet
	if p.Parse(packet) != nil {
		return ErrPacket
	}
	if target == nil || w.cut || (w.drop != nil && w.drop(e, &p)) {
		return errCut
	}
	copies := 1
	if w.random.Float64() < w.duplicate {
		copies++
	}
	for range copies {
		if w.random.Float64() < w.loss {
			continue
		}
		in := Inbound{Data: append([]byte(nil), packet...), FromPort: fromPort, ToPort: toPort, Via: w.via, LineFull: w.lineFull}
		delay := w.delay + e.distance
		if w.rate > 0 {
			queueDelay := max(time.Until(e.line.busyUntil), 0)
			if queueDelay > w.queue {
				continue
			}
			e.line.busyUntil = time.Now().Add(queueDelay + time.Duration(len(packet))*time.Second/time.Duration(w.rate))
			delay += queueDelay
		}
		if w.jitter > 0 {
			delay += time.Duration(w.random.Int64N(int64(w.jitter)))
		}
		arrival, delivered := w.passLocked(e, target, time.Now().Add(delay), len(packet))
		if !delivered {
			continue
		}
		strict := w.strict
		time.AfterFunc(time.Until(arrival), func() {
			if !strict || target.accepts(in.Data) {
				target.Receive(in)
			}
		})
	}
	return nil
}

// accepts reports whether i2pd would accept the packet. It is false for a reset whose sequence
// number is too low or too high, and for the packets of a stream that i2pd would have dropped.
// Like any duplicate, a reset with too low a number is acked.
func (e *end) accepts(packet []byte) bool {
	var p Packet
	if p.Parse(packet) != nil {
		return true
	}
	st := e.find(p.SendID)
	if st == nil {
		return true
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if p.Flags&FlagReset != 0 {
		if isDuplicate := p.Seq > 0 && p.Seq < st.receiver.next; isDuplicate && st.state == open {
			st.sendAckLocked(e.now())
		}
		return p.Seq == st.receiver.next
	}
	if st.state == dialling && p.Seq > 0 {
		e.awaitReplyLocked(st)
	}
	lacksFirstData := st.receiver.next == 1 && p.Seq > 1 && len(st.receiver.outOfOrder) > 0
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	if lacksFirstData && st.dialled != nil {
		e.dropped[st.id] = true
	}
	return !e.dropped[st.id]
}

// awaitReplyLocked drops a stream when a second packet overtakes the SYN reply, or 200 ms after the first.
func (e *end) awaitReplyLocked(st *Stream) {
	drop := func() { e.wire.set(func() { e.dropped[st.id] = true }) }
	if len(st.early) > 0 {
		drop()
		return
	}
	time.AfterFunc(200*time.Millisecond, func() {
		st.mu.Lock()
		defer st.mu.Unlock()
		if st.state == dialling {
			drop()
		}
	})
}

// sentBytes returns how many bytes the Stack has sent.
func (e *end) sentBytes() int {
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	return e.sent
}

// packets returns how many packets the Stack has sent.
func (e *end) packets() int {
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	return e.count
}

// set calls change with the wire locked.
func (w *wire) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

// connect opens a stream from a to port 80 of b, and returns both ends.
func connect(t testing.TB, a, b *end) (dialled, accepted *Stream) {
	t.Helper()
	ln, err := b.Listen(80)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	dialled, err = a.Dial(context.Background(), b.remote, 7, 80)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return dialled, conn.(*Stream)
}

// noise returns size pseudo-random bytes derived from seed.
func noise(seed byte, size int) io.Reader {
	return io.LimitReader(rand.NewChaCha8([32]byte{seed}), int64(size))
}

// sink reads r to EOF and returns the size and hash of the data.
func sink(r io.Reader) (int64, [32]byte, error) {
	h := sha256.New()
	n, err := io.Copy(h, r)
	return n, [32]byte(h.Sum(nil)), err
}

// transfer sends size bytes from one end of a stream to the other, closes that direction, and
// checks the received data.
func transfer(t testing.TB, from, to net.Conn, seed byte, size int) {
	t.Helper()
	_, want, _ := sink(noise(seed, size))
	go func() {
		if _, err := io.Copy(writerOnly{from}, noise(seed, size)); err != nil {
			t.Errorf("write: %v", err)
		}
		from.(*Stream).CloseWrite()
	}()
	n, got, err := sink(to)
	if err != nil || n != int64(size) || got != want {
		t.Errorf("received %d bytes, want the %d that were sent; error %v", n, size, err)
	}
}

type writerOnly struct{ io.Writer }
