package endpoint_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/test/testkit/sessiontest"
)

// A sink is a router that records what it is asked to send, and whose lookups all fail.
type sink struct {
	mu      sync.Mutex
	flows   []uint64
	lookups int
}

func (s *sink) Send(_ i2p.Lease, flow uint64, _ []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flows = append(s.flows, flow)
	return nil
}

func (s *sink) FindLeaseSet(context.Context, i2p.Hash) (*i2p.LeaseSet2, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lookups++
	return nil, i2p.ErrNotFound
}

func TestJunkDoesNotShutOutNewcomers(t *testing.T) {
	for _, faultyRouter := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			site := sessiontest.New(t, ratchet.Config{MaxNewPerSecond: 100}, nil)
			e := site.Endpoint()
			bad := e.Connect("bad", &sink{})
			good := bad
			if faultyRouter {
				good = e.Connect("good", &sink{})
			}
			junk := make([]byte, 1500)
			for i := range uint32(5000) {
				rand.Read(junk[:32])
				if faultyRouter {
					bad.ReceiveFrom(i, junk)
				} else {
					bad.ReceiveFrom(1, junk)
				}
				if i%200 == 0 {
					v := sessiontest.New(t, ratchet.Config{}, nil)
					if good.ReceiveFrom(2, v.Message(site, payload.Payload{})); e.LeaseSet(v.Hash) == nil {
						t.Fatalf("faulty router: %v: a new visitor was refused after %d junk messages", faultyRouter, i)
					}
				}
				time.Sleep(time.Millisecond)
			}
			if drops := e.Drops(); drops["unreadable"] > 350 || drops["unreadable"]+drops["session_limit"] != 5000 {
				t.Errorf("drops = %v, want at most 350 unreadable, and the rest of 5000 as session_limit", drops)
			}
		})
	}
}

func TestPeersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site := sessiontest.New(t, ratchet.Config{MaxSessions: 10}, nil)
		e := site.Endpoint()
		l := e.Connect("", &sink{})
		for range 100 {
			l.Receive(sessiontest.New(t, ratchet.Config{}, nil).Message(site, payload.Payload{}))
			time.Sleep(20 * time.Millisecond)
		}
		if n := e.Stats()[0].Remotes; n > 21 {
			t.Errorf("endpoint tracks %d peers with MaxSessions 10, want at most 21", n)
		}
		options := i2p.Mapping{}
		for i := range 400 {
			options[fmt.Sprint(i)] = ""
		}
		large := sessiontest.New(t, ratchet.Config{}, options)
		if l.Receive(large.Message(site, payload.Payload{})); e.LeaseSet(large.Hash) != nil {
			t.Error("a LeaseSet with 400 options was kept, want it dropped")
		}
	})
}

// TestFlowRevealsNothing checks that two sites on one router give it different flow keys for the
// same visitor.
func TestFlowRevealsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		visitor, r := sessiontest.New(t, ratchet.Config{}, nil), &sink{}
		for range 2 {
			site := sessiontest.New(t, ratchet.Config{}, nil)
			site.Endpoint().Connect("", r).Receive(visitor.Message(site, payload.Payload{}))
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if len(r.flows) != 2 || r.flows[0] == r.flows[1] {
			t.Errorf("flow keys = %x, want 2 different ones", r.flows)
		}
	})
}

func TestLookupsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, r := sessiontest.New(t, ratchet.Config{}, nil).Endpoint(), &sink{}
		e.Connect("", r)
		for range 1200 {
			e.Deliver(i2p.Hash{1}, payload.Payload{})
			time.Sleep(100 * time.Millisecond)
		}
		synctest.Wait()
		if dropped := e.Drops()["no_leaseset"]; r.lookups < 4 || r.lookups > 8 || dropped != 1200 {
			t.Errorf("1,200 messages in two minutes caused %d lookups and %d drops, want 4 to 8 lookups and 1200 drops", r.lookups, dropped)
		}
	})
}

