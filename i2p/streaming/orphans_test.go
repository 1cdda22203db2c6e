package streaming

import (
	"bytes"
	"io"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// A site is a Destination whose process can be killed and restarted. Each process leaves its
// records for the next one.
type site struct {
	*end
	t       *testing.T
	wire    *wire
	origin  datagram.Origin
	mu      sync.Mutex
	records map[uint32][]byte
}

func newSite(t *testing.T, w *wire) *site {
	s := &site{t: t, wire: w, origin: newOrigin(t, i2p.SigEd25519), records: map[uint32][]byte{}}
	s.launch()
	return s
}

func (s *site) launch() {
	var process *end
	save := func(id uint32, record []byte) {
		s.mu.Lock()
		defer s.mu.Unlock()
		switch {
		case process != s.end: // this process was killed
		case record == nil:
			delete(s.records, id)
		default:
			s.records[id] = bytes.Clone(record)
		}
	}
	process = s.wire.add(s.t, Config{Origin: s.origin, Save: save})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.end = process
}

// saved returns a copy of the current records.
func (s *site) saved() map[uint32][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.records)
}

// restart kills the process and starts a new one.
func (s *site) restart() {
	killed := s.end
	s.wire.set(func() {
		drop := s.wire.drop
		s.wire.drop = func(from *end, p *Packet) bool { return from == killed || (drop != nil && drop(from, p)) }
	})
	s.launch()
	s.EndOrphans(s.saved())
}

// loseFirst makes the wire drop, for each stream, the first probe, the first ack, and the first reset
// that answers an ack.
func (w *wire) loseFirst() {
	type kind struct {
		id      uint32 // the receiver's stream ID
		flags   Flags
		isProbe bool
	}
	lost := map[kind]bool{}
	w.drop = func(from *end, p *Packet) bool {
		k := kind{p.SendID, p.Flags & FlagReset, p.Seq == 1}
		if first := !lost[k]; first && len(p.Payload) == 0 {
			lost[k] = true
			return true
		}
		return false
	}
}

// TestOrphans checks that a visitor receives a reset after the site's process is killed, whether
// the visitor is downloading, uploading or idle.
func TestOrphans(t *testing.T) {
	for name, maxDelay := range map[string]time.Duration{"no loss": time.Second, "first packets lost": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
				download, served := connect(t, visitor, s.end)
				upload, uploaded := connect(t, visitor, s.end)
				idle, _ := connect(t, visitor, s.end)
				go io.Copy(writerOnly{served}, noise(1, 100<<20))
				go io.Copy(io.Discard, uploaded)
				go io.Copy(writerOnly{upload}, noise(1, 100<<20))
				if _, err := io.CopyN(io.Discard, download, 1<<20); err != nil {
					t.Fatal(err)
				}
				w.set(func() {
					w.strict = true
					if maxDelay > time.Second {
						w.loseFirst()
					}
				})
				s.restart()
				killed := time.Now()
				_, err := io.Copy(io.Discard, download)
				wantError(t, err, ErrReset)
				_, err = io.Copy(io.Discard, upload)
				wantError(t, err, ErrReset)
				_, err = io.Copy(io.Discard, idle)
				wantError(t, err, ErrReset)
				if took := time.Since(killed); took > maxDelay {
					t.Errorf("streams were reset after %v, want at most %v", took, maxDelay)
				}
				time.Sleep(2 * time.Minute)
				if left := s.saved(); len(left) > 0 {
					t.Errorf("%d records remain, want 0", len(left))
				}
				if n := s.packets(); n > 3*(orphanProbes+maxLateReplies) {
					t.Errorf("resetting three streams took %d packets, want at most %d", n, 3*(orphanProbes+maxLateReplies))
				}
			})
		})
	}
}

// siteBubble runs a test with a site and a visitor in virtual time.
func siteBubble(t *testing.T, test func(t *testing.T, w *wire, visitor *end, s *site)) {
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(7)
		test(t, w, w.add(t, Config{}), newSite(t, w))
	})
}

