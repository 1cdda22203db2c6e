package sambridge

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/test/switches"
)

// TestSessionNames checks that an ID or a Destination can be used by only one session at a time,
// and is available again when that session closes.
func TestSessionNames(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		first := w.hello()
		keys := first.session("STYLE=STREAM ID=a")
		first.roundTrip("SESSION CREATE STYLE=STREAM ID=b DESTINATION=TRANSIENT", "SESSION STATUS RESULT=I2P_ERROR MESSAGE=*")
		second := w.hello()
		second.roundTrip("SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT", "SESSION STATUS RESULT=DUPLICATED_ID MESSAGE=*")
		second.roundTrip("SESSION CREATE STYLE=STREAM ID=b DESTINATION="+keys, "SESSION STATUS RESULT=DUPLICATED_DEST MESSAGE=*")
		first.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
		if got := second.session("STYLE=STREAM ID=a DESTINATION=" + keys); got != keys {
			t.Error("SESSION CREATE with existing keys replied with a different private key")
		}
		second.roundTrip("STREAM CONNECT ID=a DESTINATION=x.i2p", "STREAM STATUS RESULT=I2P_ERROR MESSAGE=*")
		second.expectEOF()
		w.until("the Destination is closed", func() bool { return w.hosting.Destinations() == 0 })
	})
}

// TestSessionKeys checks that sessions can be created with key types that the routers accept, and
// that the reply contains the keys.
func TestSessionKeys(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		for words, want := range map[string]i2p.SigType{
			"ID=a":                                  i2p.SigEd25519,
			"ID=b SIGNATURE_TYPE=7":                 i2p.SigEd25519,
			"ID=c SIGNATURE_TYPE=ecdsa_sha256_p256": i2p.SigECDSAP256,
		} {
			text := w.hello().session("STYLE=STREAM " + words)
			keys, err := i2p.ParseKeysBase64(text)
			if err != nil || keys.Destination.SigType() != want {
				t.Errorf("%s: keys = %v, %v; want type %v", words, keys, err, want)
			}
		}
	})
}

// TestSessionEnds checks that closing the control connection closes the session and everything that
// belongs to it, and that data already written to its streams is still delivered.
func TestSessionEnds(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		b := w.session("STYLE=STREAM ID=b")
		waiting := w.accept("b")
		in := w.accept("b")
		w.session("STYLE=STREAM ID=a")
		one, two := w.stream("a", w.destOf("b")), w.stream("a", w.destOf("b"))
		waiting.line()
		in.line()
		pending, forwarding := w.accept("b"), w.hello()
		forwarding.roundTrip("STREAM FORWARD ID=b PORT=5", "STREAM STATUS RESULT=I2P_ERROR*")
		waiting.send(strings.Repeat("the rest ", 1000))
		waiting.Close()
		b.Close()
		one.expect(strings.Repeat("the rest ", 1000))
		pending.expectEOF()
		two.expectReset()
		in.expectReset()
		w.hello().roundTrip("STREAM ACCEPT ID=b", "STREAM STATUS RESULT=INVALID_ID*")
	})
}

// TestSessionAbandoned checks that a client that disconnects before its session is ready leaves
// nothing behind.
func TestSessionAbandoned(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		c := w.hello()
		c.send("SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT")
		w.until("the Destination is created", func() bool { return w.hosting.Destinations() == 1 })
		c.Close()
		w.until("the Destination is closed", func() bool { return w.hosting.Destinations() == 0 })
		w.session("STYLE=STREAM ID=a")
	})
}

// TestSessionWithoutRouters checks that the client gets an error if no router is ready in time.
func TestSessionWithoutRouters(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		for _, name := range []string{"member-1", "member-2", "publisher"} {
			w.network.Router(name).Kill()
		}
		c := w.hello()
		start := time.Now()
		c.roundTrip("SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT", "SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no router was ready*")
		if took := time.Since(start); took > 4*time.Minute {
			t.Errorf("SESSION CREATE failed after %v, want at most 4m", took)
		}
		c.roundTrip("PING", "PONG")
	})
}

