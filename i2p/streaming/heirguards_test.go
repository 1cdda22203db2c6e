package streaming

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/protocol/download"
	"github.com/onelease/onelease/internal/protocol/streamrecord"
	"github.com/onelease/onelease/internal/testkit"
)

// A script plays both the visitor and the service of an heir, one packet and one write at a time.
type script struct {
	*cluster
	t          *testing.T
	heir       *member
	listener   net.Listener
	checkpoint download.Checkpoint
	sent       []Packet // by the heir; wire.mu guards it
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

var scriptHeader = fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", len(testFile))

// scriptCheckpoint returns a checkpoint that covers that many bytes of testFile.
func scriptCheckpoint(covered int) download.Checkpoint {
	var w download.Watcher
	w.NoteRead([]byte(scriptRequest))
	w.NoteWrite([]byte(scriptHeader))
	c := download.Checkpoint{Progress: download.Progress{Received: 1, FirstSeq: scriptFirst, SegmentSize: scriptSegment}}
	c.Cover(w.NoteWrite(testFile[:covered]))
	return c
}

// runScript runs test once an heir has adopted a download with the checkpoint c.
func runScript(t *testing.T, c download.Checkpoint, test func(*script)) {
	clusterBubble(t, func(t *testing.T, cl *cluster) {
		s := &script{cluster: cl, t: t, checkpoint: c}
		cl.wire.drop = func(_ *end, p *Packet) bool {
			sent := *p
			sent.Payload = bytes.Clone(p.Payload)
			s.sent = append(s.sent, sent)
			return true
		}
		record := streamrecord.Record{GotReply: true, PeerID: scriptPeerID, LocalPort: 80, Peer: cl.visitor.remote.Destination, Download: c.Bytes()}
		cl.records[scriptID] = record.Bytes()
		s.heir = cl.takeOver(Config{}, nil)
		s.listener = testkit.Must(s.heir.Listen(80))
		time.Sleep(time.Millisecond)
		test(s)
	})
}

// receive passes a packet of the visitor to the heir.
func (s *script) receive(p Packet) {
	p.SendID = scriptID
	p.ReceiveID = scriptPeerID
	data := testkit.Must(p.AppendSigned(nil, testkit.Must(s.visitor.cfg.Current())))
	s.heir.Receive(Inbound{Data: data, ToPort: 80})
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
	testkit.Must(io.WriteString(st, scriptHeader))
	testkit.Must(st.Write(testFile[:s.checkpoint.Covered]))
	synctest.Wait()
	return st
}

// takeSent returns the packets that the heir has sent since the last call, and that match.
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
	case s.heir.Stats().Open > 0:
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
	if _, refused := download.Outcomes(s.heir.Stats().Downloads); refused != uint64(len(refusals)) {
		s.t.Errorf("%d refusals are counted, want %d; log: %s", refused, len(refusals), log)
	}
}

// expectData checks the first data packet that the heir has sent since the last call.
func (s *script) expectData(seq uint32) {
	s.t.Helper()
	sent := s.takeSent(hasData)
	if len(sent) == 0 || sent[0].Seq != seq {
		s.t.Fatalf("the heir has sent %d data packets, want some from number %d on", len(sent), seq)
	}
	for _, p := range sent {
		if want := testFile[s.checkpoint.Offset(p.Seq):s.checkpoint.Offset(p.Seq+1)]; !bytes.Equal(p.Payload, want) {
			s.t.Fatalf("packet %d has other bytes than its number stands for", p.Seq)
		}
	}
}

// TestHeirJudgesTheFirstAck checks from which packets of its visitor a download is opened again.
func TestHeirJudgesTheFirstAck(t *testing.T) {
	const recent = scriptEnd - 50
	with := func(flags Flags, p Packet) Packet {
		p.Flags = flags
		return p
	}
	for name, test := range map[string]struct {
		packet   Packet
		want     string
		refusals []error
	}{
		"recent":                      {ack(recent), "open", nil},
		"of all that is covered":      {ack(scriptEnd - 1), "open", nil},
		"that only expects more":      {ack(scriptEnd, scriptEnd), "open", nil},
		"beyond the checkpoint":       {ack(scriptEnd), "reset", []error{download.ErrNotCovered}},
		"beyond it, behind a gap":     {ack(scriptEnd, recent), "reset", []error{download.ErrNotCovered}},
		"older than two send buffers": {ack(scriptFirst + 10), "waiting", nil},
		"that is invalid":             {with(FlagNoAck, ack(recent)), "waiting", nil},
		"that is invalid, of all":     {with(FlagNoAck, ack(4000)), "waiting", nil},
		"in a SYN":                    {with(FlagSync|FlagFrom, ack(recent)), "waiting", nil},
		"in a CLOSE":                  {with(FlagClose, ack(recent)), "reset", nil},
		"of the whole file":           {ack(scriptFirst + 2999), "reset", nil},
	} {
		t.Run(name, func(t *testing.T) {
			runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
				s.receive(test.packet)
				s.expect(test.want, test.refusals...)
			})
		})
	}
}

