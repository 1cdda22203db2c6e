package streaming

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/internal/lib/fault"
	"github.com/onelease/onelease/internal/protocol/admission"
)

// Errors of streams, beside net.ErrClosed and os.ErrDeadlineExceeded.
var (
	// ErrConfig means that a Config cannot work; the message names the field.
	ErrConfig = errors.New("streaming configuration")
	// ErrRefused means that the peer has refused the stream with a reset. It is
	// syscall.ECONNREFUSED too.
	ErrRefused error = &streamError{text: "stream refused", is: syscall.ECONNREFUSED}
	// ErrReset means that the peer has reset the stream; data that was sent may be lost. It is
	// syscall.ECONNRESET too.
	ErrReset error = &streamError{text: "stream reset by peer", is: syscall.ECONNRESET}
	// ErrTimeout means that the peer was silent for too long. Its Timeout method returns true.
	ErrTimeout error = &streamError{text: "stream timed out", timeout: true}
	// ErrPortInUse means that there is a Listener on that port.
	ErrPortInUse = errors.New("port is in use")

	errNoID      = errors.New("all stream IDs are in use")
	errExhausted = errors.New("stream has used up its sequence numbers")
)

// A streamError is a net.Error, which may also be one of the system's errors.
type streamError struct {
	text    string
	is      error
	timeout bool
}

func (e *streamError) Error() string   { return e.text }
func (e *streamError) Unwrap() error   { return e.is }
func (e *streamError) Timeout() bool   { return e.timeout }
func (e *streamError) Temporary() bool { return false }

// A Remote is the Destination at the other end. It is immutable and shared.
type Remote = datagram.Sender

// NewRemote returns dest as a Remote.
func NewRemote(dest i2p.Destination) *Remote { return datagram.NewSender(dest) }

// A Link sends the packets of a Stack. Its methods are called concurrently, sometimes with locks of
// the Stack held: they must not block, and must not call the Stack.
type Link interface {
	// Send sends packet, which it must not keep. nil does not mean that the packet will arrive;
	// an error means that it will not, and counts as a loss.
	Send(to *Remote, fromPort, toPort uint16, packet []byte) error
	// Heard reports that the packet passed to Receive with via is authentic: it is signed, or has
	// stream IDs that only the peer knows. It is called before the packet is answered.
	Heard(from *Remote, via any)
}

// A PathLink is a Link that has several paths to a peer. The same rules apply to its methods.
type PathLink interface {
	Link
	// PathFailed reports a retransmission timeout, or a packet that was lost twice on a slow path.
	PathFailed(to *Remote)
	// PeerDone follows our CLOSE to a peer that has closed first. i2pd does not answer it.
	PeerDone(to *Remote)
}

// A Config configures a Stack. Origin and Link must be set; the zero value of the other fields
// is a working default.
type Config struct {
	// Origin has the Destination of the streams, and the Signer of its packets.
	Origin datagram.Origin
	// Current, if set, returns the signer of each new stream instead of Origin's Signer, which may
	// then be nil: a transient key is replaced from time to time. The result must have Origin's
	// Destination. While it returns an error there are no new streams: Dial returns that error, and
	// SYNs of peers are not answered, so that they are repeated. It is called with locks held: it
	// must not block, and must not call the Stack.
	Current func() (*datagram.Origin, error)
	// Link sends packets.
	Link Link
	// Logger is slog.Default() if nil. Peers appear at debug level only.
	Logger *slog.Logger
	// NewID chooses a stream ID; nil is a random one. Several Stacks of one Destination need
	// separate IDs, by which their packets are told apart. If an ID is 0 or in use, NewID is
	// called again. It is called with locks held: it must not block, and must not call the
	// Stack.
	NewID func() uint32
	// Save, if set, keeps a record of each open stream, by the stream's ID, where the next process
	// finds it: see Stack.EndOrphans. nil deletes the record. It is called by one goroutine at a
	// time, without locks, some time after the stream began or ended.
	Save func(id uint32, record []byte)
	// Limits restrict peers.
	Limits Limits

	// MaxPayload is the largest payload of a packet, sent or received: 1812 bytes, which fit
	// into two tunnel messages with ECIES-X25519.
	MaxPayload int
	// SendBuffer and ReceiveBuffer are the sizes of each stream's buffers in bytes: 1 MiB each.
	SendBuffer, ReceiveBuffer int
	// ConnectTimeout limits a Dial whose context has no deadline: 60 s.
	ConnectTimeout time.Duration
	// IdleTimeout is how long a stream may be without a received packet before the peer gets a
	// keep-alive. Without an answer to several of these the stream is reset. 10 min; negative
	// disables it.
	IdleTimeout time.Duration
	// GiveUp is how long data may stay unacked before the stream is reset: 5 min, so that a stream
	// outlives the 120 s that a peer needs to recover after losing its route to this Destination.
	GiveUp time.Duration
	// NoPongs leaves pings unanswered.
	NoPongs bool
}