// TestSessionLost checks that the client gets an error when its session is lost.
func TestSessionLost(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		c := w.session("STYLE=STREAM ID=a")
		w.hosting.Close()
		if line := c.line(); !strings.HasPrefix(line, "SESSION STATUS RESULT=I2P_ERROR MESSAGE=") {
			t.Errorf("after the session was lost: got %q, want SESSION STATUS with I2P_ERROR", line)
		}
		c.expectEOF()
	})
}

func TestQuotas(t *testing.T) {
	inWorld(t, func(c *Config) { c.Limits.Streams = 2; c.Limits.Subsessions = 2 }, func(w *world) {
		w.session("STYLE=STREAM ID=b")
		w.session("STYLE=STREAM ID=a")
		for range 2 {
			in := w.accept("b")
			w.stream("a", w.destOf("b"))
			in.line()
		}
		c := w.hello()
		c.roundTrip("STREAM CONNECT ID=a DESTINATION="+w.destOf("b"), "STREAM STATUS RESULT=I2P_ERROR MESSAGE=*")
		p := w.session("STYLE=PRIMARY ID=p")
		p.roundTrip("SESSION ADD STYLE=STREAM ID=1 FROM_PORT=1", "SESSION STATUS RESULT=OK ID=1 MESSAGE=\"ADD 1\"")
		p.roundTrip("SESSION ADD STYLE=STREAM ID=2 FROM_PORT=2", "SESSION STATUS RESULT=OK*")
		p.roundTrip("SESSION ADD STYLE=STREAM ID=3 FROM_PORT=3", "SESSION STATUS RESULT=I2P_ERROR*")
		s := w.bridge.Status()
		if s.Sessions["STREAM"] != 4 || s.Sessions["PRIMARY"] != 1 || s.Streams != 4 || s.Created != 3 {
			t.Errorf("Status() = %+v, want 4 STREAM sessions, 1 PRIMARY session, 4 streams and 3 created", s)
		}
	})
}

// TestPings checks which idle connections are closed. Java I2P closes every connection that does
// not answer a PING. The bridge keeps a connection that has a session and has never used PING, and
// closes the others.
func TestPings(t *testing.T) {
	switches.SkipUnlessSlow(t)
	inWorld(t, nil, func(w *world) {
		idle, responsive := w.hello(), w.hello()
		idle.roundTrip("PING", "PONG")
		responsive.roundTrip("PING", "PONG")
		session, usesPing := w.session("STYLE=STREAM ID=a"), w.session("STYLE=STREAM ID=b")
		usesPing.roundTrip("PING", "PONG")
		old := w.connect()
		old.roundTrip("HELLO VERSION MAX=3.1", "HELLO REPLY RESULT=OK VERSION=3.1")
		old.roundTrip("PING", "PONG")
		start := time.Now()
		for _, c := range []*client{responsive, session, usesPing, idle} {
			if line := c.line(); !strings.HasPrefix(line, "PING ") {
				t.Errorf("got %q, want a PING", line)
			}
		}
		if took := time.Since(start).Round(time.Second); took != 3*time.Minute {
			t.Errorf("the PINGs arrived after %v, want 3m", took)
		}
		responsive.send("PONG")
		for _, c := range []*client{idle, usesPing} {
			if line := c.line(); !strings.HasPrefix(line, "SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no PONG") {
				t.Errorf("got %q, want the \"no PONG\" error", line)
			}
			c.expectEOF()
		}
		time.Sleep(time.Second)
		if line := responsive.line(); !strings.HasPrefix(line, "PING ") {
			t.Errorf("got %q, want another PING", line)
		}
		responsive.roundTrip("PING a", "PONG a")
		session.roundTrip("PING b", "PONG b")
		old.roundTrip("PING c", "PONG c")
	})
}

