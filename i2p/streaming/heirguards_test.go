package streaming

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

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
				if test.want == "waiting" {
					s.receive(ack(recent))
					s.expect("open")
				}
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
			if n := s.site.Stats().Open; n != 0 {
				t.Errorf("%s: %d streams are open, want none", name, n)
			}
		})
	}
}

// TestContinuedOrphanIsNotReset has a packet that finds the orphan while another one opens its stream again.
func TestContinuedOrphanIsNotReset(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		e := s.site.findOrphan(scriptID)
		s.receive(ack(scriptEnd - 50))
		if !s.site.inherit(e, new(ack(scriptEnd-49))) {
			t.Error("the second packet is answered with a reset")
		}
		if s.site.findOrphan(scriptID) != nil {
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
			st := s.resume(position)
			s.expectData(position + 1)
			s.receive(ack(position + 150))
			time.Sleep(200 * time.Millisecond)
			s.expectData(position + 151)
			want := scriptCovered - int(s.checkpoint.Offset(position+151))
			if got := inspect(st, func() int { return st.buffered }); got != want {
				t.Errorf("%d bytes are buffered, want %d", got, want)
			}
		})
	})
	t.Run("within the checkpoint, behind a gap", func(t *testing.T) {
		runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
			st := s.resume(position)
			s.receive(ack(position+150, position+100))
			if got := inspect(st, func() uint32 { return st.una }); got != position+100 {
				t.Errorf("the oldest unacked packet is %d, want %d", got, position+100)
			}
		})
	})
	t.Run("of a CLOSE that the heir has yet to queue", func(t *testing.T) {
		runScript(t, scriptCheckpoint(len(testFile)), func(s *script) {
			closeSeq := s.checkpoint.End() - 1
			s.receive(ack(closeSeq - 10))
			st := s.accept()
			testkit.Must(io.WriteString(st, scriptHeader))
			testkit.Must(st.Write(testFile[:len(testFile)-1]))

			got := inspect(st, func() uint32 {
				st.replayLocked(testFile[len(testFile)-1:])
				st.adaptAckLocked(new(ack(closeSeq)))
				return st.nextSeqLocked()
			})
			if got != closeSeq {
				t.Errorf("the next packet is %d, want the CLOSE, %d", got, closeSeq)
			}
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
		st.resendOldestLocked(s.site.now()) // its timer may take longer than a replay may pause
		st.unlock(nil)
		if sent := s.takeSent(hasData); len(sent) > 0 {
			t.Errorf("the heir has sent %d packets before it has matched the checkpoint", len(sent))
		}
	})
}

// TestHeirTakesTheStreamsState checks what the visitor and the owner must see of a stream that is opened again.
func TestHeirTakesTheStreamsState(t *testing.T) {
	c := scriptCheckpoint(scriptCovered)
	c.PeerKind = uint8(len(treatments) - 1)
	runScript(t, c, func(s *script) {
		s.receive(ack(scriptEnd - 50))
		if r := s.record(); r.Generation != 1 || !r.GotReply || !bytes.Equal(r.Download, c.Bytes()) {
			t.Errorf("record = %+v, want generation 1 with the checkpoint, of an established stream", r)
		}

		st := s.resume(scriptEnd - 50)
		if got := s.takeSent(hasData)[0].AckThrough; got != c.Received-1 {
			t.Errorf("the heir acks packet %d, want %d", got, c.Received-1)
		}
		st.bundle.inheritKind(unknownPeer) // from another download's checkpoint
		if got := st.bundle.kind.Load(); got != uint32(c.PeerKind) {
			t.Errorf("the peer's kind is %d, want %d", got, c.PeerKind)
		}
	})
}

// TestHeirStaysWithinTheCheckpoint checks that an heir needs no new record for what is covered, and one for the rest.
func TestHeirStaysWithinTheCheckpoint(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		s.receive(ack(scriptEnd - 50))
		st := s.accept()
		s.holdRecords(st)
		testkit.Must(io.WriteString(st, scriptHeader))
		testkit.Must(st.Write(testFile[:scriptCovered+100_000]))
		if next := s.ackAll(st); next != scriptEnd {
			t.Errorf("the heir has sent the packets before %d, want those before %d", next, scriptEnd)
		}
	})
}

func TestHeirWithoutSigningKeyRefuses(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		errExpired := errors.New("the key has expired")
		s.site.cfg.Current = func() (*datagram.Origin, error) { return nil, errExpired }
		s.receive(ack(scriptEnd - 50))
		s.expect("waiting", errExpired) // a reset needs the key too
	})
}