// TestFaultyRouter checks that a single router cannot fill the LeaseSet, make it invalid, or push
// its date ahead.
func TestFaultyRouter(t *testing.T) {
	onWAN(t, 3, echo, func(t *testing.T, w *wan) {
		p := w.site.publisher
		for lifetime, want := range map[time.Duration]int{9 * time.Minute: 3 + 5, time.Hour: 3} {
			var leases []i2p.Lease
			for i := range uint32(16) {
				leases = append(leases, i2p.Lease{Tunnel: 100 + i, End: time.Now().Add(lifetime)})
			}
			p.Report("faulty", leases, w.publish)
			time.Sleep(time.Minute)
			if ls, _ := w.routers[0].FindLeaseSet(w.ctx, w.site.keys.Destination.Hash()); len(ls.Leases) != want {
				t.Errorf("after a router reported 16 leases with lifetime %v, the LeaseSet has %d leases, want %d", lifetime, len(ls.Leases), want)
			}
		}
		for i := range uint32(1000) {
			p.Report(i%2, []i2p.Lease{{Tunnel: 200 + i, End: time.Now().Add(time.Minute)}}, w.publish)
			p.Forget((i + 1) % 2)
			if clockLead := time.Until(p.Status().Published); clockLead > 5*time.Second {
				t.Fatalf("after %d losses the LeaseSet is dated %v ahead, want at most 5s", i, clockLead)
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
}

// TestFalseConfirmation checks that a router that confirms publications without making them is
// detected before the old leases expire.
func TestFalseConfirmation(t *testing.T) {
	onWAN(t, 2, echo, func(t *testing.T, w *wan) {
		healthy, faulty := w.routers[0], w.routers[1]
		for range 20 {
			time.Sleep(5 * time.Minute)
			healthy.replaceTunnel(w.site)
			faulty.replaceTunnel(w.site)
			w.site.publisher.Report(faulty.link, []i2p.Lease{faulty.lease}, func(context.Context, []byte) error { return nil })
			time.Sleep(25 * time.Second)
			if ls, _ := healthy.FindLeaseSet(w.ctx, w.site.keys.Destination.Hash()); !slices.ContainsFunc(ls.Leases, healthy.lease.SameTunnel) {
				t.Fatal("the netDB lacks the new leases")
			}
		}
	})
}

// A countingUser is an endpoint.User that counts packets and records the last sender.
type countingUser struct {
	packets int
	from    i2p.Hash
}

func (c *countingUser) Receive(p endpoint.Packet) { c.packets++; c.from = p.From }
func (*countingUser) Active(i2p.Hash) bool        { return false }
func (*countingUser) Moved(i2p.Hash, time.Time)   {}

// FuzzReceive checks that, after any input from a visitor or a router, the visitor's next packet is
// delivered with the right sender.
func FuzzReceive(f *testing.F) {
	other := sessiontest.New(f, ratchet.Config{}, nil)
	framed := payload.Append(nil, 1, 2, payload.ProtocolStreaming, []byte("data"))
	f.Add(false, append(binary.BigEndian.AppendUint32(nil, uint32(len(framed))), framed...))
	f.Add(true, append(append(other.Hash[:], i2p.StoreLeaseSet2, 0, 0, 0, 0), other.Signed...))
	f.Fuzz(func(t *testing.T, store bool, body []byte) {
		synctest.Test(t, func(t *testing.T) {
			config := ratchet.Config{Types: []i2p.CryptoType{i2p.CryptoX25519}}
			site, visitor, user := sessiontest.New(t, config, nil), sessiontest.New(t, config, nil), &countingUser{}
			e := site.Endpoint()
			e.Attach(user)
			l := e.Connect("", &sink{})
			clove := ratchet.Clove{Type: ratchet.TypeData, Body: body[:min(len(body), 32<<10)]}
			if store {
				clove.Type = ratchet.TypeDatabaseStore
			}
			l.Receive(bytes.Clone(body))
			l.Receive(visitor.Seal(site, clove))
			*user = countingUser{}
			l.Receive(visitor.Message(site, payload.Payload{}))
			if time.Sleep(time.Second); *user != (countingUser{1, visitor.Hash}) {
				t.Errorf("received %d packets from %v, want 1 from %v", user.packets, user.from, visitor.Hash)
			}
		})
	})
}