// Limits restrict peers. Zero is the default; a negative number is no limit.
type Limits struct {
	// Backlog is how many streams may wait for Accept on a port: 128. Further ones are refused
	// with a reset.
	Backlog int
	// Streams is the maximum number of concurrent streams: 20,000. StreamsPerRemote is the maximum
	// per peer: 256.
	Streams, StreamsPerRemote int
	// PerMinute, PerHour and PerDay are how many streams a peer may begin: no limit.
	// TotalPerMinute and so on are for all peers together.
	PerMinute, PerHour, PerDay                int
	TotalPerMinute, TotalPerHour, TotalPerDay int
	// Allow, if set, is an access list: it is called for each stream that a peer begins, and
	// may refuse.
	Allow func(remote i2p.Hash) bool
}

const (
	// defaultPayload is the largest payload for a peer that does not announce one: 1730 bytes.
	defaultPayload = 1730
	// minPayload is the least that a peer may announce, so that none makes us send a packet for
	// each byte. Java I2P has the same limit.
	minPayload = 512
	maxPayload = 32 << 10
	// maxLossyPeers bounds the peers whose paths are remembered as lossy.
	maxLossyPeers = 8192
)

// withDefaults returns the Config with its defaults, or ErrConfig.
func (c Config) withDefaults() (Config, error) {
	if c.Origin.Destination.IsZero() || c.Origin.Signer == nil && c.Current == nil {
		return c, fmt.Errorf("%w: Origin has no Destination, or no Signer and there is no Current", ErrConfig)
	}
	if c.Current == nil {
		own := c.Origin
		c.Current = func() (*datagram.Origin, error) { return &own, nil }
	}
	if c.Link == nil {
		return c, fmt.Errorf("%w: there is no Link", ErrConfig)
	}
	if c.NewID == nil {
		c.NewID = randomID
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	defaultTo(&c.MaxPayload, 1812)
	if c.MaxPayload < minPayload || c.MaxPayload > maxPayload {
		return c, fmt.Errorf("%w: MaxPayload is %d, want %d to %d", ErrConfig, c.MaxPayload, minPayload, maxPayload)
	}
	defaultTo(&c.SendBuffer, 1<<20)
	defaultTo(&c.ReceiveBuffer, 1<<20)
	if c.SendBuffer < c.MaxPayload || c.ReceiveBuffer < 4*c.MaxPayload {
		return c, fmt.Errorf("%w: SendBuffer is %d and ReceiveBuffer %d, want at least 1 and 4 times MaxPayload",
			ErrConfig, c.SendBuffer, c.ReceiveBuffer)
	}
	defaultTo(&c.ConnectTimeout, time.Minute)
	defaultTo(&c.IdleTimeout, 10*time.Minute)
	defaultTo(&c.GiveUp, 5*time.Minute)
	if c.ConnectTimeout < 0 || c.GiveUp < 0 {
		return c, fmt.Errorf("%w: ConnectTimeout is %v and GiveUp %v, want more than 0", ErrConfig, c.ConnectTimeout, c.GiveUp)
	}
	defaultTo(&c.Limits.Backlog, 128)
	defaultTo(&c.Limits.Streams, 20_000)
	defaultTo(&c.Limits.StreamsPerRemote, 256)
	return c, nil
}

func randomID() uint32 {
	var random [4]byte
	rand.Read(random[:])
	return binary.BigEndian.Uint32(random[:])
}

func defaultTo[T comparable](value *T, preset T) {
	var zero T
	if *value == zero {
		*value = preset
	}
}

// withinLimit reports whether n is below limit; a negative limit is none.
func withinLimit(n, limit int) bool { return limit < 0 || n < limit }

// A Stack holds the streams of one Destination.
//
// Lock order: a Stream, then the Stack, a flow or a listener. The Stack's lock is for its tables only;
// nothing is signed, verified or sent with it.
type Stack struct {
	cfg      Config
	paths    PathLink    // nil if cfg.Link is none
	metered  MeteredLink // likewise
	self     *Remote
	epoch    time.Time
	segments segmentPool
	scratch  sync.Pool // *[]byte, for packets that are not sent from a segment
	counters counters
	pings    tokenBucket
	resets   tokenBucket
	lossy    lossyPeers
	early    earlyPackets
	faults   fault.Log
	closed   atomic.Bool // set with the lock
	records  records

	orphansMu sync.RWMutex
	orphans   map[uint32]*orphanReset // streams of an earlier process, by our ID

	mu        sync.RWMutex
	open      int                // streams that have not ended
	streams   map[uint32]*Stream // by our ID; also those that have just ended
	bySYN     map[synKey]*Stream // those that peers began
	byPeerID  map[uint32]*Stream // the same by the peer's ID alone
	peers     map[i2p.Hash]map[uint32]*Stream
	listeners map[uint16]*listener
	ended     ring[lingering]
	limiter   admission.Limiter
	fullUntil time.Duration // see Stats.Full

	nextPortWarning time.Duration // see logClosedPort
}

// A synKey identifies a repeated SYN.
type synKey struct {
	remote i2p.Hash
	id     uint32 // the peer's
}

// counters are the source of Stats.
type counters struct {
	accepted, dialled, refused           atomic.Uint64
	bytesIn, bytesOut                    atomic.Uint64
	packetsIn, packetsOut                atomic.Uint64
	retransmits, duplicates              atomic.Uint64
	resets, timeouts                     atomic.Uint64
	invalid, unsigned, unclaimed, choked atomic.Uint64
}

// New returns a Stack. Without streams it has no goroutine and no timer. An error is ErrConfig.
func New(cfg Config) (*Stack, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Stack{
		cfg:       cfg,
		self:      NewRemote(cfg.Origin.Destination),
		epoch:     time.Now(),
		segments:  segmentPool{size: cfg.MaxPayload},
		streams:   make(map[uint32]*Stream),
		bySYN:     make(map[synKey]*Stream),
		byPeerID:  make(map[uint32]*Stream),
		peers:     make(map[i2p.Hash]map[uint32]*Stream),
		listeners: make(map[uint16]*listener),
		records:   records{save: cfg.Save, saved: make(map[uint32]bool)},
		orphans:   make(map[uint32]*orphanReset),
	}
	s.scratch.New = func() any { b := make([]byte, 0, 4096); return &b }
	s.paths, _ = cfg.Link.(PathLink)
	s.metered, _ = cfg.Link.(MeteredLink)
	l := cfg.Limits
	s.limiter.Each = admission.Rates{l.PerMinute, l.PerHour, l.PerDay}
	s.limiter.Total = admission.Rates{l.TotalPerMinute, l.TotalPerHour, l.TotalPerDay}
	s.lossy.last.Size = maxLossyPeers
	return s, nil
}

// now returns the time since the Stack was made, in which all times of streams are. It is never
// 0, which stands for no time.
func (s *Stack) now() time.Duration { return time.Since(s.epoch) + 1 }

// Streams returns the number of streams with a peer.
func (s *Stack) Streams(remote i2p.Hash) int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.peers[remote])
}

