package endpoint_test

import (
	"bytes"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/mlkem"
	"crypto/rand"
	"errors"
	"os"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/capacity"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/sessiontest"
)

const defaultBandwidth = 256 << 10

// A crowdSite is a site with its sessions on disk, and with routers that have no network behind
// them.
type crowdSite struct {
	streamingParty
	*sessiontest.Destination

	routers []*limitedRouter // in the order of links

	mu       sync.Mutex
	sendHook func(to i2p.Hash, garlic []byte, leaves time.Time)
}

// A limitedRouter is a fake router that is limited to the default bandwidth.
type limitedRouter struct {
	sink
	site       *crowdSite
	busyUntil  time.Time
	recipients map[i2p.Hash]bool
}

func (r *limitedRouter) Capacity() (send, receive int) { return defaultBandwidth, defaultBandwidth }

func (r *limitedRouter) Send(to i2p.Lease, _ uint64, garlic []byte) error {
	r.site.mu.Lock()
	defer r.site.mu.Unlock()
	r.busyUntil = time.Now().Add(max(time.Until(r.busyUntil), 0) + time.Duration(capacity.Cost(len(garlic)))*time.Second/defaultBandwidth)
	r.recipients[to.Gateway] = true
	r.site.sendHook(to.Gateway, garlic, r.busyUntil)
	return nil
}

func newCrowdSite(t testing.TB, config ratchet.Config, routers int) *crowdSite {
	config.Store = ratchet.NewCopyStore(nil)
	s := &crowdSite{Destination: sessiontest.New(t, config, nil)}
	s.endpoint = s.Endpoint()
	var id uint32
	s.stack = testkit.Must(streaming.New(streaming.Config{
		Origin: datagram.Origin{Destination: s.Keys.Destination, Signer: s.Keys}, Link: link{streamingParty: &s.streamingParty},
		NewID: func() uint32 { id++; return id }, Limits: streaming.Limits{Backlog: -1},
	}))
	testkit.Must(s.stack.Listen(0))
	s.endpoint.Attach(&s.streamingParty)
	for range routers {
		r := &limitedRouter{site: s, recipients: map[i2p.Hash]bool{}}
		s.routers = append(s.routers, r)
		s.links = append(s.links, s.endpoint.Connect("", r))
	}
	t.Cleanup(func() {
		s.onSend(func(i2p.Hash, []byte, time.Time) {})
		s.stack.Close()
	})
	return s
}

func (s *crowdSite) onSend(sent func(i2p.Hash, []byte, time.Time)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sendHook = sent
}

// admit makes up to 400 new visitors per second complete a handshake, through each router in turn. The
// streams parameter is the number of visitors that also open a stream. The visitors then stay
// silent for eight minutes, like an idle i2pd.
func (s *crowdSite) admit(t *testing.T, visitors, streams int) (hashes []i2p.Hash) {
	const batchDelay = 5 * time.Millisecond // how long a stream's first packet waits for others
	replies := make(chan []byte, 1)
	for i := range visitors {
		v, l, id := sessiontest.New(t, ratchet.Config{}, nil), s.links[i%len(s.links)], uint32(i+1)
		s.onSend(func(to i2p.Hash, garlic []byte, _ time.Time) {
			if to == v.Hash && len(replies) == 0 {
				replies <- bytes.Clone(garlic)
			}
		})
		origin := datagram.Origin{Destination: v.Keys.Destination, Signer: v.Keys}
		var first, second payload.Payload
		if i < streams {
			syn := streaming.Packet{ReceiveID: id, Flags: streaming.FlagSync | streaming.FlagFrom | streaming.FlagNoAck, NACKs: s.Hash[:]}
			first = payload.Payload{Protocol: 6, Data: testkit.Must(syn.AppendSigned(nil, &origin))}
			second = payload.Payload{Protocol: 6, Data: (&streaming.Packet{SendID: id, ReceiveID: id}).AppendTo(nil)}
		}
		l.Dispatch(1, v.Message(s.Destination, first))
		if i < streams {
			time.Sleep(batchDelay)
		}
		if synctest.Wait(); i >= streams {
			s.endpoint.Send(v.Hash, payload.Payload{})
		}
		if len(replies) == 0 {
			t.Fatalf("visitor %d got no reply; drops: %v", i, s.endpoint.Drops())
		}
		v.Open(<-replies)
		l.Dispatch(1, v.Message(s.Destination, second))
		later := v.Message(s.Destination, second)
		time.AfterFunc(8*time.Minute, func() { l.Dispatch(1, later) })
		hashes = append(hashes, v.Hash)
		time.Sleep(time.Second / 400)
	}
	time.Sleep(5 * time.Second)
	return hashes
}

// crowdSize returns n if ONELEASE_SOAK is set, and few otherwise.
func crowdSize(t *testing.T, few, n int) int {
	switches.SkipUnlessLong(t) // hundreds of handshakes
	if os.Getenv("ONELEASE_SOAK") == "" {
		return few
	}
	return n
}

func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// TestManyVisitors checks that the default limits admit 50,000 sessions and 20,000 streams.
func TestManyVisitors(t *testing.T) {
	visitors := crowdSize(t, 500, 50_000)
	synctest.Test(t, func(t *testing.T) {
		s, streams := newCrowdSite(t, ratchet.Config{}, 8), visitors*2/5
		before := liveHeap()
		s.admit(t, visitors, streams)
		time.Sleep(14 * time.Minute) // wait until the visitors have freed their side
		bytesPerSession, sessions, open := (liveHeap()-before)/visitors, s.endpoint.Usage().Sessions, s.stack.Stats().Open
		t.Logf("%d sessions and %d streams, %d bytes for each session", sessions, open, bytesPerSession)
		if sessions != visitors || open != streams || bytesPerSession > 15_000 {
			t.Errorf("%d sessions of %d bytes each and %d streams, want %d sessions of at most 15,000 bytes and %d streams", sessions, bytesPerSession, open, visitors, streams)
		}
	})
}

