package sam

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming"
)

func TestHeardIsToldToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newNamedServer(t, h)
		heard := make(chan i2p.Hash, 1)
		a := connect(t, s, ClientConfig{Backend: "a", OnHeard: func(i2p.Hash) { t.Error("OnHeard called on the backend that sent the report") }})
		b := connect(t, s, ClientConfig{Backend: "b", Weight: 5, Standby: true, OnHeard: func(r i2p.Hash) { heard <- r }})
		connect(t, s, ClientConfig{OnHeard: func(i2p.Hash) { t.Error("OnHeard called on an unnamed session") }})
		if a.Frontend() != "f1" || string(a.IDKey()) != string(idKey) || b.Weight() != 5 {
			t.Errorf("frontend = %q, ID key = %x, weight = %d; want f1, %x, 5", a.Frontend(), a.IDKey(), b.Weight(), idKey)
		}
		a.Heard(h.peer.Hash())
		if got := <-heard; got != h.peer.Hash() {
			t.Errorf("OnHeard got %v, want %v", got, h.peer.Hash())
		}
		b.SetPortShare(9, true, nil)
		b.Began(h.peer.Hash(), 77)
		synctest.Wait()
		if got, ok := s.syns.get(77); !ok || got != (synOwner{affinity.SenderKey(h.peer.Hash()), affinity.Tag("b")}) || b.Weight() != 9 {
			t.Errorf("owner of stream 77 = %v, %v, weight = %d; want backend b and weight 9", got, ok, b.Weight())
		}
	})
}

// TestPingsAreShared checks that while one backend's ping to a peer is in flight, another backend's
// ping is not sent and waits for the status of the first.
func TestPingsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newNamedServer(t, h)
		statuses := make(chan string, 3)
		status := func(name string) func(uint32, error) {
			return func(id uint32, err error) { statuses <- fmt.Sprintf("%s%d%v", name, id, err == nil) }
		}
		a := connect(t, s, ClientConfig{Backend: "a", SendStatus: true, OnStatus: status("a")})
		b := connect(t, s, ClientConfig{Backend: "b", SendStatus: true, OnStatus: status("b")})
		ping := streaming.Packet{SendID: 9, Flags: streaming.FlagEcho, Payload: []byte("x")}
		send := func(c *PacketClient, id uint32) { // sends sequentially
			c.Send(Packet{Peer: h.peer, Protocol: ProtocolStreaming, ID: id, Data: ping.AppendTo(nil)})
			synctest.Wait()
		}
		send(a, 1)
		send(b, 2)
		first := <-h.sent
		if len(h.sent) != 0 {
			t.Fatal("both pings were sent, want only the first")
		}
		s.Status(first.ID, nil)
		if got := []string{<-statuses, <-statuses}; !((got[0] == "a1true" && got[1] == "b2true") || (got[0] == "b2true" && got[1] == "a1true")) {
			t.Errorf("statuses = %v, want a1true and b2true in any order", got)
		}
		send(b, 3)
		send(a, 4)
		second := <-h.sent
		b.Close() // b sent the ping in flight
		synctest.Wait()
		s.Status(second.ID, ResultCantReachPeer)
		if got := <-statuses; got != "a4false" {
			t.Errorf("status = %v, want a4false", got)
		}
		if n := len(s.pings.byID) + len(s.pings.byPeer); n != 0 {
			t.Errorf("%d ping entries remain, want 0", n)
		}
		send(a, 5) // a is the only backend, and no ping is in flight
		s.Status((<-h.sent).ID, nil)
		<-statuses
	})
}

// TestPingsWaitNotForEver checks that a ping without a status delays other pings by at most 15 s.
func TestPingsWaitNotForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newNamedServer(t, h)
		attachBackend(t, s, "b", "")
		a := attachBackend(t, s, "a", "SEND_STATUS=true")
		ping := streaming.Packet{SendID: 9, Flags: streaming.FlagEcho}
		for id := range uint32(3) {
			a.send(rawSend(Packet{Peer: h.peer, Protocol: ProtocolStreaming, ID: id + 1, Data: ping.AppendTo(nil)}))
			synctest.Wait()
			time.Sleep(8 * time.Second)
		}
		if n := len(h.sent); n != 2 { // the second ping waits for the first, and the third is sent
			t.Errorf("%d pings were sent, want 2", n)
		}
	})
}