// TestHelloTime checks that a client that sends no command in time is told why and disconnected.
func TestHelloTime(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		silent, partial, helloOnly := w.connect(), w.connect(), w.hello()
		partial.Write([]byte("HELLO VER"))
		for _, c := range []*client{silent, partial} {
			if line := c.line(); line != `HELLO REPLY RESULT=I2P_ERROR MESSAGE="no command in 1m0s"` {
				t.Errorf("got %q, want HELLO REPLY with the timeout error", line)
			}
			c.expectEOF()
		}
		if line := helloOnly.line(); line != `SESSION STATUS RESULT=I2P_ERROR MESSAGE="no command in 1m0s"` {
			t.Errorf("got %q, want SESSION STATUS with the timeout error", line)
		}
		helloOnly.expectEOF()
	})
}

// TestConnLimiter checks that many idle connections, long lines and garbage do not lock out new
// clients.
func TestConnLimiter(t *testing.T) {
	inWorld(t, func(c *Config) { c.Limits.Young = 10; c.Limits.Conns = 20 }, func(w *world) {
		var idle []*client
		greeted := w.hello() // has sent HELLO but no other command
		for range 30 {
			idle = append(idle, w.connect())
			synctest.Wait()
		}
		c := w.hello()
		c.roundTrip("PING", "PONG")
		idle[0].line()
		idle[0].expectEOF()
		greeted.roundTrip("PING", "PONG")
		if s := w.bridge.Status(); s.Evicted < 20 || s.Conns > 20 {
			t.Errorf("Status() = %+v, want at least 20 evicted and at most 20 connections", s)
		}
		long := w.hello()
		if _, err := long.Write([]byte("PING " + strings.Repeat("x", 9000))); err != nil {
			t.Fatal(err)
		}
		if line := long.line(); !strings.HasPrefix(line, "SESSION STATUS RESULT=I2P_ERROR MESSAGE=") {
			t.Errorf("reply to a long line = %.100q, want I2P_ERROR", line)
		}
		long.expectEOF()
		for _, garbage := range []string{"\x00\x01\x02\n", "\n\n\n\xff\n", "=\n", "GET / HTTP/1.1\r\n\r\n"} {
			c := w.connect()
			c.Write([]byte(garbage))
			if line := c.line(); !strings.HasPrefix(line, "HELLO REPLY RESULT=I2P_ERROR MESSAGE=") {
				t.Errorf("reply to %q = %.100q, want I2P_ERROR", garbage, line)
			}
			c.expectEOF()
		}
		c.roundTrip("PING", "PONG")
	})
}

// TestConnsTaken checks that a client over the connection limit gets an error, and is accepted
// after another client has disconnected.
func TestConnsTaken(t *testing.T) {
	inWorld(t, func(c *Config) { c.Limits.Conns = 2 }, func(w *world) {
		first, second := w.hello(), w.hello()
		first.roundTrip("PING", "PONG")
		second.roundTrip("PING", "PONG")
		c := w.connect()
		if line := c.line(); line != `HELLO REPLY RESULT=I2P_ERROR MESSAGE="all 2 connections are in use; close some"` {
			t.Errorf("got %q, want the connection limit error", line)
		}
		c.expectEOF()
		first.Close()
		synctest.Wait()
		w.hello().roundTrip("PING", "PONG")
		if n := w.bridge.Status().RefusedConns; n != 1 {
			t.Errorf("RefusedConns = %d, want 1", n)
		}
	})
}

// TestQuitFreesTheID checks that the session's ID is free by the time QUIT is answered.
func TestQuitFreesTheID(t *testing.T) {
	var bridge *Bridge
	var free []bool // whether the ID was free at each reply to QUIT
	installHook := func(cfg *Config) {
		cfg.Listeners[0] = hookListener{cfg.Listeners[0], func(line []byte) {
			if bytes.HasPrefix(line, []byte("QUIT STATUS")) {
				free = append(free, bridge.sessions.find("", "a") == nil)
			}
		}}
	}
	inWorld(t, installHook, func(w *world) {
		bridge = w.bridge
		c := w.session("STYLE=STREAM ID=a")
		c.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
		if !slices.Equal(free, []bool{true}) {
			t.Errorf("ID free at the reply to QUIT = %v, want [true]", free)
		}
	})
}

