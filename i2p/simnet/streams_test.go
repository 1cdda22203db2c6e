package simnet_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/i2p/streaming"
)

// A streamCase is a stream of a stock client whose member dies, and when it must resume.
type streamCase struct {
	name        string
	profile     simnet.Profile
	unpublished bool
	upload      bool
	rotate      bool
	rotateAfter time.Duration // from the kill
	after       time.Duration // from the begin of the stream to the kill
	least, most time.Duration
	seen        string // with stock routers
}

// tooYoung is an age at which a session cannot be replaced for another 75 s.
const tooYoung = 45 * time.Second

var streamCases = []streamCase{
	{name: "published, old", profile: simnet.I2PD245, after: old, most: 2 * time.Second, seen: "0.09-1.6 s"},
	{name: "published, old", profile: simnet.I2PD258, after: old, most: 2 * time.Second, seen: "0.09-1.6 s"},
	{name: "upload, published, old", profile: simnet.I2PD245, upload: true, after: old, most: 2 * time.Second, seen: "0.09-1.6 s"},
	{name: "upload, published, old", profile: simnet.I2PD258, upload: true, after: old, most: 2 * time.Second, seen: "0.09-1.6 s"},
	{name: "published, young", profile: simnet.I2PD245, after: tooYoung,
		least: 74 * time.Second, most: 90 * time.Second, seen: "when 120 s old"},
	// The survivor's i2pd 2.58 drops all pings after the first until its path ends.
	{name: "published, young", profile: simnet.I2PD258, after: tooYoung,
		least: 74 * time.Second, most: 130 * time.Second, seen: "when 120 s old"},
	{name: "upload, published, young", profile: simnet.I2PD245, upload: true, after: tooYoung,
		least: 74 * time.Second, most: 95 * time.Second, seen: "some not"},
	// i2pd 2.58 gives up after 82 s, before the session is old enough.
	{name: "upload, published, too young", profile: simnet.I2PD258, upload: true, after: 20 * time.Second,
		least: never, most: never, seen: "some not"},
	{name: "unpublished, old", profile: simnet.I2PD245, unpublished: true, after: old, least: never, most: never, seen: "lost"},
	{name: "unpublished, old", profile: simnet.I2PD258, unpublished: true, after: old, least: never, most: never, seen: "lost"},
	{name: "rotation at once, old", profile: simnet.I2PD245, rotate: true, after: old, least: never, most: never, seen: "none of 17"},
	{name: "rotation at once, old", profile: simnet.I2PD258, rotate: true, after: old, least: never, most: never, seen: "none of 17"},
	{name: "rotation 2 s later, old", profile: simnet.I2PD245, rotateAfter: 2 * time.Second, after: old,
		most: 2 * time.Second, seen: "resume"},
	{name: "rotation 2 s later, young", profile: simnet.I2PD245, rotateAfter: 2 * time.Second, after: tooYoung,
		least: never, most: never, seen: "lost"},
}

// TestStreamSurvives kills a stream's member and measures when data comes again: simnet must
// not be better than measured stock routers.
func TestStreamSurvives(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, c := range streamCases {
		t.Run(c.name+", "+c.profile.Name, func(t *testing.T) { synctest.Test(t, c.test) })
	}
}

func (c streamCase) test(t *testing.T) {
	n := simnet.New(simnet.Config{Seed: 3, Link: simnet.Link{Latency: 3 * time.Millisecond, Jitter: 2 * time.Millisecond}})
	s := newStreamService(t, n, c.profile)
	remote := n.NewRemote(simnet.RemoteConfig{Profile: c.profile, Published: !c.unpublished, Streams: true})
	end := time.Now().Add(time.Minute + c.after + 3*time.Minute)
	go s.refresh(end)
	x := &transfer{}
	ln, err := s.stack.Listen(testPort)
	if err != nil {
		t.Fatal(err)
	}
	go s.accept(ln, c.upload, x, end)
	time.Sleep(time.Minute)
	conn := dialStream(t, remote, s.keys.Destination)
	if c.upload {
		go x.send(conn, end)
	} else {
		go x.receive(conn)
	}
	time.Sleep(c.after)
	killed := time.Now()
	if c.rotateAfter > 0 {
		time.AfterFunc(c.rotateAfter, func() { s.push(true) })
	}
	s.killServing(remote.Destination().Hash(), c.rotate, end)
	time.Sleep(10 * time.Second)
	c.check(t, x, killed, end)
	t.Log(lossTable(n.Stats()))
	s.stack.Close()
	n.Close()
}

