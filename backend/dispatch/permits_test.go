package dispatch

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/i2p/streaming/firstdata"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

const (
	get  = "GET / HTTP/1.1\r\n\r\n"
	post = "POST / HTTP/1.1\r\n\r\n"
)

// A permitScene is a testCluster whose new streams go to the local backend. The remote one is their witness.
type permitScene struct {
	*testCluster
	sender  datagram.Origin
	permits atomic.Int64
}

func runPermitScene(t *testing.T, test func(*permitScene)) {
	runCluster(t, func(c *testCluster) {
		keys := testkit.Keys(c.t)
		s := &permitScene{testCluster: c, sender: datagram.Origin{Destination: keys.Destination, Signer: keys}}
		c.local.port.SetShare(1, true, nil)
		c.local.port.FirstDataGate().Bind(func(firstdata.SYN) { s.permits.Add(1) })
		test(s)
	})
}

// forwards reports whether a backend gets a SYN with that data.
func (s *permitScene) forwards(id uint32, data string) bool {
	syn := streaming.Packet{ReceiveID: id, Flags: streaming.FlagSync | streaming.FlagFrom, Payload: []byte(data)}
	in := payload.Payload{Protocol: sam.ProtocolStreaming, Data: testkit.Must(syn.AppendSigned(nil, &s.sender))}
	received := func() int64 { return s.local.received.Load() + s.remote.received.Load() }

	before := received()
	s.hub.Receive(endpoint.Packet{Payload: in})
	synctest.Wait()
	return received() > before
}

// claim lets the local backend report the stream of a SYN, and reports whether it gets a permit.
func (s *permitScene) claim(id uint32) bool {
	before := s.permits.Load()
	s.local.save(s.local.id, streamrecord.Record{PeerID: id, Peer: s.sender.Destination})
	time.Sleep(2 * unwitnessedDelay)
	return s.permits.Load() > before
}

func TestClaimedSYNIsForwardedOnce(t *testing.T) {
	runPermitScene(t, func(s *permitScene) {
		if !s.forwards(1, post) || !s.claim(1) {
			t.Fatal("a POST is not forwarded, or gets no permit")
		}
		time.Sleep(9 * time.Second)
		if s.forwards(1, post) {
			t.Error("its copy is forwarded while the stream is open")
		}
		s.local.port.SaveStream(s.local.id, nil)
		if s.forwards(1, post) {
			t.Error("its copy is forwarded after the stream's end")
		}
	})
}

func TestPagesAndEmptySYNsAreAlwaysForwarded(t *testing.T) {
	for _, data := range []string{get, ""} {
		runPermitScene(t, func(s *permitScene) {
			if !s.forwards(1, data) || s.claim(1) || !s.forwards(1, data) {
				t.Errorf("a SYN with %q or its copy is dropped, or it gets a permit", data)
			}
		})
	}
}

func TestRepeatedSYNGetsNoPermit(t *testing.T) {
	runPermitScene(t, func(s *permitScene) {
		s.forwards(1, post)
		if s.forwards(1, post) {
			t.Error("an immediate copy is forwarded")
		}
		time.Sleep(minRepeatDelay)
		if !s.forwards(1, post) {
			t.Error("a copy is dropped although no backend has the stream")
		}
		if s.claim(1) {
			t.Error("a SYN that two backends may have gets a permit")
		}
	})
}

func TestOwnerWithARivalSendsNoPermit(t *testing.T) {
	runPermitScene(t, func(s *permitScene) {
		s.hub.config.IsSoleOwner = func() bool { return false }
		if !s.forwards(1, post) || s.claim(1) {
			t.Error("a POST is dropped, or gets a permit")
		}
	})
}

func TestPermitAwaitsALostWitness(t *testing.T) {
	runPermitScene(t, func(s *permitScene) {
		s.remote.disconnect()
		s.pass(lostWitnessTime)
		if !s.forwards(1, post) || s.claim(1) {
			t.Error("a POST is dropped, or gets a permit that a possible successor does not know of")
		}
		s.pass(time.Second)
		if !s.forwards(2, post) || !s.claim(2) {
			t.Error("a POST gets no permit long after the witness has left")
		}
	})
}

// TestWitnessRefusesThePermittedSYN has a successor that has got no record of the stream.
func TestWitnessRefusesThePermittedSYN(t *testing.T) {
	runPermitScene(t, func(s *permitScene) {
		s.forwards(1, post)
		s.claim(1)

		s.hub.Close()
		synctest.Wait()
		clear(s.store.values)
		s.startHub()
		s.remote.port.SetShare(1, true, nil)
		testkit.Check(t, s.hub.Attach(s.remote.port))
		if s.forwards(1, post) || !s.forwards(2, post) {
			t.Error("the successor forwards the copy, or drops another SYN")
		}

		s.pass(2 * timeout)
		if r := s.remote.adopted.Load(); r == nil || r.PeerID != 1 {
			t.Errorf("the successor resets %+v, want the copy's stream", r)
		}
	})
}
