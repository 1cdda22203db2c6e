package dispatch

import (
	"log/slog"

	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
)

// The events with which downloads change hands.
const (
	// eventHeir asks a Hub whether it continues downloads. From the Hub it means that it does, and eventNoHeir
	// that it does not.
	eventHeir   sam.PeerEventType = "HEIR"
	eventNoHeir sam.PeerEventType = "NO_HEIR"
	// eventTaken has the Hub's record of a stream that it has taken from its backend, or of an orphan that another
	// backend has opened again.
	eventTaken sam.PeerEventType = "TAKEN"
)

// updateHeir reads Config.ContinuesDownloads, and announces a change.
func (h *Hub) updateHeir() {
	isHeir := h.config.ContinuesDownloads != nil && h.config.ContinuesDownloads()
	if h.isHeir.Swap(isHeir) != isHeir {
		h.announceHeir()
	}
}

func (h *Hub) announceHeir() {
	h.heirMu.Lock()
	defer h.heirMu.Unlock()
	h.server.Notify(h.heirEvent())
}

func (h *Hub) heirEvent() sam.PeerEvent {
	if h.isHeir.Load() {
		return sam.PeerEvent{Type: eventHeir}
	}
	return sam.PeerEvent{Type: eventNoHeir}
}

// EnableDownloads lets downloads pass between this backend and others. It must precede Bind. Their records have
// their requests, so no Hub of the Port may store them on a disk.
func (p *Port) EnableDownloads(hasLeader func() bool, log *slog.Logger) {
	p.downloads = download.NewBackend(portDuty{p, hasLeader}, log)
}

// Downloads returns nil without EnableDownloads.
func (p *Port) Downloads() *download.Backend { return p.downloads }

// portDuty implements download.Duty.
type portDuty struct {
	*Port
	hasLeader func() bool
}

func (p portDuty) HasLeader() bool { return p.hasLeader() }

func (p portDuty) HasHeir() bool {
	a := p.current.Load()
	return a != nil && a.client != nil && a.heirAnswer() == eventHeir
}

func (p portDuty) Serves(port uint16) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	works, isListed := p.ports[port]
	switch {
	case p.weight == 0:
		return false
	case p.ports == nil:
		return p.healthy
	case isListed:
		return works
	}
	return p.ports[0]
}

// heirAnswer returns the Hub's latest answer to eventHeir, or "".
func (a *attachment) heirAnswer() sam.PeerEventType {
	if answer := a.heir.Load(); answer != nil {
		return *answer
	}
	return ""
}

// setHeir records a Hub's answer, and sends the records that depend on it.
func (p *Port) setHeir(a *attachment, answer sam.PeerEventType) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if a.heirAnswer() == answer {
		return
	}
	a.heir.Store(&answer)
	if p.current.Load() != a {
		return
	}

	for id, record := range p.records {
		if r, _ := streamrecord.Parse(record); len(r.Download) > 0 {
			p.sendRecordLocked(id, record)
		}
	}
}

// recordForHub returns as much of a record as the current Hub can use, or nil if it must not get any.
func (p *Port) recordForHub(record []byte) []byte {
	a := p.current.Load()
	if a == nil || p.downloads == nil || a.heirAnswer() == eventHeir {
		return record
	}

	r, err := streamrecord.Parse(record)
	switch {
	case err != nil:
		return record
	case r.Released && a.heirAnswer() == "":
		return nil // setHeir sends it, so that a Hub that is an heir does not reset the stream
	}
	return withoutDownload(r)
}

// disown handles eventTaken.
func (p *Port) disown(id uint32, record []byte) {
	owners, err := streamrecord.Parse(record)
	if err != nil || p.downloads == nil {
		return
	}
	p.downloads.Streams().Disown(id, owners)

	p.mu.Lock()
	defer p.mu.Unlock()
	if own, err := streamrecord.Parse(p.records[id]); err == nil && owners.Supersedes(own) {
		delete(p.records, id)
	}
}
