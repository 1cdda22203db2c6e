package dispatch

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/i2p/streaming/firstdata"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/internal/lru"
)

// A backend holds a SYN's unrepeatable data back until its visitor has answered. A Hub saves it that round trip with a
// permit, once no other backend can get the SYN. The DESIGN.md of package firstdata has the reasons.
//
//	forwarded --its backend claims the stream--> claimed --all witnesses have noted it--> the permit is sent
//	    '------a copy is forwarded too---------> repeated, which gets no permit

// The events of a permit. Each has the SYN's sender and its ID.
const (
	// eventNote asks a backend to drop the SYN's copies if it becomes the owner. It answers with eventNoted.
	eventNote  sam.PeerEventType = "NOTE"
	eventNoted sam.PeerEventType = "NOTED"
	// eventPermit lets the backend that has the stream pass its data to a service.
	eventPermit sam.PeerEventType = "PERMIT"
)

const (
	// At least synCacheSize SYNs are remembered, for at least synLifetime. A peer repeats one for under two minutes.
	synCacheSize = 8192
	synLifetime  = 3 * time.Minute
	// minRepeatDelay is how long a backend has to claim a stream before a copy of its SYN is forwarded.
	minRepeatDelay = time.Second
	// unwitnessedDelay is how long a permit without witnesses waits, so that the stream's record and its SYN reply
	// leave this process first.
	unwitnessedDelay = 25 * time.Millisecond
	// lostWitnessTime is how long a witness is awaited after it has detached. It may have become the owner, which
	// Config.IsSoleOwner shows by then.
	lostWitnessTime = 15 * time.Second
)

type synState uint8

const (
	forwarded synState = iota
	repeated
	claimed
)

// A pendingSYN is a SYN with unrepeatable data that a Hub has forwarded.
type pendingSYN struct {
	state       synState
	forwardedAt time.Time
	awaited     map[string]bool // the witnesses that have yet to note it
}

// A permitTable holds a Hub's SYNs, and their witnesses: the attached backends that may succeed it.
type permitTable struct {
	mu        sync.Mutex
	syns      lru.Cache[firstdata.SYN, *pendingSYN]
	witnesses map[string]time.Time // by session: when it was first found missing, or zero
}

func (t *permitTable) init() {
	t.syns = lru.Cache[firstdata.SYN, *pendingSYN]{Size: synCacheSize, MaxAge: synLifetime}
	t.witnesses = map[string]time.Time{}
}

func (t *permitTable) addWitness(session string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.witnesses[session] = time.Time{}
}

// forgetLostWitnesses removes the witnesses that have been detached for lostWitnessTime.
func (t *permitTable) forgetLostWitnesses(attached map[string]bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for session, missingSince := range t.witnesses {
		switch {
		case attached[session]:
		case missingSince.IsZero():
			t.witnesses[session] = now
		case now.Sub(missingSince) >= lostWitnessTime:
			delete(t.witnesses, session)
		}
	}
}

func (t *permitTable) has(syn firstdata.SYN) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, isKnown := t.syns.Get(syn)
	return isKnown
}

// forward records that a SYN is about to be forwarded. It returns false if that must not happen.
func (t *permitTable) forward(syn firstdata.SYN, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, isKnown := t.syns.Get(syn)
	switch {
	case !isKnown:
		t.syns.Put(syn, &pendingSYN{forwardedAt: now})
	case s.state == claimed, now.Sub(s.forwardedAt) < minRepeatDelay:
		return false
	default:
		s.state = repeated
	}
	return true
}

// claim begins a permit, and returns the number of its witnesses. It returns false unless the SYN was forwarded once.
func (t *permitTable) claim(syn firstdata.SYN) (witnesses int, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, isKnown := t.syns.Get(syn)
	if !isKnown || s.state != forwarded {
		return 0, false
	}

	s.state = claimed
	s.awaited = make(map[string]bool, len(t.witnesses))
	for session := range t.witnesses {
		s.awaited[session] = true
	}
	return len(s.awaited), true
}

// noted records a witness's answer, and reports whether it was the last one.
func (t *permitTable) noted(session string, syn firstdata.SYN) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, isKnown := t.syns.Get(syn)
	if !isKnown || !s.awaited[session] {
		return false
	}

	delete(s.awaited, session)
	if len(s.awaited) > 0 {
		return false
	}
	s.awaited = nil
	return true
}

