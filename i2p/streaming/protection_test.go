package streaming

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/test/testkit"
)

// runResponse runs test once a backend's service has written the header of testFile, and the visitor has acked that.
func runResponse(t *testing.T, test func(*script, *Stream)) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		s := &script{cluster: c, t: t, site: c.start(Config{SendBuffer: len(testFile) + 10_000}, nil)}
		s.listener = testkit.Must(s.site.Listen(80))
		io.WriteString(c.connect(), scriptRequest)
		st := s.accept()
		for _, part := range []string{scriptHeader[:20], scriptHeader[20:]} {
			testkit.Must(io.WriteString(st, part))
			time.Sleep(2 * time.Second)
		}

		s.id = st.id
		s.peerID = st.remoteID
		s.intercept()
		test(s, st)
	})
}

// write lets the service write a range of testFile.
func write(st *Stream, from, to int) { testkit.Must(st.Write(testFile[from:to])) }

// savedCheckpoint returns the checkpoint of the saved record.
func (s *script) savedCheckpoint() *download.Checkpoint {
	return testkit.Must(download.ParseCheckpoint(s.record().Download))
}

func (s *script) expectSentBefore(st *Stream, want uint32) {
	s.t.Helper()
	if got := s.ackAll(st); got != want {
		s.t.Fatalf("the packets before %d are sent, want those before %d", got, want)
	}
}

func TestCheckpointHasTheVisitorsState(t *testing.T) {
	runResponse(t, func(s *script, st *Stream) {
		kind := len(treatments) - 1
		st.bundle.kind.Store(uint32(kind))
		write(st, 0, checkpointStep)
		received := inspect(st, func() uint32 { return st.receiver.next })
		if c := s.savedCheckpoint(); int(c.PeerKind) != kind || c.Received != received {
			t.Errorf("checkpoint = %+v, want the peer's kind %d, and its next packet %d", c.Progress, kind, received)
		}
	})
}

// TestOnlySavedCheckpointsAllowSending has records that take long to be saved.
func TestOnlySavedCheckpointsAllowSending(t *testing.T) {
	runResponse(t, func(s *script, st *Stream) {
		save := s.holdRecords(st)
		write(st, 0, checkpointStep)
		first := inspect(st, st.download.checkpoint.End)
		write(st, checkpointStep, 2*checkpointStep)
		s.expectSentBefore(st, first)

		save()
		if got := s.savedCheckpoint().End(); got != first {
			t.Fatalf("the saved checkpoint ends at %d, want %d", got, first)
		}
		write(st, 2*checkpointStep, 3*checkpointStep)
		s.expectSentBefore(st, first)

		s.takeSent(hasData)
		save()
		if len(s.takeSent(hasData)) == 0 {
			t.Error("nothing is sent when the second checkpoint is saved")
		}
		s.expectSentBefore(st, s.savedCheckpoint().End())
	})
}

// TestEarlierRecordAllowsNothing has a checkpoint that is saved only after its withdrawal has been requested.
func TestEarlierRecordAllowsNothing(t *testing.T) {
	runResponse(t, func(s *script, st *Stream) {
		save := s.holdRecords(st)
		write(st, 0, checkpointStep)
		checkpoint := inspect(st, func() *orphan { return st.download.unsaved })
		st.CloseWrite()
		limit := inspect(st, st.nextSeqLocked)

		checkpoint.onSaved()
		s.expectSentBefore(st, limit)
		save()
		if s.ackAll(st) == limit {
			t.Error("nothing is sent when the withdrawal is saved")
		}
	})
}

// TestNextResponseWithdrawsTheCheckpoint has a response that an heir would not send, and that takes the CLOSE's number.
func TestNextResponseWithdrawsTheCheckpoint(t *testing.T) {
	runResponse(t, func(s *script, st *Stream) {
		write(st, 0, len(testFile))
		s.expectProtected(true)
		testkit.Must(io.WriteString(st, "HTTP/1.1 400 Bad Request\r\n\r\n"))
		s.expectProtected(false)
	})
}