// accept accepts one stream, and closes it when the other side does.
func (s *streamService) accept(ln net.Listener, upload bool, x *transfer, end time.Time) {
	conn, err := ln.Accept()
	switch {
	case err != nil:
		s.t.Error(err)
	case upload:
		x.receive(conn)
		conn.Close()
	default:
		x.send(conn, end)
	}
}

func (c streamCase) check(t *testing.T, x *transfer, killed, end time.Time) {
	t.Helper()
	first := x.resumed(killed, end)
	back := fmt.Sprintf("went on after %.1f s", first.Seconds())
	if first == never {
		back = "did not go on"
	}
	t.Logf("%-28s %-12s %s (seen: %s)", c.name, c.profile.Name, back, c.seen)
	if first < c.least || first > c.most {
		t.Errorf("want %v to %v", c.least, c.most)
	}
	if x.wrong {
		t.Error("wrong bytes came")
	}
}

// TestStreamsEndWithRouter checks that a client's streams end with its router, and that there
// are none after its restart.
func TestStreamsEndWithRouter(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, _ *simnet.Router) {
		server := n.NewRemote(simnet.RemoteConfig{Published: true, Streams: true})
		client := n.NewRemote(simnet.RemoteConfig{Published: true, Streams: true})
		time.Sleep(30 * time.Second)
		ln, err := server.Stack().Listen(testPort)
		if err != nil {
			t.Fatal(err)
		}
		x := &transfer{}
		go func() {
			if conn, err := ln.Accept(); err == nil {
				x.send(conn, time.Now().Add(time.Hour))
			}
		}()
		conn := dialStream(t, client, server.Destination())
		go x.receive(conn)
		time.Sleep(10 * time.Second)
		before := client.Stack()
		client.Router().Kill()
		time.Sleep(time.Second)
		x.mu.Lock()
		if len(x.came) == 0 || x.err == nil {
			t.Errorf("%d messages came, then %v: want some, and an end with the router", len(x.came), x.err)
		}
		x.mu.Unlock()
		n.AgeSessions(simnet.TakeoverAge) // so that the server takes another
		client.Router().Restart()
		time.Sleep(30 * time.Second)
		after := client.Stack()
		if after == before || after == nil {
			t.Fatal("the restarted client has no streams of its own")
		}
		if _, err := after.Dial(t.Context(), streaming.NewRemote(server.Destination()), 0, testPort); err != nil {
			t.Errorf("dial after the restart: %v", err)
		}
		n.Close()
		time.Sleep(time.Second) // until the sender has noticed
	})
}

// newPing returns a packet of the streaming protocol with the flags for an echo, a signature
// and a sender. The payload is longer than Java returns.
func newPing(t *testing.T, keys *i2p.Keys) []byte {
	b := binary.BigEndian.AppendUint32(nil, 0x01020304)
	b = append(b, make([]byte, 14)...)
	b = binary.BigEndian.AppendUint16(b, 1<<3|1<<5|1<<9)
	b = binary.BigEndian.AppendUint16(b, uint16(keys.Destination.Size()+64))
	b = keys.Destination.AppendTo(b)
	signAt := len(b)
	b = append(b, make([]byte, 64)...)
	b = append(b, pingPayload...)
	signature, err := keys.Sign(b)
	if err != nil {
		t.Fatal(err)
	}
	copy(b[signAt:], signature)
	return b
}

var pingPayload = []byte("0123456789abcdef0123456789abcdef and more")

// A pinging is two remotes, one of which was sent a ping.
type pinging struct {
	asker, asked simnet.RemoteConfig
	change       func(ping []byte) // alters the ping before it is sent
	got          []i2cp.Payload    // messages that the asker received
}