// A hookListener is a listener whose connections pass the bridge's output to onWrite before sending
// it.
type hookListener struct {
	net.Listener
	onWrite func(line []byte)
}

func (l hookListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return hookConn{conn, l.onWrite}, err
}

type hookConn struct {
	net.Conn
	onWrite func(line []byte)
}

func (c hookConn) Write(line []byte) (int, error) {
	c.onWrite(line)
	return c.Conn.Write(line)
}

// TestMakeKeysInTurn checks that RSA key generation is serialised and that a waiting client can
// cancel, while other key types do not wait.
func TestMakeKeysInTurn(t *testing.T) {
	rsaKeygenSlots <- struct{}{}
	defer func() { <-rsaKeygenSlots }()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, name := range []string{"4", "rsa_sha512_4096"} {
		if keys, err := makeKeys(ctx, name); sam.ResultOf(err) != sam.ResultI2PError || keys != nil {
			t.Errorf("makeKeys(%s) = %v, %v; want I2P_ERROR", name, keys, err)
		}
	}
	for name, want := range map[string]i2p.SigType{"": i2p.SigEd25519, "1": i2p.SigECDSAP256} {
		if keys, err := makeKeys(ctx, name); err != nil || keys.SigType() != want {
			t.Errorf("makeKeys(%q) = %v, %v; want type %v", name, keys, err, want)
		}
	}
}

// TestSessionReturns checks that a session that is recreated with the same keys immediately accepts
// streams and datagrams from an earlier peer.
func TestSessionReturns(t *testing.T) {
	switches.SkipUnlessSlow(t)
	inWorld(t, nil, func(w *world) {
		w.session("STYLE=STREAM ID=peer")
		datagramPeer := w.session("STYLE=DATAGRAM ID=datagram-peer")
		server, datagrams := w.hello(), w.hello()
		keys := server.session("STYLE=STREAM ID=a inbound.nickname=a")
		datagramKeys := datagrams.session("STYLE=DATAGRAM ID=d")
		dest, datagramDest := w.destOf("a"), w.destOf("d")
		exchange := func(id string) {
			t.Helper()
			start := time.Now()
			in := w.accept(id)
			out := w.stream("peer", dest)
			in.line()
			out.transfer(in, "hello")
			datagramPeer.send("DATAGRAM SEND SIZE=5 DESTINATION=" + datagramDest + "\nhello")
			datagrams.line()
			datagrams.expect("hello")
			if took := time.Since(start); id != "a" && took > 2*time.Second {
				t.Errorf("exchange with session %s took %v, want at most 2s", id, took)
			}
			in.Close()
			out.Close()
		}
		exchange("a")
		for n := range 3 {
			time.Sleep(time.Duration(n) * 40 * time.Second)
			server.Close()
			datagrams.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
			id := fmt.Sprint("a", n)
			server, datagrams = w.hello(), w.hello()
			server.session("STYLE=STREAM ID=" + id + " inbound.nickname=" + id + " DESTINATION=" + keys)
			datagrams.session("STYLE=DATAGRAM ID=d DESTINATION=" + datagramKeys)
			exchange(id)
		}
	})
}

// TestDestinationIsKept checks that a Destination that is kept after its session closes refuses
// streams, is closed when another session needs its slot, and eventually expires.
func TestDestinationIsKept(t *testing.T) {
	(&world{maxDests: 2}).inBubble(t, nil, func(w *world) {
		kept := func() bool {
			w.bridge.sessions.mu.Lock()
			defer w.bridge.sessions.mu.Unlock()
			return len(w.bridge.sessions.kept) == 1
		}
		w.session("STYLE=STREAM ID=a")
		openAndQuit := func() (keys string) {
			c := w.hello()
			keys = c.session("STYLE=STREAM ID=b")
			w.accept("b")
			defer c.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
			return keys + " " + w.destOf("b")
		}
		var keys, dest string
		fmt.Sscan(openAndQuit(), &keys, &dest)
		w.until("the Destination is kept", kept)
		w.hello().roundTrip("STREAM CONNECT ID=a DESTINATION="+dest, "STREAM STATUS RESULT=CANT_REACH_PEER*")
		other := w.hello()
		other.session("STYLE=STREAM ID=b inbound.length=1 DESTINATION=" + keys) // with different options
		other.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
		openAndQuit()
		w.until("the Destination is kept again", kept)
		w.session("STYLE=STREAM ID=c").roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye") // takes the slot of the kept Destination
		openAndQuit()
		time.Sleep(130 * time.Second)
		if n := w.hosting.Destinations(); n != 1 {
			t.Errorf("got %d Destinations after the kept one should have expired, want 1", n)
		}
	})
}

