package streaming

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// A script plays both the visitor and the service of a backend, one packet and one write at a time.
type script struct {
	*cluster
	t          *testing.T
	site       *member
	id, peerID uint32 // of the stream
	listener   net.Listener
	checkpoint download.Checkpoint
	sent       []Packet // by the backend; wire.mu guards it
}

const (
	scriptID, scriptPeerID = 77, 88
	scriptRequest          = "GET /file HTTP/1.1\r\nHost: site\r\n\r\n"

	// The script's checkpoint covers the segments from scriptFirst to just before scriptEnd.
	scriptSegment = 1000
	scriptFirst   = 10
	scriptEnd     = 2500
	scriptCovered = (scriptEnd-scriptFirst)*scriptSegment + 100
)

var scriptHeader = fmt.Sprintf("HTTP/1.1 200 OK\r\n"+resumable+"Content-Length: %d\r\n\r\n", len(testFile))

// scriptCheckpoint returns a checkpoint that covers that many bytes of testFile.
func scriptCheckpoint(covered int) download.Checkpoint {
	var w download.Watcher
	w.NoteRead([]byte(scriptRequest))
	w.NoteWrite([]byte(scriptHeader))
	c := download.Checkpoint{Progress: download.Progress{Received: 5, FirstSeq: scriptFirst, SegmentSize: scriptSegment}}
	c.Cover(w.NoteWrite(testFile[:covered]))
	return c
}

// runScript runs test once an heir has adopted a download with the checkpoint c.
func runScript(t *testing.T, c download.Checkpoint, test func(*script)) {
	clusterBubble(t, func(t *testing.T, cl *cluster) {
		s := &script{cluster: cl, t: t, id: scriptID, peerID: scriptPeerID, checkpoint: c}
		s.intercept()
		record := streamrecord.Record{GotReply: true, PeerID: scriptPeerID, LocalPort: 80, Peer: cl.visitor.remote.Destination, Download: c.Bytes()}
		cl.records[scriptID] = record.Bytes()
		s.site = cl.takeOver(Config{}, nil)
		s.listener = testkit.Must(s.site.Listen(80))
		time.Sleep(time.Millisecond)
		test(s)
	})
}

// intercept records all packets, instead of delivering them.
func (s *script) intercept() {
	s.wire.set(func() {
		s.wire.drop = func(from *end, p *Packet) bool {
			if from != s.visitor {
				sent := *p
				sent.Payload = bytes.Clone(p.Payload)
				s.sent = append(s.sent, sent)
			}
			return true
		}
	})
}

// receive passes a packet of the visitor to the backend.
func (s *script) receive(p Packet) {
	p.SendID = s.id
	p.ReceiveID = s.peerID
	data := testkit.Must(p.AppendSigned(nil, testkit.Must(s.visitor.cfg.Current())))
	binary.BigEndian.PutUint32(data[12:], p.AckThrough) // even if it is invalid
	s.site.Receive(Inbound{Data: data, ToPort: 80})
	synctest.Wait()
}

// ack returns an ack of all packets up to through, except the missing ones.
func ack(through uint32, missing ...uint32) Packet {
	p := Packet{AckThrough: through}
	for _, seq := range missing {
		p.NACKs = binary.BigEndian.AppendUint32(p.NACKs, seq)
	}
	return p
}

// accept returns the stream of the service, once that has read its request.
func (s *script) accept() *Stream {
	conn := testkit.Must(s.listener.Accept())
	testkit.Must(io.ReadFull(conn, make([]byte, len(scriptRequest))))
	return conn.(*Stream)
}

// resume lets the visitor report a position, and the service repeat what the checkpoint covers.
func (s *script) resume(through uint32) *Stream {
	s.receive(ack(through))
	st := s.accept()
	testkit.Must(io.WriteString(st, scriptHeader[:20]))
	testkit.Must(io.WriteString(st, scriptHeader[20:]))
	testkit.Must(st.Write(testFile[:s.checkpoint.Covered]))
	synctest.Wait()
	return st
}

// takeSent returns the packets that the backend has sent since the last call, and that match.
func (s *script) takeSent(match func(Packet) bool) (packets []Packet) {
	synctest.Wait()
	s.wire.set(func() {
		for _, p := range s.sent {
			if match(p) {
				packets = append(packets, p)
			}
		}
		s.sent = nil
	})
	return packets
}

func hasData(p Packet) bool { return len(p.Payload) > 0 }
func isReset(p Packet) bool { return p.Flags&FlagReset != 0 }

// state returns "open", "reset", or "waiting" for the visitor's position.
func (s *script) state() string {
	switch {
	case len(s.takeSent(isReset)) > 0:
		return "reset"
	case s.site.Stats().Open > 0:
		return "open"
	}
	return "waiting"
}

// expect checks the stream's state, and that the heir has logged exactly the given refusals.
func (s *script) expect(want string, refusals ...error) {
	s.t.Helper()
	if got := s.state(); got != want {
		s.t.Errorf("the stream is %s, want it %s", got, want)
	}
	log := s.logged()
	for _, reason := range refusals {
		if !strings.Contains(log, reason.Error()) {
			s.t.Errorf("log = %q, want %q", log, reason)
		}
	}
	if _, refused := download.Outcomes(s.site.Stats().Downloads); refused != uint64(len(refusals)) {
		s.t.Errorf("%d refusals are counted, want %d; log: %s", refused, len(refusals), log)
	}
}

// expectData checks the first data packet that the backend has sent since the last call.
func (s *script) expectData(seq uint32) {
	s.t.Helper()
	sent := s.takeSent(hasData)
	if len(sent) == 0 || sent[0].Seq != seq {
		s.t.Fatalf("the backend has sent %d data packets, want some from number %d on", len(sent), seq)
	}
	for _, p := range sent {
		if want := testFile[s.checkpoint.Offset(p.Seq):s.checkpoint.Offset(p.Seq+1)]; !bytes.Equal(p.Payload, want) {
			s.t.Fatalf("packet %d has other bytes than its number stands for", p.Seq)
		}
	}
}

// record returns the stream's saved record.
func (s *script) record() streamrecord.Record {
	time.Sleep(2 * saveDelay)
	return testkit.Must(streamrecord.Parse(s.saved()[s.id]))
}

func (s *script) expectProtected(want bool) {
	s.t.Helper()
	if got := len(s.record().Download) > 0; got != want {
		s.t.Errorf("the record has a checkpoint: %v, want %v", got, want)
	}
}

// holdRecords keeps the backend's records from being saved, except by the returned function. That saves the one for
// which the stream is waiting.
func (s *script) holdRecords(st *Stream) (save func()) {
	time.Sleep(2 * saveDelay)
	s.site.records.close()
	return func() {
		o := inspect(st, func() *orphan { return st.download.unsaved })
		s.site.cfg.Save(s.id, o.Bytes())
		o.onSaved()
	}
}

// inspect calls f with the stream's lock held.
func inspect[T any](st *Stream, f func() T) T {
	st.mu.Lock()
	defer st.unlock(nil)
	return f()
}

// ackAll acknowledges packets until the backend sends no more, and returns the number that follows the last one.
func (s *script) ackAll(st *Stream) (next uint32) {
	for {
		time.Sleep(200 * time.Millisecond)
		sent := inspect(st, st.nextSeqLocked)
		if sent == next {
			return next
		}
		next = sent
		s.receive(ack(next - 1))
	}
}