func TestProtectionFollowsTheService(t *testing.T) {
	for name, test := range map[string]struct {
		serve func(*script, *Stream)
		want  bool
	}{
		"it has written all, and closed": {func(_ *script, st *Stream) {
			write(st, 0, len(testFile))
			st.Close()
		}, true},
		"it breaks off": {func(s *script, st *Stream) {
			write(st, 0, 2*checkpointStep)
			s.expectProtected(true)
			st.CloseWrite()
		}, false},
		"it pauses after a whole segment": {func(s *script, st *Stream) {
			write(st, 0, 200*st.payloadLimit)
			s.ackAll(st)
		}, true},
		"it pauses within a segment": {func(s *script, st *Stream) {
			write(st, 0, 200*st.payloadLimit+1)
			s.ackAll(st)
		}, true},
		"it falls behind": {func(s *script, st *Stream) {
			write(st, 0, 200*st.payloadLimit)
			write(st, 200*st.payloadLimit, 201*st.payloadLimit+1)
			s.ackAll(st)
		}, false},
		"it catches up again": {func(s *script, st *Stream) {
			paused := 201*st.payloadLimit + 1
			write(st, 0, 200*st.payloadLimit)
			write(st, 200*st.payloadLimit, paused)
			s.ackAll(st)
			write(st, paused, paused+checkpointStep)
		}, true},
		"it stays a little ahead": {func(s *script, st *Stream) {
			write(st, 0, 200*st.payloadLimit)
			write(st, 200*st.payloadLimit, 230*st.payloadLimit)
			s.ackAll(st)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			runResponse(t, func(s *script, st *Stream) {
				test.serve(s, st)
				s.expectProtected(test.want)
			})
		})
	}
}

// TestCutOffOwnerAndHeirSendTheSameBytes has an heir that knows only the first checkpoint. The visitor may get each later
// packet from either backend, so the owner's must have the bytes that this checkpoint gives its number.
func TestCutOffOwnerAndHeirSendTheSameBytes(t *testing.T) {
	for name, then := range map[string]func(st *Stream, written int){
		"the service pauses":     func(*Stream, int) {},
		"the service goes on":    func(st *Stream, written int) { write(st, written, len(testFile)) },
		"the service breaks off": func(st *Stream, _ int) { st.CloseWrite() },
	} {
		t.Run(name, func(t *testing.T) {
			runResponse(t, func(s *script, st *Stream) {
				const part = 5000
				written := checkpointStep
				write(st, 0, written)
				s.checkpoint = *s.savedCheckpoint()
				for range 3 {
					s.ackAll(st)
					write(st, written, written+part)
					written += part
				}
				s.ackAll(st)
				s.expectProtected(false)

				then(st, written)
				s.ackAll(st)
				s.expectData(s.checkpoint.FirstSeq)
			})
		})
	}
}

func TestEndOfTheBodyIsCovered(t *testing.T) {
	runResponse(t, func(s *script, st *Stream) {
		write(st, 0, len(testFile)-1)
		s.expectProtected(true)
		write(st, len(testFile)-1, len(testFile))
		if c := s.savedCheckpoint(); c.Covered != c.Length {
			t.Errorf("%d of %d bytes are covered, want all", c.Covered, c.Length)
		}
	})
}

// TestOwnDownloadIgnoresAnAckOfUnsentData checks that only an heir takes such an ack for its predecessor's.
func TestOwnDownloadIgnoresAnAckOfUnsentData(t *testing.T) {
	runResponse(t, func(s *script, st *Stream) {
		write(st, 0, checkpointStep)
		s.receive(ack(100_000))
		s.expect("open")
	})
}