func (p *pinging) run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := simnet.New(simnet.Config{Seed: 1})
		defer n.Close()
		p.asker.Published, p.asked.Published = true, true
		p.asker.NoPongs = true
		p.asker.OnMessage = func(m i2cp.Payload) {
			m.Data = bytes.Clone(m.Data)
			p.got = append(p.got, m)
		}
		asker, asked := n.NewRemote(p.asker), n.NewRemote(p.asked)
		time.Sleep(30 * time.Second)
		ping := newPing(t, asker.Keys())
		if p.change != nil {
			p.change(ping)
		}
		if err := asker.Send(asked.Destination().Hash(), 1, 2, i2cp.ProtocolStreaming, ping); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
	})
}

func TestPong(t *testing.T) {
	wrongSignature := func(ping []byte) { ping[len(ping)-len(pingPayload)-1] ^= 1 }
	anonymous := func(ping []byte) { ping[19] &^= 1 << 5 }
	pong := func(ping []byte) { clear(ping[:4]) }
	for _, c := range []struct {
		name   string
		asked  simnet.RemoteConfig
		change func(ping []byte)
		want   bool
	}{
		{"2.45.1", simnet.RemoteConfig{Profile: simnet.I2PD245}, nil, true},
		{"2.58", simnet.RemoteConfig{Profile: simnet.I2PD258}, nil, true},
		{"Java datagrams", simnet.RemoteConfig{Profile: simnet.JavaI2P}, nil, false},
		{"Java streams", simnet.RemoteConfig{Profile: simnet.JavaI2P, Streams: true}, nil, true},
		{"2.45.1 tunnel", simnet.RemoteConfig{Profile: simnet.I2PD245, NoPongs: true}, nil, false},
		{"Java tunnel", simnet.RemoteConfig{Profile: simnet.JavaI2P, Streams: true, NoPongs: true}, nil, false},
		{"2.45.1 wrong signature", simnet.RemoteConfig{Profile: simnet.I2PD245}, wrongSignature, true},
		{"2.58 wrong signature", simnet.RemoteConfig{Profile: simnet.I2PD258}, wrongSignature, true},
		{"Java wrong signature", simnet.RemoteConfig{Profile: simnet.JavaI2P, Streams: true}, wrongSignature, false},
		{"2.45.1 anonymous", simnet.RemoteConfig{Profile: simnet.I2PD245}, anonymous, false},
		{"2.58 pong", simnet.RemoteConfig{Profile: simnet.I2PD258}, pong, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := pinging{asked: c.asked, change: c.change}
			p.run(t)
			if (len(p.got) == 1) != c.want || len(p.got) > 1 {
				t.Fatalf("got %d messages back, want a pong: %v", len(p.got), c.want)
			}
			if c.want {
				checkPong(t, p.got[0], c.asked.Streams)
			}
		})
	}
}

func checkPong(t *testing.T, m i2cp.Payload, java bool) {
	t.Helper()
	want := append([]byte{4: 1, 5: 2, 6: 3, 7: 4, 18: 2, 21: 0}, pingPayload...)
	var from, to uint16
	if java {
		want, from, to = want[:22+32], 2, 1
	}
	if !bytes.Equal(m.Data, want) || m.Protocol != i2cp.ProtocolStreaming || m.FromPort != from || m.ToPort != to {
		t.Errorf("pong %+v, want payload %x from port %d to %d", m, want, from, to)
	}
}

// A ping with another sender than the session's: 2.45.1 answers to that sender.
func TestPingForAnother(t *testing.T) {
	for _, c := range []struct {
		profile simnet.Profile
		want    int
	}{{simnet.I2PD245, 1}, {simnet.I2PD258, 0}} {
		t.Run(c.profile.Name, func(t *testing.T) {
			inNetwork(t, c.profile, func(t *testing.T, n *simnet.Network, _ *simnet.Router) {
				remotes, got := ready(n, c.profile, 3)
				asked, asker, other := remotes[0], remotes[1], remotes[2]
				say(t, asked, other) // now it has its LeaseSet
				time.Sleep(time.Second)
				synctest.Wait()
				before := got[2]
				ping := newPing(t, other.Keys())
				if err := asker.Send(asked.Destination().Hash(), 0, 0, i2cp.ProtocolStreaming, ping); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				synctest.Wait()
				if got[1] != 0 || got[2]-before != c.want {
					t.Errorf("%d pongs to the asker and %d to the other, want 0 and %d", got[1], got[2]-before, c.want)
				}
			})
		})
	}
}
