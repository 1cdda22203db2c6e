package streaming

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/test/switches"
)

func TestConfigErrors(t *testing.T) {
	valid := Config{Origin: newOrigin(t, i2p.SigEd25519), Link: &capture{}}
	for name, corrupt := range map[string]func(c *Config){
		"Origin":     func(c *Config) { c.Origin = datagram.Origin{} },
		"Link":       func(c *Config) { c.Link = nil },
		"MaxPayload": func(c *Config) { c.MaxPayload = 100 },
		"buffers":    func(c *Config) { c.ReceiveBuffer = 1 },
		"GiveUp":     func(c *Config) { c.GiveUp = -1 },
	} {
		cfg := valid
		corrupt(&cfg)
		if _, err := New(cfg); !errors.Is(err, ErrConfig) {
			t.Errorf("New with bad %s = %v, want ErrConfig", name, err)
		}
	}
}

// TestNewID checks that stream IDs come from NewID, and that invalid ones are skipped.
func TestNewID(t *testing.T) {
	var next atomic.Uint32
	newID := func() uint32 { return next.Add(1) / 2 } // 0, 1, 1, 2, 2 ...
	uniformBubble(t, Config{NewID: newID}, func(t *testing.T, w *wire, a, b *end) {
		ids := make(map[uint32]bool)
		b.Listen(80)
		for range 50 {
			st, err := a.Dial(context.Background(), b.remote, 0, 80)
			if err != nil {
				t.Fatal(err)
			}
			ids[st.id] = true
		}
		if len(ids) != 50 || ids[0] {
			t.Errorf("got %d distinct IDs, want 50 non-zero ones: %v", len(ids), ids)
		}
	})
}

// TestIDsInUse checks that Dial fails if there is no free stream ID.
func TestIDsInUse(t *testing.T) {
	uniformBubble(t, Config{NewID: func() uint32 { return 7 }}, func(t *testing.T, w *wire, a, b *end) {
		b.Listen(80)
		if _, err := a.Dial(context.Background(), b.remote, 0, 80); err != nil {
			t.Fatal(err)
		}
		if _, err := a.Dial(context.Background(), b.remote, 0, 80); !errors.Is(err, errNoID) {
			t.Errorf("second Dial = %v, want errNoID", err)
		}
	})
}

// TestOutageWithoutNudge checks that without a nudge, a stream recovers from a one-minute outage at
// the next timeout, and then retransmits all lost packets together.
func TestOutageWithoutNudge(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go io.Copy(writerOnly{dialled}, noise(1, 10<<20))
		io.CopyN(io.Discard, accepted, 2<<20)
		w.set(func() { w.cut = true })
		before := a.Stats().PacketsOut
		time.Sleep(time.Minute)
		if n := a.Stats().PacketsOut - before; n > 300 {
			t.Errorf("sent %d packets during the outage, want at most 300", n)
		}
		w.set(func() { w.cut = false })
		start := time.Now()
		io.CopyN(io.Discard, accepted, 3<<20)
		if took := time.Since(start); took > maxRTO+3*time.Second {
			t.Errorf("3 MiB took %v after the outage, want at most maxRTO + 3s", took)
		}
	})
}

// TestChokedRemote checks that a peer that requests a pause receives only occasional probes. i2pd
// requests a pause with a delay of 60000 and ends it with an ack.
func TestChokedRemote(t *testing.T) {
	for _, unchoke := range []Packet{
		{Flags: FlagDelay, Delay: 1, AckThrough: 1},
		{AckThrough: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, e := listening(t, Config{})
			f := newForger(t, e)
			f.receive(f.sign(f.syn(77)), nil)
			st := e.streamsWith(f.remote.Hash)[0]
			deliver := func(p Packet) {
				p.SendID, p.ReceiveID = st.id, 77
				f.receive(p.AppendTo(nil), nil)
			}
			st.Write(make([]byte, 500<<10))
			deliver(Packet{Flags: FlagDelay, Delay: 60000})
			before := e.packets()
			for range 10 {
				time.Sleep(time.Minute)
				deliver(Packet{Flags: FlagDelay, Delay: 60000})
			}
			if n := e.packets() - before; n > 200 || n < 10 {
				t.Errorf("sent %d packets in 10 minutes while choked, want 10 to 200", n)
			}
			before = e.packets()
			deliver(unchoke)
			time.Sleep(time.Second)
			if n := e.packets() - before; n < 2 {
				t.Errorf("sent %d packets after the pause ended, want at least 2", n)
			}
		})
	}
}

// TestOutOfOrderFlood checks that buffered out-of-order packets are limited in number and size.
func TestOutOfOrderFlood(t *testing.T) {
	switches.SkipUnlessSlow(t)
	synctest.Test(t, func(t *testing.T) {
		_, e := listening(t, Config{})
		f := newForger(t, e)
		f.receive(f.sign(f.syn(77)), nil)
		st := e.streamsWith(f.remote.Hash)[0]
		for _, size := range []int{0, 1, 30 << 10} {
			for i := range 10000 {
				p := Packet{SendID: st.id, ReceiveID: 77, Seq: uint32(2 + 2*i), Payload: make([]byte, size)}
				f.receive(p.AppendTo(nil), nil)
			}
		}
		if n, bytes := len(st.receiver.outOfOrder), st.receiver.outOfOrderBytes; n > maxAhead || bytes > st.stack.cfg.ReceiveBuffer {
			t.Errorf("receiver buffers %d packets and %d bytes, want at most maxAhead and ReceiveBuffer", n, bytes)
		}
	})
}