// TestHeirIgnoresAnAckBeforeTheCheckpoint has an ack from the time when segments could still be short.
func TestHeirIgnoresAnAckBeforeTheCheckpoint(t *testing.T) {
	runScript(t, scriptCheckpoint(300_000), func(s *script) {
		s.receive(ack(scriptFirst - 2))
		s.expect("waiting")
		s.resume(scriptFirst - 1)
		s.expectData(scriptFirst)
	})
}

// TestHeirDecidesOnce checks that an ack which was held up cannot reopen a download that has been given up.
func TestHeirDecidesOnce(t *testing.T) {
	closing, reset := ack(scriptEnd-40), ack(scriptEnd-40)
	closing.Flags = FlagClose
	reset.Flags = FlagReset
	for name, first := range map[string]Packet{"refused": ack(scriptEnd), "closed": closing, "reset": reset} {
		runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
			s.receive(first)
			s.receive(ack(scriptEnd - 50))
			if n := s.heir.Stats().Open; n != 0 {
				t.Errorf("%s: %d streams are open, want none", name, n)
			}
		})
	}
}

// TestContinuedOrphanIsNotReset has a packet that finds the orphan while another one opens its stream again.
func TestContinuedOrphanIsNotReset(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		e := s.heir.findOrphan(scriptID)
		s.receive(ack(scriptEnd - 50))
		if !s.heir.inherit(e, new(ack(scriptEnd-49))) {
			t.Error("the second packet is answered with a reset")
		}
		if s.heir.findOrphan(scriptID) != nil {
			t.Error("the stream is still an orphan")
		}
	})
}

func TestHeirResetsUnusableCheckpoints(t *testing.T) {
	for name, damage := range map[string]func(*download.Checkpoint){
		"malformed":          func(c *download.Checkpoint) { c.Request = []byte("POST / HTTP/1.1\r\n\r\n") },
		"unknown peer":       func(c *download.Checkpoint) { c.PeerKind = uint8(len(treatments)) },
		"too short segments": func(c *download.Checkpoint) { c.SegmentSize = minPayload - 1 },
		"too long segments":  func(c *download.Checkpoint) { c.SegmentSize = 60_000 },
	} {
		t.Run(name, func(t *testing.T) {
			c := scriptCheckpoint(300_000)
			damage(&c)
			runScript(t, c, func(s *script) { s.expect("reset") })
		})
	}
}

// TestSingleMachineResetsADownload gives a cluster's record to a Stack that takes no part in downloads.
func TestSingleMachineResetsADownload(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		_, p := c.begin()
		c.lose()
		c.wire.set(func() { c.wire.drop = func(from *end, _ *Packet) bool { return from.backend != nil } })
		c.wire.add(t, Config{Origin: c.origin, Save: func(uint32, []byte) {}}).EndOrphans(c.saved())
		expectOutcome(t, p, "reset", testFile)
	})
}

// TestHeirJudgesLaterAcks has a predecessor whose packets reach the visitor after the heir has reopened the stream.
func TestHeirJudgesLaterAcks(t *testing.T) {
	const position = scriptEnd - 200
	t.Run("beyond the checkpoint, during the replay", func(t *testing.T) {
		runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
			s.receive(ack(position))
			s.receive(ack(scriptEnd, position+1))
			s.expect("reset", download.ErrNotCovered)
		})
	})
	t.Run("beyond the checkpoint, after the replay", func(t *testing.T) {
		runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
			s.resume(position)
			s.receive(ack(scriptEnd))
			s.expect("reset", download.ErrNotCovered)
		})
	})
	t.Run("that is invalid", func(t *testing.T) {
		runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
			s.resume(position)
			s.receive(Packet{AckThrough: scriptEnd, Flags: FlagNoAck})
			s.expect("open")
		})
	})
	t.Run("within the checkpoint", func(t *testing.T) {
		runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
			s.resume(position)
			s.expectData(position + 1)
			s.receive(ack(position + 150))
			time.Sleep(200 * time.Millisecond)
			s.expectData(position + 151)
		})
	})
	t.Run("within the checkpoint, during the replay", func(t *testing.T) {
		runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
			s.receive(ack(position))
			st := s.accept()
			testkit.Must(io.WriteString(st, scriptHeader))
			testkit.Must(st.Write(testFile[:scriptCovered-1]))
			s.receive(ack(position + 150))
			if sent := s.takeSent(hasData); len(sent) > 0 {
				t.Errorf("the heir has sent %d packets before it has matched the checkpoint", len(sent))
			}

			testkit.Must(st.Write(testFile[scriptCovered-1 : scriptCovered]))
			s.expectData(position + 1)
		})
	})
}