// parseUnrepeatable returns the record of the stream that p opens, if p is a SYN with unrepeatable data.
func parseUnrepeatable(p *sam.Packet) (r streamrecord.Record, ok bool) {
	if to, _ := streamIDs(p.Data); p.Protocol != sam.ProtocolStreaming || to != 0 {
		return r, false
	}
	var syn streaming.Packet
	if syn.Parse(p.Data) != nil || syn.Flags&streaming.FlagSync == 0 {
		return r, false
	}
	if len(syn.Payload) == 0 || firstdata.Classify(syn.Payload) != firstdata.Unrepeatable {
		return r, false
	}

	peer, _, err := i2p.ParseDestination(syn.From)
	return streamrecord.Record{PeerID: syn.ReceiveID, LocalPort: p.ToPort, PeerPort: p.FromPort, Peer: peer}, err == nil
}

// admit reports whether a packet may be forwarded. It refuses the copies of a SYN whose data a service may have.
// The stream's backend repeats its reply by itself, and the stream is reset if that backend is lost.
func (h *Hub) admit(p *sam.Packet) bool {
	record, isUnrepeatable := parseUnrepeatable(p)
	if !isUnrepeatable {
		return true
	}

	syn := firstdata.SYN{Peer: record.Peer.Hash(), ID: record.PeerID}
	switch {
	case h.streams.hasSYN(syn):
		return false
	case !h.permits.has(syn) && h.hasNoted(syn):
		h.streams.merge(syn.ID, record) // an earlier owner's record has not arrived, and a refusal needs no ID of ours
		return false
	}
	return h.permits.forward(syn, time.Now())
}

func (h *Hub) hasNoted(syn firstdata.SYN) bool {
	for _, p := range h.ports() {
		if p.noted.has(syn) {
			return true
		}
	}
	return false
}

// beginPermit is called with each record that a backend claims.
func (h *Hub) beginPermit(encoded []byte) {
	record, err := streamrecord.Parse(encoded)
	if err != nil || record.GotReply {
		return
	}
	syn := firstdata.SYN{Peer: record.Peer.Hash(), ID: record.PeerID}
	witnesses, ok := h.permits.claim(syn)
	if !ok || !h.isSoleOwner() {
		return
	}

	for _, p := range h.ports() {
		p.noted.put(syn) // this process may be its own successor
	}
	switch {
	case witnesses > 0:
		h.server.Notify(synEvent(eventNote, syn))
	case h.config.IsSoleOwner != nil:
		time.AfterFunc(unwitnessedDelay, func() { h.permit(syn) })
	default:
		go h.permit(syn) // a local claimant holds its Port's lock
	}
}

func (h *Hub) permit(syn firstdata.SYN) {
	if !h.isSoleOwner() {
		return
	}
	h.server.Notify(synEvent(eventPermit, syn))
	for _, p := range h.ports() {
		p.gate.Permit(syn)
	}
}

func (h *Hub) isSoleOwner() bool { return h.config.IsSoleOwner == nil || h.config.IsSoleOwner() }

func synEvent(t sam.PeerEventType, syn firstdata.SYN) sam.PeerEvent {
	return sam.PeerEvent{Type: t, Peer: syn.Peer, ID: syn.ID}
}

func synOf(e sam.PeerEvent) firstdata.SYN { return firstdata.SYN{Peer: e.Peer, ID: e.ID} }

// notedSYNs holds the SYNs for which an owner may have sent a permit.
type notedSYNs struct {
	mu     sync.Mutex
	recent lru.Cache[firstdata.SYN, struct{}]
}

func (n *notedSYNs) init() {
	n.recent = lru.Cache[firstdata.SYN, struct{}]{Size: synCacheSize, MaxAge: synLifetime}
}

func (n *notedSYNs) put(syn firstdata.SYN) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.recent.Put(syn, struct{}{})
}

func (n *notedSYNs) has(syn firstdata.SYN) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, isNoted := n.recent.Get(syn)
	return isNoted
}

// FirstDataGate returns the Gate through which the backend gets its permits.
func (p *Port) FirstDataGate() *firstdata.Gate { return &p.gate }

// note handles eventNote. A former owner gets no answer, since its successor may have forwarded the SYN already.
func (p *Port) note(a *attachment, syn firstdata.SYN) {
	p.noted.put(syn)
	if p.current.Load() == a {
		_ = a.client.Notify(synEvent(eventNoted, syn)) // without it, the stream waits for its visitor
	}
}