// TestNoticesInACrowd checks that the visitors of a lost router are notified first, and that the
// notices do not overload the other routers.
func TestNoticesInACrowd(t *testing.T) {
	const routers = 8
	visitors := crowdSize(t, 800, 10_000)
	synctest.Test(t, func(t *testing.T) {
		s := newCrowdSite(t, ratchet.Config{}, routers)
		hashes := s.admit(t, visitors, visitors/10)
		lost, notified, queue := time.Now(), map[i2p.Hash]time.Duration{}, time.Duration(0)
		order := map[i2p.Hash]int{}
		s.onSend(func(to i2p.Hash, _ []byte, leaves time.Time) {
			if queue = max(queue, time.Until(leaves)); notified[to] == 0 {
				notified[to], order[to] = leaves.Sub(lost), len(order)
			}
		})
		ls, _, _ := i2p.ParseLeaseSet2(s.Signed)
		ls.Published = ls.Published.Add(time.Second)
		ls.Leases[0].Tunnel++ // the lost router's lease is replaced
		if err := s.endpoint.SetLeaseSet(testkit.Must(ls.Sign(s.Keys))); err != nil {
			t.Fatal(err)
		}
		s.links[0].Close()
		time.Sleep(time.Minute)
		s.onSend(func(i2p.Hash, []byte, time.Time) {})
		var affected, all time.Duration
		// The lost router's visitors have arrived through it, or have been answered through it, which is a random choice.
		last, users := 0, 0
		for i, hash := range hashes {
			if i%routers == 0 || s.routers[0].recipients[hash] {
				users++
			}
			if all = max(all, notified[hash]); i%routers == 0 {
				affected, last = max(affected, notified[hash]), max(last, order[hash])
			}
		}
		t.Logf("lost router's visitors notified after %v (among the first %d), %d of %d visitors after %v; longest queue %v", affected, last+1, len(notified), visitors, all, queue)
		if users > visitors/3 {
			t.Errorf("%d of %d visitors have used one of %d routers, want at most a third", users, visitors, routers)
		}
		if affected > 3*time.Second || last >= users || len(notified) != visitors || queue > 2*time.Second {
			t.Errorf("lost router's visitors notified after %v and among the first %d, %d visitors notified, queue %v; want the lost router's visitors notified within 3s and among the first %d, all %d visitors notified, and a queue of at most 2s", affected, last+1, len(notified), queue, users, visitors)
		}
	})
}

// TestFullRouterPushesBack checks that a sender that exceeds the bandwidth gets an error instead of
// an unbounded queue.
func TestFullRouterPushesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newCrowdSite(t, ratchet.Config{}, 1)
		visitor, refused := s.admit(t, 1, 0)[0], uint64(0)
		send := func() error { return s.endpoint.Send(visitor, payload.Payload{Data: make([]byte, 30_000)}) }
		for range 100 {
			if errors.Is(send(), endpoint.ErrBusy) {
				refused++
			}
		}
		if counted := s.endpoint.Drops()["no_tunnel"]; refused < 60 || refused > 75 || counted != refused || s.endpoint.Admit(visitor, true) == 0 {
			t.Errorf("%d of 100 messages refused and %d counted as drops; want 60 to 75 of both, and a delay from Admit", refused, counted)
		}
		if time.Sleep(time.Second); send() != nil {
			t.Error("Send still fails a second later, want the queue drained")
		}
	})
}

// A replyingUser is an endpoint.User that replies to each message, and then calls done.Done.
type replyingUser struct {
	*streamingParty
	done *sync.WaitGroup
}

func (a replyingUser) Receive(p endpoint.Packet) {
	a.endpoint.Send(p.From, payload.Payload{})
	a.done.Done()
}

// BenchmarkHandshake measures replying to new ML-KEM visitors that all arrive through one router.
// Run it with -cpu 1,2.
func BenchmarkHandshake(b *testing.B) {
	s := newCrowdSite(b, ratchet.Config{MaxNewPerSecond: 1 << 30}, 0)
	var done sync.WaitGroup
	s.endpoint.Attach(replyingUser{&s.streamingParty, &done})
	l, messages := s.endpoint.Connect("", &sink{}), make([][]byte, b.N)
	for i := range messages {
		messages[i] = sessiontest.New(b, ratchet.Config{}, nil).Message(s.Destination, payload.Payload{})
	}
	done.Add(b.N)
	b.ResetTimer()
	for _, m := range messages {
		l.Dispatch(1, m)
	}
	done.Wait()
}

// BenchmarkHandshakeFloor measures only the public-key cryptography of BenchmarkHandshake.
func BenchmarkHandshakeFloor(b *testing.B) {
	kem := testkit.Must(mlkem.GenerateKey768()).EncapsulationKey().Bytes()
	public, private, _ := ed25519.GenerateKey(nil)
	signature := ed25519.Sign(private, kem)
	for b.Loop() {
		// Every second key has an Elligator2 representative.
		x, y := testkit.Must(ecdh.X25519().GenerateKey(rand.Reader)), testkit.Must(ecdh.X25519().GenerateKey(rand.Reader))
		for range 4 {
			testkit.Must(x.ECDH(y.PublicKey()))
		}
		testkit.Must(mlkem.NewEncapsulationKey768(kem)).Encapsulate()
		ed25519.Verify(public, kem, signature) // the LeaseSet
	}
}