// TestOrphansThatJustBegan checks streams that were still opening at a restart. A visitor whose SYN
// reply was lost retransmits its SYN and gets a stream with the new process. A visitor that
// received the reply, but whose ack was lost, gets a reset like any other.
func TestOrphansThatJustBegan(t *testing.T) {
	for _, lost := range []string{"reply", "ack"} {
		t.Run(lost, func(t *testing.T) {
			siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
				w.set(func() {
					w.drop = func(from *end, p *Packet) bool {
						return (lost == "reply" && from != visitor) || (lost == "ack" && from == visitor && p.SendID != 0)
					}
				})
				ln, _ := s.Listen(80)
				defer ln.Close()
				dialled := make(chan *Stream)
				go func() {
					st, err := visitor.Dial(t.Context(), s.remote, 0, 80)
					if err != nil {
						t.Error(err)
					}
					dialled <- st
				}()
				time.Sleep(60 * time.Millisecond)
				if n := len(s.saved()); n != 1 {
					t.Errorf("%d records while the stream is opening, want 1", n)
				}
				w.set(func() { w.drop, w.strict = nil, true })
				s.restart()
				if lost == "reply" {
					newListener, _ := s.Listen(80)
					defer newListener.Close()
					transfer(t, <-dialled, testkit.Must(newListener.Accept()), 1, 100<<10)
				} else {
					_, err := (<-dialled).Read(make([]byte, 1))
					wantError(t, err, ErrReset)
				}
				time.Sleep(3 * time.Minute)
				if left := s.saved(); lost == "ack" && len(left) > 0 {
					t.Errorf("%d records remain, want 0", len(left))
				}
			})
		})
	}
}

// TestDisownedOrphanIsNotReset checks an orphan whose visitor has opened it again with another backend.
func TestDisownedOrphanIsNotReset(t *testing.T) {
	for _, isDisowned := range []bool{true, false} {
		siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
			const id = 7
			record := streamrecord.Record{PeerID: 8, Peer: visitor.remote.Destination}
			s.EndOrphans(map[uint32][]byte{id: record.Bytes()})
			time.Sleep(time.Second)
			if isDisowned {
				stackDownloads{s.Stack}.Disown(id, record)
			}

			time.Sleep(3 * time.Minute)
			if n := s.packets(); (n == 0) != isDisowned {
				t.Errorf("disowned: %v; the site sent %d packets", isDisowned, n)
			}
		})
	}
}

// TestOrphanDeliversNothingBehindAGap checks that no probe takes the place of a lost first packet.
func TestOrphanDeliversNothingBehindAGap(t *testing.T) {
	siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
		download, served := connect(t, visitor, s.end)
		time.Sleep(time.Second)
		w.set(func() {
			w.drop = func(from *end, p *Packet) bool { return from != visitor && p.Seq == 1 && len(p.Payload) > 0 }
		})
		testkit.Must(served.Write(make([]byte, 10_000)))
		time.Sleep(time.Millisecond)

		s.restart()
		n, err := io.Copy(io.Discard, download)
		wantError(t, err, ErrReset)
		if n > 0 {
			t.Errorf("the visitor read %d bytes without the first packet, want 0", n)
		}
	})
}

// TestRecords checks that a stream that has ended leaves no record, and that a stream that is reset
// by Stack.Close keeps its record.
func TestRecords(t *testing.T) {
	siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
		connect(t, visitor, s.end)
		ended, _ := connect(t, visitor, s.end)
		time.Sleep(time.Second)
		if n := len(s.saved()); n != 2 {
			t.Errorf("%d records for two streams, want 2", n)
		}
		ended.Reset()
		time.Sleep(time.Second)
		if n := len(s.saved()); n != 1 {
			t.Errorf("%d records for one open stream, want 1", n)
		}
		s.Close()
		time.Sleep(time.Second)
		if n := len(s.saved()); n != 1 {
			t.Errorf("%d records for a stream whose reset may have been lost, want 1", n)
		}
	})
}

// TestOrphansOfNobody checks that unreadable records, and streams whose peer is gone, cost only a
// few packets.
func TestOrphansOfNobody(t *testing.T) {
	siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
		connect(t, visitor, s.end)
		time.Sleep(time.Second)
		w.set(func() { w.drop = func(from *end, _ *Packet) bool { return from == visitor } })
		visitor.Close()
		s.mu.Lock()
		s.records[1], s.records[2], s.records[3] = nil, []byte{2}, make([]byte, 500)
		s.mu.Unlock()
		s.restart()
		time.Sleep(3 * time.Minute)
		if left := s.saved(); len(left) > 0 {
			t.Errorf("%d records remain, want 0", len(left))
		}
		if n := s.packets(); n > orphanProbes {
			t.Errorf("site sent %d packets to reset the orphans, want at most %d", n, orphanProbes)
		}
	})
}
