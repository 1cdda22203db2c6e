package endpoint_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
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
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/sessiontest"
)

const oneWayDelay = 500 * time.Millisecond

// A line is a router that leads to one peer, and delivers messages in order.
type line struct {
	leaseSet *i2p.LeaseSet2      // the peer's
	loses    func(size int) bool // may be nil
	inFlight chan sentMessage

	mu   sync.Mutex
	sent []sentMessage
}

type sentMessage struct {
	garlic []byte
	at     time.Time
}

func (l *line) Send(_ i2p.Lease, _ uint64, garlic []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := sentMessage{bytes.Clone(garlic), time.Now()}
	l.sent = append(l.sent, m)
	if l.loses == nil || !l.loses(len(garlic)) {
		l.inFlight <- m
	}
	return nil
}

func (l *line) FindLeaseSet(context.Context, i2p.Hash) (*i2p.LeaseSet2, error) {
	return l.leaseSet, nil
}

// take returns the messages that were sent since the last call.
func (l *line) take() []sentMessage {
	l.mu.Lock()
	defer l.mu.Unlock()
	sent := l.sent
	l.sent = nil
	return sent
}

func (l *line) deliver(ctx context.Context, far *endpoint.Link) {
	for {
		select {
		case m := <-l.inFlight:
			time.Sleep(time.Until(m.at.Add(oneWayDelay)))
			far.Receive(m.garlic)
		case <-ctx.Done():
			return
		}
	}
}

// A visit is a site and a new visitor, with a round trip of a second.
type visit struct {
	t             *testing.T
	site, visitor *streamingParty
	listener      net.Listener
	toVisitor     *line
}

// A linkFilter changes the packets that a Stack with the origin sends.
type linkFilter func(link, *datagram.Origin) streaming.Link

func unfiltered(l link, _ *datagram.Origin) streaming.Link { return l }

func newVisit(t *testing.T, encryption i2p.CryptoType, loses func(size int) bool) *visit {
	v, _ := newVisitThrough(t, encryption, loses, unfiltered)
	return v
}

// newVisitThrough is like newVisit, with a filter for the visitor. It also returns the line to the site.
func newVisitThrough(t *testing.T, encryption i2p.CryptoType, loses func(size int) bool, visitorsFilter linkFilter) (*visit, *line) {
	start := func(filter linkFilter) (*streamingParty, *line) {
		d := sessiontest.New(t, ratchet.Config{Types: []i2p.CryptoType{encryption}}, nil)
		h := &streamingParty{keys: d.Keys, endpoint: d.Endpoint()}
		origin := datagram.Origin{Destination: d.Keys.Destination, Signer: d.Keys}
		h.stack = testkit.Must(streaming.New(streaming.Config{Origin: origin, Link: filter(link{streamingParty: h}, &origin)}))
		h.endpoint.Attach(h)
		ls, _, err := i2p.ParseLeaseSet2(d.Signed)
		testkit.Check(t, err)
		return h, &line{leaseSet: ls, inFlight: make(chan sentMessage, 1000)}
	}
	site, toSite := start(unfiltered)
	visitor, toVisitor := start(visitorsFilter)
	toVisitor.loses = loses
	go toSite.deliver(t.Context(), site.endpoint.Connect("", toVisitor))
	go toVisitor.deliver(t.Context(), visitor.endpoint.Connect("", toSite))
	t.Cleanup(func() {
		site.stack.Close()
		visitor.stack.Close()
		time.Sleep(time.Minute) // for the goroutines that sleep
	})
	return &visit{t: t, site: site, visitor: visitor, listener: testkit.Must(site.stack.Listen(80)), toVisitor: toVisitor}, toSite
}

// fetch has the site answer a SYN with a page, as it does when the SYN carries a request. It returns how
// long the page took.
func (v *visit) fetch(size int) time.Duration { return v.fetchSlow(size, 0) }