// RoundTrip returns the longest smoothed round-trip time of the streams with a peer, 0 if none is
// measured.
func (s *Stack) RoundTrip(remote i2p.Hash) (longest time.Duration) {
	for _, st := range s.streamsWith(remote) {
		st.mu.Lock()
		longest = max(longest, st.timing.srtt)
		st.mu.Unlock()
	}
	return longest
}

// streamsWith returns the streams with a peer.
func (s *Stack) streamsWith(remote i2p.Hash) []*Stream {
	s.mu.RLock()
	defer s.mu.RUnlock()
	streams := make([]*Stream, 0, len(s.peers[remote]))
	for _, st := range s.peers[remote] {
		streams = append(streams, st)
	}
	return streams
}

// Close resets all unfinished streams and closes all listeners.
func (s *Stack) Close() error {
	s.records.close()
	s.mu.Lock()
	s.closed.Store(true)
	streams := make([]*Stream, 0, len(s.streams))
	for _, st := range s.streams {
		streams = append(streams, st)
	}
	listeners := make([]*listener, 0, len(s.listeners))
	for _, l := range s.listeners {
		listeners = append(listeners, l)
	}
	s.mu.Unlock()
	for _, l := range listeners {
		l.Close()
	}
	for _, st := range streams {
		st.endIfDelivered()
		st.abort(net.ErrClosed)
		s.forget(st)
	}
	return nil
}