// TestPausedVisitorIsProbedWithCoveredDataOnly checks the probe that asks a visitor whether its pause is over.
func TestPausedVisitorIsProbedWithCoveredDataOnly(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		pause := ack(scriptEnd - 200)
		s.receive(pause)
		st := s.accept()
		testkit.Must(io.WriteString(st, scriptHeader))
		testkit.Must(st.Write(testFile[:scriptCovered-1]))

		pause.Flags = FlagDelay
		pause.Delay = 60001
		s.receive(pause)
		time.Sleep(9500 * time.Millisecond)
		st.mu.Lock()
		st.resendOldestLocked(s.heir.now()) // its timer may take longer than a replay may pause
		st.unlock(nil)
		if sent := s.takeSent(hasData); len(sent) > 0 {
			t.Errorf("the heir has sent %d packets before it has matched the checkpoint", len(sent))
		}
	})
}

// TestOutdatedCheckpointIsRefused has an owner that was cut off from its successor, and has sent beyond the
// checkpoint that this has.
func TestOutdatedCheckpointIsRefused(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		file := randomFile(3, 6_000_000)
		c.start(Config{}, fileServer{file: file})
		p := follow(c.connect().request("GET /file"))
		p.reach(500_000)
		copied := c.saved()
		p.reach(2_500_000)
		c.lose()

		c.mu.Lock()
		c.records = copied
		c.mu.Unlock()
		c.takeOver(Config{}, fileServer{file: file})
		expectOutcome(t, p, "reset", file)
		if log := c.logged(); !strings.Contains(log, download.ErrNotCovered.Error()) {
			t.Errorf("log = %q, want %q", log, download.ErrNotCovered)
		}
	})
}

// TestSlowServicesDelayOnlyTheirDownloads loses a backend with 24 downloads from a slow service, and one of a file.
func TestSlowServicesDelayOnlyTheirDownloads(t *testing.T) {
	small := testFile[:1_200_000]
	for name, test := range map[string]struct {
		delay  time.Duration
		server fileServer
		want   string
	}{
		"slow to begin":   {12 * time.Second, fileServer{file: small}, "intact"},
		"never begins":    {10 * time.Minute, fileServer{file: small}, "reset"},
		"limits its rate": {0, fileServer{file: small, perByte: 200 * time.Microsecond}, "reset"},
		"stalls midway":   {0, fileServer{file: small, stallAt: 100_000}, "reset"},
	} {
		t.Run(name, func(t *testing.T) {
			clusterBubble(t, func(t *testing.T, c *cluster) {
				c.wire.rate = 5_000_000
				serve := func(delay time.Duration, slow fileServer) http.HandlerFunc {
					return func(w http.ResponseWriter, r *http.Request) {
						if r.URL.Path != "/slow" {
							serveTestFile(w, r)
							return
						}
						time.Sleep(delay)
						slow.ServeHTTP(w, r)
					}
				}
				c.start(Config{}, serve(0, fileServer{file: small}))
				var bodies []io.Reader
				for range 24 {
					bodies = append(bodies, c.connect().request("GET /slow"))
				}
				bodies = append(bodies, c.connect().request("GET /file"))
				time.Sleep(10 * time.Second)
				if n := c.checkpoints(); n != len(bodies) {
					t.Fatalf("%d downloads are protected, want %d", n, len(bodies))
				}

				c.lose()
				var all []*progress
				for _, body := range bodies {
					all = append(all, follow(body))
				}
				time.Sleep(5 * time.Second) // until the owner adopts the streams
				c.takeOver(Config{}, serve(test.delay, test.server))

				expectOutcomeWithin(t, all[24], "intact", 15*time.Second, testFile)
				for _, p := range all[:24] {
					expectOutcomeWithin(t, p, test.want, 40*time.Second, small)
				}
			})
		})
	}
}

// TestHeirWaitsForTheHashOfALargeFile has a service that, like package site, reads a whole file before it first serves it.
func TestHeirWaitsForTheHashOfALargeFile(t *testing.T) {
	serve := func(hashing time.Duration) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(hashing)
			w.Header().Set("Content-Length", fmt.Sprint(int64(8<<30)))
			w.Write(testFile)
		}
	}
	clusterBubble(t, func(t *testing.T, c *cluster) {
		c.start(Config{}, serve(0))
		p := follow(c.connect().request("GET /file"))
		p.reach(len(testFile) / 3)
		c.lose()
		heir := c.takeOver(Config{}, serve(90*time.Second))

		<-p.done
		expectCounts(t, heir, 1, 0)
		if !bytes.Equal(p.data, testFile) {
			t.Errorf("the visitor has %d bytes and %v, want the %d that the service has written", len(p.data), p.err, len(testFile))
		}
	})
}

func expectOutcomeWithin(t *testing.T, p *progress, want string, pause time.Duration, file []byte) {
	t.Helper()
	if got := p.outcome(file); got != want || p.longestPause > pause {
		t.Errorf("outcome of the download = %q after a pause of %v, want %q after at most %v", got, p.longestPause, want, pause)
	}
}
