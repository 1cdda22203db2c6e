package streaming

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A process that is killed can't reset its streams. A peer that only listens, as in a download,
// would wait for minutes, and nothing of it would ever come. So each open stream has a record
// that outlives the process (Config.Save), and the next process ends those that are left
// (Stack.EndOrphans).
//
// i2pd accepts a reset only with the next sequence number that it expects, which died with the
// process (libi2pd/Streaming.cpp, HandleNextPacket, ProcessPacket). So the peer first gets a
// packet again that it surely had, without its data. It answers a duplicate with an ack, which
// has that number. Java I2P answers in the same way, and accepts a reset with any number
// (ConnectionPacketHandler.receivePacket, verifyReset). A peer that has ended the stream
// meanwhile drops both.
//
// A peer that had no SYN reply yet repeats its SYN, and then has a stream with the next process. A
// duplicate before that would break this, since i2pd takes our ID from the first packet that it
// gets. So such a peer is left alone for a while.

const (
	// saveDelay is how soon a stream has its record.
	saveDelay = 5 * time.Millisecond
	// maxRecords is how many streams have one, of 400 bytes and more.
	maxRecords = 4096

	recordVersion  = 1
	recordHeadSize = 10
)

// An orphan is a stream whose process has ended, with what its record has:
//
//	version 1 | 1 if the peer knows our ID, else 0 | peer's stream ID 4 | our port 2 |
//	peer's port 2 | peer's Destination
type orphan struct {
	gotReply              bool
	remote                *Remote
	remoteID              uint32
	localPort, remotePort uint16
}

func (o *orphan) record() []byte {
	b := append(make([]byte, 0, 512), recordVersion, 0)
	if o.gotReply {
		b[1] = 1
	}
	b = binary.BigEndian.AppendUint32(b, o.remoteID)
	b = binary.BigEndian.AppendUint16(b, o.localPort)
	b = binary.BigEndian.AppendUint16(b, o.remotePort)
	return append(b, o.remote.Destination.Bytes()...)
}

func parseRecord(b []byte) (*orphan, error) {
	if len(b) < recordHeadSize || b[0] != recordVersion {
		return nil, fmt.Errorf("%w: record of a stream with %d bytes", i2p.ErrInvalid, len(b))
	}
	dest, _, err := i2p.ParseDestination(b[recordHeadSize:])
	if err != nil {
		return nil, err
	}
	return &orphan{
		gotReply: b[1] == 1, remote: NewRemote(dest), remoteID: binary.BigEndian.Uint32(b[2:]),
		localPort: binary.BigEndian.Uint16(b[6:]), remotePort: binary.BigEndian.Uint16(b[8:]),
	}, nil
}

// records keep a record of each open stream, by Config.Save. They are written later, in a
// goroutine of their own.
type records struct {
	save    func(id uint32, record []byte) // nil if there are none
	writing sync.Mutex                     // taken before mu

	mu      sync.Mutex
	saved   map[uint32]bool
	changes map[uint32]*orphan // to be saved; nil: to be deleted
	closed  bool
}

// opened has a stream saved: when it begins, and again once its peer knows our ID.
func (r *records) opened(st *Stream) {
	if r.save == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.saved)+len(r.changes) < maxRecords {
		r.changeLocked(st.id, &orphan{st.gotReply, st.remote, st.remoteID, st.localPort, st.remotePort})
	}
}

// ended deletes the record of a stream, if it has one.
func (r *records) ended(id uint32) {
	if r.save == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.saved[id] {
		r.changeLocked(id, nil)
	} else {
		delete(r.changes, id)
	}
}

func (r *records) changeLocked(id uint32, o *orphan) {
	if r.closed {
		return
	}
	if r.changes == nil {
		r.changes = make(map[uint32]*orphan)
		time.AfterFunc(saveDelay, r.write)
	}
	r.changes[id] = o
}

// write saves what has changed.
func (r *records) write() {
	r.writing.Lock()
	defer r.writing.Unlock()
	r.mu.Lock()
	changes := r.changes
	r.changes = nil
	for id, o := range changes {
		if o != nil {
			r.saved[id] = true
		} else {
			delete(r.saved, id)
		}
	}
	r.mu.Unlock()
	for id, o := range changes {
		if o != nil {
			r.save(id, o.record())
		} else {
			r.save(id, nil)
		}
	}
}

// close leaves the records as they are: the resets that a Stack sends at its end may be lost.
func (r *records) close() {
	if r.save == nil {
		return
	}
	r.write()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
}

const (
	// orphanProbes is how many duplicates the peer of an orphan gets: the second after
	// orphanPause, and each later one after twice as long, so the last after a minute.
	orphanProbes = 8
	orphanPause  = 500 * time.Millisecond
	// resetProbes is how many follow a reset, which may have been lost.
	resetProbes = 3
	// repeatedSYN is how long a peer has for its SYN that had no reply: i2pd and Java I2P repeat it
	// after 9 s.
	repeatedSYN = 12 * time.Second
	// orphanEvery spreads the first duplicates.
	orphanEvery = 2 * time.Millisecond
	// resetEvery is how soon a reset is repeated with the same number: a peer that sends has many
	// packets under way. maxOrphanResets is how many there are.
	resetEvery      = 400 * time.Millisecond
	maxOrphanResets = 8
)

