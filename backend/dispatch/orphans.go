package dispatch

import (
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
)

// A backend that is missing here may be attached to another owner. Orphans are therefore adopted only while a leader
// confirms the ownership, and their adopter returns them when that ends.

// maxElectionTime is longer than the cluster takes to replace a leader. An owner that was in doubt for longer may have
// been cut off or paused, so the other backends could not have attached.
const maxElectionTime = 5 * time.Second

// handleOrphans gives the orphans to a Port of this process, or takes them back.
func (h *Hub) handleOrphans(p *Port, a *attachment, attached map[string]bool, now time.Time) {
	if now.Sub(h.confirmedAt) > maxElectionTime {
		h.streams.restartTimeouts()
	}
	if h.config.InDoubt != nil && h.config.InDoubt() {
		h.returnOrphans(p)
		h.streams.noteMissing(attached, now)
		return
	}
	h.confirmedAt = now

	to := adopter{session: a.local.ID(), user: p.user, continues: h.isHeir.Load()}
	result := h.streams.adopt(attached, now, h.config.OrphanTimeout, to)
	for id, record := range result.taken {
		e := sam.PeerEvent{Type: eventTaken, ID: id, Record: record}
		h.server.Notify(e)
		p.handleEvent(a, e)
	}
	for range result.lostHeirs {
		p.downloads.NoteRefusal(download.ErrHeirLost)
	}

	if len(result.orphans) > 0 {
		h.config.Log.Info("resetting or continuing any streams that are left from an earlier backend", "candidates", len(result.orphans))
		p.user.EndOrphans(result.orphans)
	}
}

// returnOrphans stops a Port's probes, which would reset a stream that another owner has continued.
func (h *Hub) returnOrphans(p *Port) {
	if p.downloads == nil { // without a cluster there is no other owner
		return
	}
	for id, record := range h.streams.takeBack() {
		p.downloads.Streams().Disown(id, record)
	}
}

// An adopter is the backend that gets the orphans.
type adopter struct {
	session   string
	user      User
	continues bool // it may continue downloads
}

// An adoption is the result of one sweep.
type adoption struct {
	orphans   map[uint32][]byte // the records for the adopter
	taken     map[uint32][]byte // the records of the streams that a backend must disown
	lostHeirs int               // downloads that are reset because their heir was lost
}

// adopt reassigns the streams that were released, or whose session has been detached for at least timeout.
func (t *streamTable) adopt(attached map[string]bool, now time.Time, timeout time.Duration, a adopter) adoption {
	result := adoption{orphans: map[uint32][]byte{}, taken: map[uint32][]byte{}}
	t.mu.Lock()
	defer t.mu.Unlock()

	for id, s := range t.byID {
		s.noteMissing(attached, now)
		if !s.isOrphan(now, timeout) {
			continue
		}
		hasLostHeir := s.hasLostHeir()
		if hasLostHeir && a.continues {
			result.lostHeirs++
		}
		if s.mayChangeHands() {
			s.take(a.continues && !hasLostHeir)
		}
		if hasLostHeir { // or the next owner would refuse it again
			s.saveAt = now
		}
		s.session = a.session
		s.isProbed = true
		t.adopters[id] = a.user
		result.orphans[id] = s.encoded
	}

	reopened := t.reopenedLocked()
	for id, s := range t.byID {
		if s.isContested || reopened[id] {
			s.isContested = false
			result.taken[id] = withoutDownload(s.Record)
		}
	}
	return result
}

// takeBack undoes the adoption of the orphans that are still being probed. It returns records that supersede their
// adopter's.
func (t *streamTable) takeBack() map[uint32]streamrecord.Record {
	superseding := map[uint32]streamrecord.Record{}
	t.mu.Lock()
	defer t.mu.Unlock()

	for id := range t.adopters {
		s := t.byID[id]
		if !s.isProbed {
			continue
		}
		delete(t.adopters, id)
		s.isProbed = false
		s.session = ""
		s.Released = len(s.Download) > 0 // no service has got its request

		record := s.Record
		record.Generation++
		superseding[id] = record
	}
	return superseding
}

// noteMissing starts the timeouts of the backends that have detached, so that an election delays no reset.
func (t *streamTable) noteMissing(attached map[string]bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.byID {
		s.noteMissing(attached, now)
	}
}

// restartTimeouts gives each missing backend the whole timeout again.
func (t *streamTable) restartTimeouts() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.byID {
		s.missingSince = time.Time{}
	}
}

// reopenedLocked returns the orphans whose peer has repeated its SYN, and so has the same stream with another backend.
// The adopter's reset would end that stream.
func (t *streamTable) reopenedLocked() map[uint32]bool {
	type peerStream struct {
		peer i2p.Hash
		id   uint32
	}
	halfOpen := map[peerStream][]uint32{}
	for id := range t.adopters {
		if s := t.byID[id]; !s.GotReply {
			key := peerStream{s.peer, s.PeerID}
			halfOpen[key] = append(halfOpen[key], id)
		}
	}
	if len(halfOpen) == 0 {
		return nil
	}

	reopened := map[uint32]bool{}
	for id, s := range t.byID {
		if t.adopters[id] != nil {
			continue
		}
		for _, orphan := range halfOpen[peerStream{s.peer, s.PeerID}] {
			reopened[orphan] = true
		}
	}
	return reopened
}

// noteMissing updates missingSince.
func (s *stream) noteMissing(attached map[string]bool, now time.Time) {
	if attached[s.session] {
		s.missingSince = time.Time{}
	} else if s.missingSince.IsZero() {
		s.missingSince = now
	}
}

// isOrphan reports whether s must be adopted. A backend that has just been found missing gets one more sweep.
func (s *stream) isOrphan(now time.Time, timeout time.Duration) bool {
	wasMissing := !s.missingSince.IsZero() && s.missingSince.Before(now)
	return s.Released || (wasMissing && now.Sub(s.missingSince) >= timeout)
}

// hasLostHeir reports whether the orphan s is a download whose heir has vanished without releasing it. The repeated
// request may have ended that process, and would end the next one too.
func (s *stream) hasLostHeir() bool { return len(s.Download) > 0 && s.Generation > 0 && !s.Released }

// take takes s from its backend for good, even if that returns.
func (s *stream) take(continues bool) {
	s.Generation++
	s.Released = false
	s.isContested = true
	if !continues {
		s.Download = nil
	}
	s.encoded = s.Bytes()
}
