package streaming

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A process that is killed cannot reset its streams. A peer that only receives, as in a download,
// would wait for minutes without sending anything. So each open stream has a record that outlives
// the process (Config.Save), and the next process resets the streams that are left
// (Stack.EndOrphans).
//
// i2pd accepts a reset only with the next sequence number that it expects, which was lost with the
// process (libi2pd/Streaming.cpp, HandleNextPacket, ProcessPacket). So the peer is first sent a
// probe: a reset with the number 1. i2pd usually takes that for a duplicate, and answers with an
// ack, which reveals the number. Java I2P accepts a reset with any number
// (ConnectionPacketHandler.receivePacket, verifyReset). A peer that has closed the stream in the
// meantime drops the probe. An empty data packet would not do: if packet 1 was lost, the peer would
// deliver the data behind it.
//
// A stream that Onelease cuts, as at a stop or a move to another machine, becomes an orphan too. Its reset
// may be lost or have the wrong number, and this process may be unable to send another.
//
// A peer that has not received a SYN reply retransmits its SYN, and then has a stream with the next
// process. An earlier probe would break that, since i2pd takes our ID from the first packet
// that it receives. Such a peer is therefore not probed for synRetransmitTimeout.

const (
	// saveDelay is the delay before a stream's record is saved.
	saveDelay = 5 * time.Millisecond
	// maxRecords is the maximum number of streams with a record. Each takes 400 bytes or more.
	maxRecords = 4096

	recordVersion  = 1
	recordHeadSize = 10
)

// An orphan is a stream whose process has exited. Its record has this format:
//
//	version 1 | 1 if the peer knows our ID, else 0 | peer's stream ID 4 | our port 2 |
//	peer's port 2 | peer's Destination
type orphan struct {
	gotReply              bool
	remote                *Remote
	remoteID              uint32
	localPort, remotePort uint16
}