// An ending is an orphan that is being ended.
type ending struct {
	*orphan
	id uint32

	mu      sync.Mutex
	probes  int // that are left
	pause   time.Duration
	resets  int
	resetAt time.Duration
	next    uint32 // number of the last reset
}

// EndOrphans resets the streams that an earlier process has left open, given the records passed to
// Config.Save. The peers must be reachable. It returns immediately; the records are later deleted
// through Save.
func (s *Stack) EndOrphans(saved map[uint32][]byte) {
	var all []*ending
	s.records.adopt(saved)
	for id, record := range saved {
		if s.find(id) != nil {
			continue // it is our own, and goes on
		}
		o, err := parseRecord(record)
		if err != nil {
			s.cfg.Logger.Debug("a stream of an earlier process is not ended", "err", err)
			s.records.ended(id)
			continue
		}
		all = append(all, &ending{orphan: o, id: id, probes: orphanProbes, pause: orphanPause})
	}
	s.orphansMu.Lock()
	for _, e := range all {
		s.orphans[e.id] = e
	}
	s.orphansMu.Unlock()
	for i, e := range all {
		if e.gotReply {
			time.AfterFunc(time.Duration(i)*orphanEvery, func() { s.probeOrphan(e) })
		} else {
			time.AfterFunc(repeatedSYN+time.Duration(i)*orphanEvery, func() { s.refuseOrphan(e) })
		}
	}
}

// adopt counts records of an earlier process as ours.
func (r *records) adopt(saved map[uint32][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range saved {
		r.saved[id] = true
	}
}

// refuseOrphan ends a stream whose peer may not know our ID, unless it has begun anew.
func (s *Stack) refuseOrphan(e *ending) {
	defer s.recoverPanic("a stream of an earlier process is not ended")
	if s.closed.Load() {
		return
	}
	if s.findBySYN(e.remote, e.remoteID) != nil {
		s.forgetOrphan(e)
		return
	}
	// Without a SYN reply this is one, and else i2pd ignores it.
	if origin, err := s.cfg.Current(); err == nil {
		s.sendPacket(origin, e.remote, e.localPort, e.remotePort, &Packet{SendID: e.remoteID, Flags: FlagReset | FlagSync | FlagFrom})
	}
	time.AfterFunc(orphanPause, func() { s.probeOrphan(e) })
}

func (s *Stack) forgetOrphan(e *ending) {
	s.orphansMu.Lock()
	delete(s.orphans, e.id)
	s.orphansMu.Unlock()
	s.records.ended(e.id)
}

// probeOrphan has the peer say what it got, again after longer and longer pauses.
func (s *Stack) probeOrphan(e *ending) {
	defer s.recoverPanic("a stream of an earlier process is not ended")
	if s.closed.Load() {
		return // the next process has the record
	}
	e.mu.Lock()
	left, pause := e.probes, e.pause
	e.probes--
	e.pause *= 2
	e.mu.Unlock()
	if left <= 0 {
		s.forgetOrphan(e)
		return
	}
	s.sendPacket(nil, e.remote, e.localPort, e.remotePort, &Packet{SendID: e.remoteID, ReceiveID: e.id, Seq: 1})
	time.AfterFunc(pause, func() { s.probeOrphan(e) })
}

// receiveOrphan handles a packet with the ID of no stream: the peer of an orphan gets a reset. It
// returns false for others.
func (s *Stack) receiveOrphan(p *Packet, in *Inbound) bool {
	s.orphansMu.RLock()
	e := s.orphans[p.SendID]
	s.orphansMu.RUnlock()
	if e == nil || p.ReceiveID != e.remoteID || !s.checkSender(in.Sender, e.remote) {
		return false
	}
	s.cfg.Link.Heard(e.remote, in.Via)
	next, wanted := e.wantsReset(p, s.now())
	if !wanted {
		return true
	}
	origin, err := s.cfg.Current()
	if err != nil {
		s.cfg.Logger.Debug("a stream of an earlier process is not reset yet", "remote", e.remote.Hash, "err", err)
		return true
	}
	s.sendPacket(origin, e.remote, e.localPort, e.remotePort, &Packet{
		SendID: e.remoteID, ReceiveID: e.id, Seq: next, Flags: FlagReset | FlagNoAck,
	})
	return true
}

// wantsReset reports whether a packet of the peer is to be answered, and by which number.
func (e *ending) wantsReset(p *Packet, now time.Duration) (next uint32, wanted bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p.Flags&FlagReset != 0 {
		e.probes = 0
		return 0, false
	}
	next = p.AckThrough + 1
	if p.NACKCount() > 0 {
		next = min(next, p.NACK(0))
	}
	if p.Flags&FlagNoAck != 0 || e.resets == maxOrphanResets || next == e.next && now-e.resetAt < resetEvery {
		return 0, false
	}
	e.probes = min(e.probes, resetProbes)
	e.resets++
	e.next, e.resetAt = next, now
	return next, true
}