// fetchSlow is like fetch, with a site that takes some time to begin the page.
func (v *visit) fetchSlow(size int, think time.Duration) time.Duration {
	page := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(page)
	go func() {
		if conn, err := v.listener.Accept(); err == nil {
			time.Sleep(think)
			conn.Write(page)
			conn.Close()
		}
	}()

	testkit.Check(v.t, v.visitor.endpoint.Find(v.t.Context(), v.site.keys.Destination.Hash()))
	began := time.Now()
	conn := v.visitor.dial(v.t.Context(), v.t, v.site.keys.Destination)
	conn.SetDeadline(began.Add(time.Minute))
	got := make([]byte, size)
	n, err := io.ReadFull(conn, got)
	took := time.Since(began)
	if err != nil || !bytes.Equal(got, page) {
		v.t.Fatalf("read %d bytes with error %v, want the page of %d bytes", n, err, size)
	}
	conn.Close()
	time.Sleep(5 * time.Second)
	return took
}

// bytesOnWire returns the size of the tunnel messages that carry some garlic messages.
func bytesOnWire(messages []sentMessage) (sum int) {
	for _, m := range messages {
		sum += capacity.Cost(len(m.garlic))
	}
	return sum
}

// TestFirstPageCost compares first and later pages of 5 to 50 kB.
func TestFirstPageCost(t *testing.T) {
	for _, encryption := range []i2p.CryptoType{i2p.CryptoX25519, i2p.CryptoMLKEM768} {
		var first, later int
		for size := 5000; size <= 50_000; size += 5000 {
			synctest.Test(t, func(t *testing.T) {
				v := newVisit(t, encryption, nil)
				took := v.fetch(size)
				sent := v.toVisitor.take()
				replies := 0 // the messages before the visitor's answer
				for _, m := range sent {
					if m.at.Sub(sent[0].at) < 2*oneWayDelay {
						replies++
					}
				}
				if replies > 4 {
					t.Errorf("type %d: a first page of %d bytes takes %d key exchanges, want at most 4", encryption, size, replies)
				}
				if size <= 30_000 && took >= 3*oneWayDelay {
					t.Errorf("type %d: a first page of %d bytes takes %v, want one round trip", encryption, size, took)
				}
				first += bytesOnWire(sent)
				v.fetch(size)
				later += bytesOnWire(v.toVisitor.take())
			})
		}
		ratio := float64(first) / float64(later)
		t.Logf("type %d: first pages take %.2f times the bytes of later ones", encryption, ratio)
		if ratio > 1.2 {
			t.Errorf("type %d: first pages take %d bytes, want at most 1.2 times the %d of later ones", encryption, first, later)
		}
	}
}

// TestFirstPageWithoutLargeMessages loses every message with more than one full packet.
func TestFirstPageWithoutLargeMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVisit(t, i2p.CryptoMLKEM768, func(size int) bool { return size > 3500 })
		took := v.fetch(30_000)
		t.Logf("the page took %v", took)
		if took > 15*time.Second {
			t.Errorf("the page took %v, want at most 15 s", took)
		}
	})
}

// TestFirstPageWithLoss loses each batch in turn. The visitor's acks must report all but the SYN reply's, so
// that no timeout is needed.
func TestFirstPageWithLoss(t *testing.T) {
	for lost, limit := range map[int]time.Duration{1: 5 * time.Second, 2: 3 * time.Second, 3: 3 * time.Second} {
		t.Run(fmt.Sprint(lost), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				count := 0
				v := newVisit(t, i2p.CryptoMLKEM768, func(int) bool {
					count++
					return count == lost
				})
				took := v.fetch(30_000)
				t.Logf("the page took %v", took)
				if took > limit {
					t.Errorf("the page took %v, want at most %v", took, limit)
				}
			})
		})
	}
}

// TestDatagramsAreNotBatched checks that a datagram to a new visitor leaves before Send returns.
func TestDatagramsAreNotBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site, visitor := sessiontest.New(t, ratchet.Config{}, nil), sessiontest.New(t, ratchet.Config{}, nil)
		e, out := site.Endpoint(), &line{loses: func(int) bool { return true }}
		e.Connect("", out).Receive(visitor.Message(site, payload.Payload{}))
		testkit.Check(t, e.Send(visitor.Hash, payload.Payload{Protocol: payload.ProtocolRaw}))
		if sent := out.take(); len(sent) != 1 {
			t.Errorf("%d messages were sent, want 1", len(sent))
		}
	})
}