// TestSurvival checks that a stream survives the loss of the router that carries it, whichever side
// opened it, without the client noticing.
func TestSurvival(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, killed := range []string{"member-1", "member-2"} {
		for opener, openStream := range map[string]func(*world) io.ReadWriter{"outbound": openOutbound, "inbound": openInbound} {
			t.Run(opener+" stream loses "+killed, func(t *testing.T) {
				inWorld(t, nil, func(w *world) {
					w.checkSurvives(openStream(w), killed)
				})
			})
		}
	}
}

func openOutbound(w *world) io.ReadWriter {
	peer := w.network.Remote()
	w.t.Cleanup(peer.Close)
	ln, err := peer.Stack().Listen(0)
	if err != nil {
		w.t.Fatal(err)
	}
	go func() {
		if nc, err := ln.Accept(); err == nil {
			io.Copy(nc, nc)
		}
	}()
	w.session("STYLE=STREAM ID=a")
	return w.stream("a", peer.Destination().Base64())
}

func openInbound(w *world) io.ReadWriter {
	peer := w.network.Remote()
	w.t.Cleanup(peer.Close)
	w.session("STYLE=STREAM ID=a")
	in := w.accept("a")
	nc, err := peer.DialContext(w.t.Context(), "", w.bridge.sessions.find("", "a").Hosted.Keys().Destination.Base32())
	if err != nil {
		w.t.Fatal(err)
	}
	in.line()
	go io.Copy(in, in.r)
	return struct{ net.Conn }{nc}
}

// checkSurvives checks that an echo stream works both before and after the named router is killed.
func (w *world) checkSurvives(echo io.ReadWriter, killed string) {
	w.t.Helper()
	roundTrip := func(text string) time.Duration {
		w.t.Helper()
		start, got := time.Now(), make([]byte, len(text))
		io.WriteString(echo, text)
		if _, err := io.ReadFull(echo, got); err != nil || string(got) != text {
			w.t.Fatalf("echo of %q = %q, %v; want the same text", text, got, err)
		}
		return time.Since(start)
	}
	// Stock routers keep a session for its first two minutes: see docs/sam-protocol.md.
	for range 15 {
		roundTrip("still there")
		time.Sleep(10 * time.Second)
	}
	w.network.Router(killed).Kill()
	if took := roundTrip("after the loss"); took > 10*time.Second {
		w.t.Errorf("the stream resumed after %v, want at most 10s", took)
	} else {
		w.t.Logf("the stream resumed after %v", took.Round(time.Millisecond))
	}
	roundTrip("later")
}