// Stats returns a snapshot of the counters.
func (s *Stack) Stats() Stats {
	c := &s.counters
	s.mu.RLock()
	open, full := s.open, s.now() < s.fullUntil
	s.mu.RUnlock()
	return Stats{
		Open: open, Full: full,
		Accepted: c.accepted.Load(), Dialled: c.dialled.Load(),
		Refused: c.refused.Load(),
		BytesIn: c.bytesIn.Load(), BytesOut: c.bytesOut.Load(),
		PacketsIn: c.packetsIn.Load(), PacketsOut: c.packetsOut.Load(),
		Retransmits: c.retransmits.Load(), Duplicates: c.duplicates.Load(),
		Resets: c.resets.Load(), Timeouts: c.timeouts.Load(),
		Invalid: c.invalid.Load(), Unsigned: c.unsigned.Load(), Unclaimed: c.unclaimed.Load(),
		Choked: c.choked.Load(), Faults: s.faults.Count(),
	}
}

// Stats are counters over the life of a Stack, except Open and Full.
type Stats struct {
	Open                         int    // streams now
	Accepted, Dialled            uint64 // streams that peers began, that we began
	Refused                      uint64 // by limits, backlog, access list or closed ports
	BytesIn, BytesOut            uint64 // payload that the application has read or written
	PacketsIn, PacketsOut        uint64
	Retransmits, Duplicates      uint64 // sent again; received again
	Resets, Timeouts             uint64
	Invalid, Unsigned, Unclaimed uint64 // packets dropped
	Choked                       uint64 // packets dropped because the application did not read
	// Faults counts panics, which are bugs: each has ended one stream, or dropped a packet.
	Faults uint64
	// Full means that Limits.Streams has refused a stream within the last minute.
	Full bool
}

// send passes a packet to the Link.
func (s *Stack) send(to *Remote, fromPort, toPort uint16, packet []byte) {
	s.counters.packetsOut.Add(1)
	if err := s.cfg.Link.Send(to, fromPort, toPort, packet); err != nil {
		s.cfg.Logger.Debug("packet of a stream was not sent", "remote", to.Hash, "err", err)
	}
}

