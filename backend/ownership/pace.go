package ownership

import (
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
)

// A session's position changes with every message from its visitor, and copying each change would cost a tenth
// of a page's bytes. The first change after a pause, which is usually a request, is copied immediately. So is
// any change of a session itself, of a value's size, or of a download's record. Other changes wait.

const (
	// holdTime is how long after a value was sent its next change waits. A successor may accept the messages
	// of that time again.
	holdTime = time.Second
	// holdCheckInterval is how often the changes that have waited are sent, together.
	holdCheckInterval = holdTime / 4
	// maxHeldChanges is how many changes of one value may wait. A successor listens for a limited number of
	// messages after a position.
	maxHeldChanges = 16
)

// A pacer decides when changed values are sent. The zero value is ready.
type pacer struct {
	holds       map[uint64]*hold // by key
	pausedUntil time.Time        // nothing waits until then
}

// A hold describes a value that was sent recently.
type hold struct {
	until   time.Time
	size    int
	latest  *clusterpb.SessionValue // nil unless it has changed since
	changes int
}

// expedite makes the next admit send the changed records of downloads. A visitor soon passes the earlier checkpoint,
// and a successor with that one would have to reset the download. changes holds the values before their encryption.
func (p *pacer) expedite(changes map[uint64][]byte) {
	for key, value := range changes {
		if isDownloadRecord(key, value) {
			delete(p.holds, key)
		}
	}
}

func isDownloadRecord(key uint64, value []byte) bool {
	if _, isRecord := ratchet.RecordID(key); !isRecord || len(value) == 0 {
		return false
	}
	record, err := streamrecord.Parse(value)
	return err == nil && len(record.Download) > 0
}

// admit returns the changes that must be sent now, and keeps the others.
func (p *pacer) admit(changes []*clusterpb.SessionValue, now time.Time) (due []*clusterpb.SessionValue) {
	var sessions []uint64
	for _, v := range changes {
		h := p.holds[v.GetKey()]
		switch {
		case ratchet.IsSession(v.GetKey()):
			sessions = append(sessions, v.GetKey())
			due = append(due, v)
		case h != nil && h.canKeep(v) && now.After(p.pausedUntil):
			h.latest = v
			h.changes++
		default:
			due = append(due, p.startHold(v, now))
		}
	}

	for _, key := range sessions { // a session is resumed with its position, which has the next key
		if h := p.holds[key+1]; h != nil && h.latest != nil {
			due = append(due, p.startHold(h.latest, now))
		}
	}
	return due
}

func (h *hold) canKeep(v *clusterpb.SessionValue) bool {
	size := len(v.GetValue())
	return h.changes < maxHeldChanges && (size == h.size || size == 0)
}

// startHold records that v is being sent, and returns it.
func (p *pacer) startHold(v *clusterpb.SessionValue, now time.Time) *clusterpb.SessionValue {
	if p.holds == nil {
		p.holds = map[uint64]*hold{}
	}
	p.holds[v.GetKey()] = &hold{until: now.Add(holdTime - holdCheckInterval), size: len(v.GetValue())}
	return v
}

// release returns the changes that have waited long enough.
func (p *pacer) release(now time.Time) (due []*clusterpb.SessionValue) {
	for key, h := range p.holds {
		switch {
		case now.Before(h.until) && now.After(p.pausedUntil):
		case h.latest == nil:
			delete(p.holds, key)
		default:
			due = append(due, p.startHold(h.latest, now))
		}
	}
	return due
}