// TestManyAtOnce makes all calls concurrently, with duplicated SYNs. It runs in real time, for the
// race detector.
func TestManyAtOnce(t *testing.T) {
	w := newUniformWire(4)
	a, b := w.add(t, Config{}), w.add(t, Config{})
	w.duplicate, w.delay, w.jitter = 1, 0, time.Millisecond
	ln, err := b.Listen(0)
	if err != nil {
		t.Fatal(err)
	}
	go echo(ln)
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			st, err := a.Dial(context.Background(), b.remote, 0, uint16(i))
			if err != nil {
				t.Error(err)
				return
			}
			transfer(t, st, st, byte(i), 50<<10)
			st.Close()
		})
		wg.Go(func() {
			a.Nudge(b.remote.Hash, time.Now())
			b.Nudge(a.remote.Hash, time.Now())
			a.Streams(b.remote.Hash)
			b.Stats()
		})
	}
	wg.Wait()
	if s := b.Stats(); s.Accepted != 20 {
		t.Errorf("accepted %d streams, want 20", s.Accepted)
	}
}

// echo accepts streams and sends their data back.
func echo(ln net.Listener) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			io.Copy(writerOnly{conn}, conn)
			conn.Close()
		}()
	}
}

func TestSettle(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		open, _ := connect(t, a, b)
		const size = 50 << 10
		accepted.Write(make([]byte, size))
		accepted.Close()
		got := make(chan int64)
		go func() {
			n, _, _ := sink(dialled)
			dialled.Close()
			got <- n
		}()
		b.Settle(t.Context())
		b.Close()
		if n := <-got; n != size {
			t.Errorf("%d bytes arrived before the Stack was closed, want %d", n, size)
		}
		open.Reset()
	})
}

func TestSettleGivesUp(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		_, accepted := connect(t, a, b)
		w.set(func() { w.cut = true })
		accepted.Write([]byte("never arrives"))
		accepted.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		b.Settle(ctx)
		if took := time.Since(start); took != 3*time.Second {
			t.Errorf("Settle returned after %v, want 3s", took)
		}
	})
}

func TestPing(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		ping, err := AppendPing(nil, &a.cfg.Origin, 42, []byte("payload"))
		if err != nil {
			t.Fatal(err)
		}
		var pong []byte
		w.ends[a.remote.Hash] = nil // so that the pong is not delivered
		w.drop = func(*end, *Packet) bool { return false }
		link := &capture{}
		b.cfg.Link = link
		if !b.Receive(Inbound{Data: ping, Via: "way"}) {
			t.Error("Receive did not claim a ping")
		}
		pong = link.packet
		id, payload, ok := ParsePong(pong)
		if !ok || id != 42 || string(payload) != "payload" || link.via != "way" {
			t.Errorf("pong = %x, via = %v; want ID 42 and the ping's payload, via \"way\"", pong, link.via)
		}
		if b.Receive(Inbound{Data: pong}) {
			t.Error("Receive claimed an unsolicited pong")
		}
		for range 10 * pongRate {
			b.Receive(Inbound{Data: ping})
		}
		if link.count > pongRate {
			t.Errorf("sent %d pongs in a burst, want at most %d", link.count, pongRate)
		}
	})
}

// A capture is a Link that keeps the last packet.
type capture struct {
	packet []byte
	via    any
	count  int
}

func (c *capture) Heard(_ *Remote, via any) { c.via = via }
func (c *capture) Send(_ *Remote, _, _ uint16, packet []byte) error {
	c.packet, c.count = slices.Clone(packet), c.count+1
	return nil
}

// TestEveryTypeOfKey checks that a SYN verifies with each type of key.
func TestEveryTypeOfKey(t *testing.T) {
	for _, kind := range []i2p.SigType{
		i2p.SigDSASHA1, i2p.SigECDSAP256, i2p.SigECDSAP384, i2p.SigECDSAP521, i2p.SigRSA2048,
		i2p.SigEd25519, i2p.SigEd25519ph, i2p.SigRedDSAEd25519,
	} {
		keys, err := i2p.GenerateKeysOf(kind)
		if err != nil {
			t.Fatal(err)
		}
		syn := Packet{Flags: FlagSync | FlagFrom, ReceiveID: 7, Payload: []byte("hello")}
		b, err := syn.AppendSigned(nil, &datagram.Origin{Destination: keys.Destination, Signer: keys})
		if err != nil {
			t.Fatalf("%v: %v", kind, err)
		}
		var p Packet
		if err := p.Parse(b); err != nil {
			t.Fatalf("%v: %v", kind, err)
		}
		if err := p.Verify(datagram.NewSender(keys.Destination), time.Now()); err != nil || string(p.Payload) != "hello" {
			t.Errorf("%v: payload = %q, Verify = %v; want \"hello\" and nil", kind, p.Payload, err)
		}
	}
}