// sendPacket sends a packet that is not in a segment. It is signed by o if necessary.
func (s *Stack) sendPacket(o *datagram.Origin, to *Remote, fromPort, toPort uint16, p *Packet) {
	buffer := s.scratch.Get().(*[]byte)
	defer s.scratch.Put(buffer)
	b := (*buffer)[:0]
	if !p.mustBeSigned() {
		b = p.AppendTo(b)
	} else {
		var err error
		if b, err = p.AppendSigned(b, o); err != nil {
			s.cfg.Logger.Error("packet of a stream was not signed", "err", err)
			return
		}
	}
	*buffer = b
	s.send(to, fromPort, toPort, b)
}

const (
	// lingerTime is how long an ended stream stays in the tables, for late packets: a delayed
	// copy of its SYN must not begin it again, and a repeated CLOSE needs another ack.
	lingerTime = time.Minute
	// maxLinger is how many ended streams stay.
	maxLinger = 2048
)

// add puts a new stream into the tables, with an ID.
func (s *Stack) add(st *Stream) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() {
		return net.ErrClosed
	}
	if !s.addLocked(st) {
		return errNoID
	}
	return nil
}

// addLocked returns false if there is no ID left.
func (s *Stack) addLocked(st *Stream) bool {
	const tries = 1000 // enough while one ID in a hundred is free
	for n := 0; st.id == 0 || s.streams[st.id] != nil; n++ {
		if n == tries {
			return false
		}
		st.id = s.cfg.NewID()
	}
	s.streams[st.id] = st
	byID := s.peers[st.remote.Hash]
	if byID == nil {
		byID = make(map[uint32]*Stream)
		s.peers[st.remote.Hash] = byID
		st.flow = &flow{stack: s, remote: st.remote, congestion: newCongestion()}
	}
	for _, sibling := range byID {
		st.flow = sibling.flow
		break
	}
	byID[st.id] = st
	s.open++
	return true
}

// find returns the stream with our ID, or nil.
func (s *Stack) find(id uint32) *Stream {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.streams[id]
}

// findBySYN returns the stream that a SYN with the peer's ID began, or nil.
func (s *Stack) findBySYN(remote *Remote, id uint32) *Stream {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.bySYN[synKey{remote.Hash, id}]
}

// findByPeerID returns the stream that a peer began with that ID, or nil.
func (s *Stack) findByPeerID(id uint32) *Stream {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byPeerID[id]
}

// A lingering is a stream that has ended.
type lingering struct {
	stream *Stream
	at     time.Duration
}

// linger removes st, which has ended, from the open streams, and forgets streams that ended
// long ago. There is no timer for that.
func (s *Stack) linger(st *Stream, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.streams[st.id] != st {
		return
	}
	s.closeLocked(st)
	s.ended.push(lingering{st, now})
	for s.ended.len() > maxLinger || now-s.ended.at(0).at > lingerTime {
		s.forgetLocked(s.ended.pop().stream)
	}
}

// closeLocked removes st from the open streams.
func (s *Stack) closeLocked(st *Stream) {
	byID := s.peers[st.remote.Hash]
	if byID[st.id] != st {
		return
	}
	s.open--
	s.records.ended(st.id)
	delete(byID, st.id)
	if len(byID) == 0 {
		delete(s.peers, st.remote.Hash)
	}
}

// forget removes st from all tables.
func (s *Stack) forget(st *Stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(st)
}

func (s *Stack) forgetLocked(st *Stream) {
	if s.streams[st.id] != st {
		return
	}
	s.closeLocked(st)
	delete(s.streams, st.id)
	if s.bySYN[st.syn] == st {
		delete(s.bySYN, st.syn)
	}
	if s.byPeerID[st.syn.id] == st {
		delete(s.byPeerID, st.syn.id)
	}
}