// TestAnchor checks when a sequence number can stand for the same bytes on all backends.
func TestAnchor(t *testing.T) {
	const full, written = 1000, 500_000
	for name, test := range map[string]struct {
		sizes      []int // of the queued segments; 0 is a CLOSE
		sent       int
		isComplete bool
		change     func(*Stream)
		want       bool
	}{
		"full segments":              {sizes: []int{full, full}, sent: 2, want: true},
		"a last one that can grow":   {sizes: []int{full, 10}, sent: 1, want: true},
		"a short one that was sent":  {sizes: []int{full, 10}, sent: 2},
		"the body's last":            {sizes: []int{full, 10}, sent: 2, isComplete: true, want: true},
		"the body's last, and CLOSE": {sizes: []int{full, 10, 0}, sent: 2, isComplete: true, want: true},
		"a short one before others":  {sizes: []int{10, full}, isComplete: true},
		"nothing":                    {},
		"a part of the header":       {sizes: []int{full}, change: func(st *Stream) { st.download.body.Written = full - 1 }},
		"the probe's number unacked": {sizes: []int{full}, change: func(st *Stream) { st.una = probeSeq }},
		"no record":                  {sizes: []int{full}, change: func(st *Stream) { st.stack.records.forget(st.id) }},
	} {
		st := &Stream{stack: newUniformWire(1).add(t, Config{Save: func(uint32, []byte) {}}).Stack, id: 1}
		st.stack.records.adopt(map[uint32][]byte{st.id: nil})
		st.una = 7
		st.sent = test.sent
		st.payloadLimit = full
		st.download.body = &download.Body{Length: written + 1, Written: written}
		if test.isComplete {
			st.download.body.Length = written
		}
		for _, size := range test.sizes {
			g := st.stack.segments.get(0)
			g.add(make([]byte, size), full)
			st.queue.push(g)
			st.closeQueued = size == 0
		}
		if test.change != nil {
			test.change(st)
		}

		if got := st.anchorLocked(); got != test.want {
			t.Errorf("%s: anchorLocked = %v, want %v", name, got, test.want)
		}
	}
}

// TestSingleMachineRecordsNoRequest checks a Stack whose records are stored on a disk.
func TestSingleMachineRecordsNoRequest(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		c.wire.drop = nil
		var hasRequest atomic.Bool
		site := c.wire.add(t, Config{Origin: c.origin, Save: func(_ uint32, record []byte) {
			if bytes.Contains(record, []byte("GET /file")) {
				hasRequest.Store(true)
			}
		}})
		go http.Serve(testkit.Must(site.Listen(80)), http.HandlerFunc(serveTestFile))

		expectOutcome(t, follow(c.connect().request("GET /file")), "intact", testFile)
		if hasRequest.Load() {
			t.Error("a record has had the request")
		}
	})
}

// TestOutgoingStreamIsNotProtected has a backend that connects to its client. An heir's service could not accept that stream.
func TestOutgoingStreamIsNotProtected(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		ln := testkit.Must(c.visitor.Listen(80))
		st := testkit.Must(c.start(Config{}, nil).Dial(context.Background(), c.visitor.remote, 80, 80))
		client := testkit.Must(ln.Accept())
		io.WriteString(client, scriptRequest)
		testkit.Must(io.ReadFull(st, make([]byte, len(scriptRequest))))

		p := follow(client)
		io.WriteString(st, scriptHeader)
		write(st, 0, 1_000_000)
		p.reach(200_000)
		if n := c.checkpoints(); n != 0 {
			t.Errorf("%d records have a checkpoint, want none", n)
		}
		client.Close()
	})
}

// TestOnlyDownloadsAreReleased has a backend with a download among idle streams.
func TestOnlyDownloadsAreReleased(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		const idle = 5
		first, p := c.begin()
		for range idle {
			c.connect()
		}
		streams := first.backend.Streams()
		for range 20 { // the streams are visited in any order
			if !streams.HasDownloads() {
				t.Fatal("the backend has no downloads, want one")
			}
		}

		streams.ReleaseDownloads()
		if open := first.Stats().Open; streams.HasDownloads() || open != idle {
			t.Errorf("%d streams are open after the release, want the %d idle ones", open, idle)
		}
		time.Sleep(time.Second)
		c.takeOver(Config{}, http.HandlerFunc(serveTestFile))
		expectOutcome(t, p, "intact", testFile)
	})
}