func TestHeirsServiceClosesWithoutAResponse(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		s.receive(ack(scriptEnd - 50))
		s.accept().CloseWrite()
		s.expect("reset", download.ErrBrokenOff)
		s.expectProtected(false)
	})
}

func TestHeirsServiceWritesTooMuch(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		st := s.resume(scriptEnd - 50)
		if _, err := st.Write(make([]byte, len(testFile)-scriptCovered+1)); err != nil {
			t.Errorf("Write = %v, want it to succeed as on any stream", err)
		}
		s.expectProtected(false)
	})
}

// TestHeirOffDutyReleasesItsDownload checks that the visitor is not reset while another machine can take over.
func TestHeirOffDutyReleasesItsDownload(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		s.isDrained.Store(true)
		s.receive(ack(scriptEnd - 50))
		time.Sleep(time.Second) // for the heir's record
		s.expect("waiting")
		if r := s.record(); !r.Released || len(r.Download) == 0 {
			t.Errorf("record = %+v, want it released with its checkpoint", r)
		}
	})
}

// TestDisownedReplayIsNoRefusal also checks that the backend leaves the stream's packets and record to its heir.
func TestDisownedReplayIsNoRefusal(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		s.receive(ack(scriptEnd - 50))
		st := s.accept()
		taken := s.record()
		taken.Generation++
		s.site.backend.Streams().Disown(s.id, taken)

		st.mu.Lock()
		st.replyLateLocked(&Packet{Seq: 5, Payload: []byte("x")}, s.site.now()) // it had found the stream already
		st.unlock(nil)
		s.expect("waiting")
		if hasStream, hasRecord := s.site.find(s.id) != nil, s.site.records.has(s.id); hasStream || hasRecord {
			t.Errorf("the backend still has the stream: %v, and its record: %v; want neither", hasStream, hasRecord)
		}
	})
}

// TestRecordPrecedesTheRequest checks that a request which ends the process cannot overtake the heir's record.
func TestRecordPrecedesTheRequest(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		began := time.Now()
		s.receive(ack(scriptEnd - 50))
		s.accept()
		if took := time.Since(began); took < 10*saveDelay {
			t.Errorf("the service got the request after %v, want at least %v", took, 10*saveDelay)
		}
	})
}

func TestLateAnswerOpensNothing(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		time.Sleep(70 * time.Second)
		s.receive(ack(scriptEnd - 50))
		s.expect("reset", download.ErrNoAnswer)
	})
}

// TestWhichOrphansAreDisowned checks the owner's records that concern no open stream.
func TestWhichOrphansAreDisowned(t *testing.T) {
	runScript(t, scriptCheckpoint(scriptCovered), func(s *script) {
		const halfOpenID = scriptID + 1
		own := s.site.findOrphan(scriptID).Record
		halfOpen := streamrecord.Record{PeerID: scriptPeerID + 1, Peer: own.Peer}
		s.site.EndOrphans(map[uint32][]byte{halfOpenID: halfOpen.Bytes()})

		streams := s.site.backend.Streams()
		streams.Disown(scriptID, own)
		streams.Disown(halfOpenID, own)
		streams.Disown(halfOpenID+1, own)
		if s.site.findOrphan(scriptID) == nil || s.site.findOrphan(halfOpenID) == nil {
			t.Error("the backend has forgotten an orphan that was not taken")
		}

		own.Generation++
		streams.Disown(scriptID, own)
		if s.site.findOrphan(scriptID) != nil || s.site.records.has(scriptID) {
			t.Error("the backend still has an orphan that was taken, or its record")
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
	switches.SkipUnlessSlow(t)
	small := testFile[:1_200_000]
	for name, test := range map[string]struct {
		delay  time.Duration
		server fileServer
		want   string
	}{
		"slow to begin":   {8 * time.Second, fileServer{file: small}, "intact"},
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
			setResumable(w)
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
		if least := len(testFile) - mayHoldBack(true, len(testFile)); len(p.data) < least || !bytes.HasPrefix(testFile, p.data) {
			t.Errorf("the visitor has %d bytes and %v, want at least the first %d that the service has written", len(p.data), p.err, least)
		}
	})
}

func expectOutcomeWithin(t *testing.T, p *progress, want string, pause time.Duration, file []byte) {
	t.Helper()
	if got := p.outcome(file); got != want || p.longestPause > pause {
		t.Errorf("outcome of the download = %q after a pause of %v, want %q after at most %v", got, p.longestPause, want, pause)
	}
}
