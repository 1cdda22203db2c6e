package streaming

import "github.com/onelease/onelease/i2p/streaming/firstdata"

// Where a Destination has several backends, two of them may get the packets that a peer sends before it knows our ID.
// The peer then uses the ID of only one. Unless those packets request a page, the stream is therefore not validated
// until the peer has used its ID, or the owner has permitted that. The DESIGN.md of package firstdata has the reasons.

// firstDataState is the state of an incoming stream's first data:
//
//	screened --other data than a page--> held --the peer uses our ID, or the owner permits--> free
//	    '------the peer uses our ID, or a page's header is longer than a packet----------------^
type firstDataState uint8

const (
	firstDataFree firstDataState = iota
	firstDataScreened
	firstDataHeld
)

// screenLocked is called for each packet that lacks our ID, before its data is accepted.
func (st *Stream) screenLocked(p *Packet) {
	isNewData := len(p.Payload) > 0 && p.Seq >= st.receiver.next
	if st.firstData != firstDataScreened || !isNewData {
		return
	}

	kind := firstdata.Classify(p.Payload)
	switch {
	case kind == firstdata.Unrepeatable, p.Seq > st.receiver.next:
		st.firstData = firstDataHeld
		st.validated = false
	case kind == firstdata.PageStart:
		st.firstData = firstDataFree
	}
}

// validateLocked lets the application read, and the stream send more than its SYN reply.
func (st *Stream) validateLocked() {
	st.firstData = firstDataFree
	if !st.validated {
		st.validated = true
		st.canRead.Broadcast()
	}
}

// permitFirstData implements firstdata.Gate.Permit.
func (s *Stack) permitFirstData(syn firstdata.SYN) {
	s.mu.RLock()
	st := s.bySYN[synKey{syn.Peer, syn.ID}]
	s.mu.RUnlock()
	if st == nil {
		return
	}

	st.mu.Lock()
	defer st.unlock(nil)
	if st.state == open && st.firstData == firstDataHeld {
		st.validateLocked()
		st.outputLocked(s.now())
	}
}