// TestPrimary checks that a stream goes to the subsession for its port, or else to the subsession
// for all ports.
func TestPrimary(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		p := w.session("STYLE=MASTER ID=p")
		for _, d := range []struct{ args, want string }{
			{"STYLE=STREAM ID=web FROM_PORT=80", "OK ID=web MESSAGE=\"ADD web\""},
			{"STYLE=STREAM ID=all FROM_PORT=7 LISTEN_PORT=0", "OK ID=all MESSAGE=\"ADD all\""},
			{"STYLE=STREAM ID=again FROM_PORT=80", "I2P_ERROR ID=again MESSAGE=*"},
			{"STYLE=STREAM ID=again", "I2P_ERROR ID=again MESSAGE=*"},
			{"STYLE=STREAM ID=again FROM_PORT=81 LISTEN_PORT=82", "I2P_ERROR ID=again MESSAGE=*"},
			{"STYLE=STREAM ID=again PORT=81", "I2P_ERROR ID=again MESSAGE=*"},
			{"STYLE=STREAM ID=web FROM_PORT=81", "DUPLICATED_ID ID=web MESSAGE=*"},
			{"STYLE=STREAM ID=p FROM_PORT=81", "DUPLICATED_ID ID=p MESSAGE=*"},
			{"STYLE=STREAM ID=again FROM_PORT=81 DESTINATION=TRANSIENT", "I2P_ERROR ID=again MESSAGE=*"},
			{"STYLE=PRIMARY ID=again", "I2P_ERROR ID=again MESSAGE=*"},
			{"STYLE=RAW ID=again PORT=5 LISTEN_PROTOCOL=6", "I2P_ERROR ID=again MESSAGE=*"},
			{"STYLE=RAW ID=again PORT=5 HOST=127.0.0.1 LISTEN_PORT=70000", "I2P_ERROR ID=again MESSAGE=*"},
		} {
			p.roundTrip("SESSION ADD "+d.args, "SESSION STATUS RESULT="+d.want)
		}
		w.session("STYLE=STREAM ID=a")
		to := w.destOf("web")
		web, all := w.accept("web"), w.accept("all")
		out := w.hello()
		out.roundTrip("STREAM CONNECT ID=a TO_PORT=9 DESTINATION="+to, "STREAM STATUS RESULT=OK")
		if line := all.line(); !strings.HasSuffix(line, " FROM_PORT=0 TO_PORT=9") {
			t.Errorf("ACCEPT got %q, want FROM_PORT=0 TO_PORT=9", line)
		}
		out2 := w.hello()
		out2.roundTrip("STREAM CONNECT ID=a TO_PORT=80 DESTINATION="+to, "STREAM STATUS RESULT=OK")
		if line := web.line(); !strings.HasSuffix(line, " FROM_PORT=0 TO_PORT=80") {
			t.Errorf("ACCEPT got %q, want FROM_PORT=0 TO_PORT=80", line)
		}
		out.transfer(all, "nine")
		out2.transfer(web, "eighty")

		pending := w.accept("web")
		w.session("STYLE=STREAM ID=c")
		other := w.accept("c")
		w.stream("all", w.destOf("c"))
		if line := other.line(); !strings.HasSuffix(line, " FROM_PORT=7 TO_PORT=0") {
			t.Errorf("ACCEPT got %q, want FROM_PORT=7 TO_PORT=0", line)
		}
		p.roundTrip("SESSION REMOVE ID=web", "SESSION STATUS RESULT=OK ID=web MESSAGE=\"REMOVE web\"")
		p.roundTrip("SESSION REMOVE ID=web", "SESSION STATUS RESULT=INVALID_ID ID=web MESSAGE=*")
		pending.expectEOF()
		web.expectReset()
		out.transfer(all, "still nine")
		p.roundTrip("SESSION ADD STYLE=STREAM ID=web FROM_PORT=80", "SESSION STATUS RESULT=OK*")
		p.Close()
		all.expectReset()
		w.until("the subsession is removed", func() bool { return w.bridge.sessions.find("", "web") == nil })
		w.hello().roundTrip("STREAM ACCEPT ID=web", "STREAM STATUS RESULT=INVALID_ID*")
	})
}

// TestPrimaryOnly checks that subsessions can be added and removed only on the control connection
// of a PRIMARY session.
func TestPrimaryOnly(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.session("STYLE=PRIMARY ID=p")
		s := w.session("STYLE=STREAM ID=s")
		for _, c := range []*client{s, w.hello()} {
			c.roundTrip("SESSION ADD STYLE=STREAM ID=x", "SESSION STATUS RESULT=I2P_ERROR ID=x MESSAGE=\"Not a PRIMARY*")
			c.roundTrip("SESSION REMOVE ID=x", "SESSION STATUS RESULT=I2P_ERROR ID=x MESSAGE=\"Not a PRIMARY*")
		}
	})
}