func (st *Stream) asOrphanLocked() *orphan {
	return &orphan{st.gotReply, st.remote, st.remoteID, st.localPort, st.remotePort}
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

// records keeps a record of each open stream, using Config.Save. The records are written
// asynchronously.
type records struct {
	save    func(id uint32, record []byte) // nil if records are disabled
	writeMu sync.Mutex                     // acquired before mu

	mu      sync.Mutex
	saved   map[uint32]bool
	changes map[uint32]*orphan // records to save; a nil value deletes the record
	closed  bool
}

// opened schedules saving a stream's record. It is called when the stream opens, and again once its
// peer knows our ID.
func (r *records) opened(st *Stream) {
	if r.save == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.saved)+len(r.changes) < maxRecords {
		r.changeLocked(st.id, st.asOrphanLocked())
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

// write saves the pending changes.
func (r *records) write() {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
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

// close writes the pending changes and keeps the remaining records, because the resets that a
// closing Stack sends may be lost.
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
	// orphanProbes is how many probes the peer of an orphan is sent. The second follows after
	// orphanProbeDelay, and the delay then doubles, so the last is sent after a minute.
	orphanProbes     = 8
	orphanProbeDelay = 500 * time.Millisecond
	// maxProbeDelay limits the wait for an answer to the last probe.
	maxProbeDelay = 32 * time.Second
	// resetProbes is how many probes follow a reset, which may have been lost.
	resetProbes = 3
	// synRetransmitTimeout is how long a peer is given to retransmit an unanswered SYN. i2pd and
	// Java I2P do so after 9 s.
	synRetransmitTimeout = 12 * time.Second
	// orphanSpacing is the interval between the first probes of different orphans.
	orphanSpacing = 2 * time.Millisecond
	// cutProbeDelay is how long after a cut the first probe is sent. By then the acks in flight, whose
	// numbers are outdated, have arrived.
	cutProbeDelay = 5 * time.Second
)

// An orphanReset is the state of resetting one orphan.
type orphanReset struct {
	*orphan
	id uint32

	mu         sync.Mutex
	probesLeft int // probes still to be sent
	probeDelay time.Duration
	resets     lateResets
}

func newOrphanReset(id uint32, o *orphan) *orphanReset {
	return &orphanReset{orphan: o, id: id, probesLeft: orphanProbes, probeDelay: orphanProbeDelay}
}

// keepAsOrphanLocked restores the record of a stream that was just reset, and probes its peer later.
func (st *Stream) keepAsOrphanLocked() {
	s, e := st.stack, newOrphanReset(st.id, st.asOrphanLocked())
	s.records.opened(st)
	time.AfterFunc(cutProbeDelay, func() {
		s.addOrphan(e)
		s.probeOrphan(e)
	})
}

// EndOrphans resets the streams that an earlier process has left open, given the records passed to
// Config.Save. The peers must be reachable. It returns immediately; the records are later deleted
// through Save.
func (s *Stack) EndOrphans(saved map[uint32][]byte) {
	var orphans []*orphanReset
	s.records.adopt(saved)
	for id, record := range saved {
		if s.find(id) != nil {
			continue // the stream is open in this process
		}
		o, err := parseRecord(record)
		if err != nil {
			s.cfg.Logger.Debug("cannot parse orphaned stream record", "err", err)
			s.records.ended(id)
			continue
		}
		orphans = append(orphans, newOrphanReset(id, o))
	}
	for i, e := range orphans {
		s.addOrphan(e)
		if e.gotReply {
			time.AfterFunc(time.Duration(i)*orphanSpacing, func() { s.probeOrphan(e) })
		} else {
			time.AfterFunc(synRetransmitTimeout+time.Duration(i)*orphanSpacing, func() { s.refuseOrphan(e) })
		}
	}
}

// adopt registers the records of an earlier process as saved, so that they can be deleted later.
func (r *records) adopt(saved map[uint32][]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range saved {
		r.saved[id] = true
	}
}

// refuseOrphan resets a stream whose peer may not know our ID, unless the peer has reopened it.
func (s *Stack) refuseOrphan(e *orphanReset) {
	defer s.recoverPanic("cannot reset orphaned stream")
	if s.closed.Load() {
		return
	}
	if s.findBySYN(e.remote, e.remoteID) != nil {
		s.forgetOrphan(e)
		return
	}
	// A peer that has no SYN reply takes this packet as one; otherwise i2pd ignores it.
	if origin, err := s.cfg.Current(); err == nil {
		s.sendPacket(s.cfg.Link, origin, e.remote, e.localPort, e.remotePort, &Packet{SendID: e.remoteID, Flags: FlagReset | FlagSync | FlagFrom})
	}
	time.AfterFunc(orphanProbeDelay, func() { s.probeOrphan(e) })
}

func (s *Stack) addOrphan(e *orphanReset) {
	s.orphansMu.Lock()
	defer s.orphansMu.Unlock()
	s.orphans[e.id] = e
}

func (s *Stack) forgetOrphan(e *orphanReset) {
	s.orphansMu.Lock()
	delete(s.orphans, e.id)
	s.orphansMu.Unlock()
	s.records.ended(e.id)
}

// probeOrphan sends a probe, and repeats it with backoff.
func (s *Stack) probeOrphan(e *orphanReset) {
	defer s.recoverPanic("cannot reset orphaned stream")
	if s.closed.Load() {
		return // the next process has the record
	}
	e.mu.Lock()
	remaining, pause := e.probesLeft, e.probeDelay
	e.probesLeft--
	e.probeDelay = min(2*e.probeDelay, maxProbeDelay)
	e.mu.Unlock()
	if remaining <= 0 {
		s.forgetOrphan(e)
		return
	}
	s.resetOrphan(e, 1)
	time.AfterFunc(pause, func() { s.probeOrphan(e) })
}

// receiveOrphan handles a packet whose ID matches no open stream. If it belongs to an orphan, the peer
// is sent a reset. It returns false for other packets.
func (s *Stack) receiveOrphan(p *Packet, in *Inbound) bool {
	s.orphansMu.RLock()
	e := s.orphans[p.SendID]
	s.orphansMu.RUnlock()
	if e == nil || p.ReceiveID != e.remoteID || !s.checkSender(in.Sender, e.remote) {
		return false
	}
	s.cfg.Link.Heard(e.remote, in.Via)
	if next, needed := e.needsReset(p, s.now()); needed {
		s.resetOrphan(e, next)
	}
	return true
}

// resetOrphan sends a reset with the given sequence number.
func (s *Stack) resetOrphan(e *orphanReset, seq uint32) {
	origin, err := s.cfg.Current()
	if err != nil {
		s.cfg.Logger.Debug("cannot reset orphaned stream yet", "peer", e.remote.Hash, "err", err)
		return
	}
	s.sendPacket(s.cfg.Link, origin, e.remote, e.localPort, e.remotePort, &Packet{
		SendID: e.remoteID, ReceiveID: e.id, Seq: seq, Flags: FlagReset | FlagNoAck,
	})
}

// needsReset reports whether a packet from the peer calls for a reset in reply, and returns the
// reset's sequence number.
func (e *orphanReset) needsReset(p *Packet, now time.Duration) (next uint32, needed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p.Flags&FlagReset != 0 {
		e.probesLeft = 0
		return 0, false
	}
	if p.Flags&FlagNoAck != 0 {
		return 0, false
	}
	next, needed = e.resets.take(p, now)
	if needed {
		e.probesLeft = min(e.probesLeft, resetProbes)
	}
	return next, needed
}
