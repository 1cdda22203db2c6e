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
)

// An ID and a Destination can be used only once at a time, and are free again at the end of
// their session.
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
			t.Error("the answer has another private key")
		}
		second.roundTrip("STREAM CONNECT ID=a DESTINATION=x.i2p", "STREAM STATUS RESULT=I2P_ERROR MESSAGE=*")
		second.expectEOF()
		w.until("gone", func() bool { return w.hosting.Destinations() == 0 })
	})
}

// Sessions with all types of keys that routers accept, and the keys in the reply.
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
				t.Errorf("%s: %v, %v", words, keys, err)
			}
		}
	})
}

// With its connection a session ends, and all that belongs to it. Data that its client has
// written to streams still arrives.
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

// A client that leaves before its session is ready leaves nothing behind.
func TestSessionAbandoned(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		c := w.hello()
		c.send("SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT")
		w.until("begun", func() bool { return w.hosting.Destinations() == 1 })
		c.Close()
		w.until("gone", func() bool { return w.hosting.Destinations() == 0 })
		w.session("STYLE=STREAM ID=a")
	})
}

// If no router is ready in time the client gets an error.
func TestSessionWithoutRouters(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		for _, name := range []string{"member-1", "member-2", "publisher"} {
			w.network.Router(name).Kill()
		}
		c := w.hello()
		began := time.Now()
		c.roundTrip("SESSION CREATE STYLE=STREAM ID=a DESTINATION=TRANSIENT", "SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no router was ready*")
		if took := time.Since(began); took > 4*time.Minute {
			t.Errorf("it took %v", took)
		}
		c.roundTrip("PING", "PONG")
	})
}

// The client of a lost session gets an error.
func TestSessionLost(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		c := w.session("STYLE=STREAM ID=a")
		w.hosting.Close()
		if line := c.line(); !strings.HasPrefix(line, "SESSION STATUS RESULT=I2P_ERROR MESSAGE=") {
			t.Errorf("got %q", line)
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
			t.Errorf("%+v", s)
		}
	})
}

// Java closes connections that do not answer a PING. Here those with a session stay open if
// they have never used PING; the others are closed.
func TestPings(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		idle, answers := w.hello(), w.hello()
		idle.roundTrip("PING", "PONG")
		answers.roundTrip("PING", "PONG")
		session, knows := w.session("STYLE=STREAM ID=a"), w.session("STYLE=STREAM ID=b")
		knows.roundTrip("PING", "PONG")
		old := w.connect()
		old.roundTrip("HELLO VERSION MAX=3.1", "HELLO REPLY RESULT=OK VERSION=3.1")
		old.roundTrip("PING", "PONG")
		began := time.Now()
		for _, c := range []*client{answers, session, knows, idle} {
			if line := c.line(); !strings.HasPrefix(line, "PING ") {
				t.Errorf("got %q", line)
			}
		}
		if took := time.Since(began).Round(time.Second); took != 3*time.Minute {
			t.Errorf("asked after %v", took)
		}
		answers.send("PONG")
		for _, c := range []*client{idle, knows} {
			if line := c.line(); !strings.HasPrefix(line, "SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no PONG") {
				t.Errorf("got %q", line)
			}
			c.expectEOF()
		}
		time.Sleep(time.Second)
		if line := answers.line(); !strings.HasPrefix(line, "PING ") {
			t.Errorf("got %q", line)
		}
		answers.roundTrip("PING a", "PONG a")
		session.roundTrip("PING b", "PONG b")
		old.roundTrip("PING c", "PONG c")
	})
}

// A client that does not begin in time gets a reason and is closed.
func TestHelloTime(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		mute, half, one := w.connect(), w.connect(), w.hello()
		half.Write([]byte("HELLO VER"))
		for _, c := range []*client{mute, half} {
			if line := c.line(); line != `HELLO REPLY RESULT=I2P_ERROR MESSAGE="no command in 1m0s"` {
				t.Errorf("got %q", line)
			}
			c.expectEOF()
		}
		if line := one.line(); line != `SESSION STATUS RESULT=I2P_ERROR MESSAGE="no command in 1m0s"` {
			t.Errorf("got %q", line)
		}
		one.expectEOF()
	})
}

// Many idle connections, long lines and garbage do not keep new clients out.
func TestConnLimiter(t *testing.T) {
	inWorld(t, func(c *Config) { c.Limits.Young = 10; c.Limits.Conns = 20 }, func(w *world) {
		var crowd []*client
		greeted := w.hello() // and no command yet
		for range 30 {
			crowd = append(crowd, w.connect())
			synctest.Wait()
		}
		c := w.hello()
		c.roundTrip("PING", "PONG")
		crowd[0].line()
		crowd[0].expectEOF()
		greeted.roundTrip("PING", "PONG")
		if s := w.bridge.Status(); s.Evicted < 20 || s.Conns > 20 {
			t.Errorf("%+v", s)
		}
		long := w.hello()
		if _, err := long.Write([]byte("PING " + strings.Repeat("x", 9000))); err != nil {
			t.Fatal(err)
		}
		if line := long.line(); !strings.HasPrefix(line, "SESSION STATUS RESULT=I2P_ERROR MESSAGE=") {
			t.Errorf("got %.100q", line)
		}
		long.expectEOF()
		for _, rubbish := range []string{"\x00\x01\x02\n", "\n\n\n\xff\n", "=\n", "GET / HTTP/1.1\r\n\r\n"} {
			c := w.connect()
			c.Write([]byte(rubbish))
			if line := c.line(); !strings.HasPrefix(line, "HELLO REPLY RESULT=I2P_ERROR MESSAGE=") {
				t.Errorf("%q: got %.100q", rubbish, line)
			}
			c.expectEOF()
		}
		c.roundTrip("PING", "PONG")
	})
}

// A client above the limit gets an error, and is accepted after another has left.
func TestConnsTaken(t *testing.T) {
	inWorld(t, func(c *Config) { c.Limits.Conns = 2 }, func(w *world) {
		first, second := w.hello(), w.hello()
		first.roundTrip("PING", "PONG")
		second.roundTrip("PING", "PONG")
		c := w.connect()
		if line := c.line(); line != `HELLO REPLY RESULT=I2P_ERROR MESSAGE="all 2 connections are in use; close some"` {
			t.Errorf("got %q", line)
		}
		c.expectEOF()
		first.Close()
		synctest.Wait()
		w.hello().roundTrip("PING", "PONG")
		if n := w.bridge.Status().RefusedConns; n != 1 {
			t.Errorf("%d refused", n)
		}
	})
}

// After the reply to QUIT the session's ID is free.
func TestQuitFreesTheID(t *testing.T) {
	var bridge *Bridge
	var free []bool // at each answer to QUIT
	overhear := func(cfg *Config) {
		cfg.Listeners[0] = overheard{cfg.Listeners[0], func(line []byte) {
			if bytes.HasPrefix(line, []byte("QUIT STATUS")) {
				free = append(free, bridge.sessions.find("", "a") == nil)
			}
		}}
	}
	inWorld(t, overhear, func(w *world) {
		bridge = w.bridge
		c := w.session("STYLE=STREAM ID=a")
		c.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
		if !slices.Equal(free, []bool{true}) {
			t.Errorf("free when it is answered: %v", free)
		}
	})
}

// An overheard listener's connections report the bridge's output before they send it.
type overheard struct {
	net.Listener
	said func(line []byte)
}

func (l overheard) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return overheardConn{conn, l.said}, err
}

type overheardConn struct {
	net.Conn
	said func(line []byte)
}

func (c overheardConn) Write(line []byte) (int, error) {
	c.said(line)
	return c.Conn.Write(line)
}

// Clients wait for their turn for RSA keys, and can leave meanwhile; other clients do not wait.
func TestMakeKeysInTurn(t *testing.T) {
	slowKeys <- struct{}{}
	defer func() { <-slowKeys }()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, name := range []string{"4", "rsa_sha512_4096"} {
		if keys, err := makeKeys(ctx, name); sam.ResultOf(err) != sam.ResultI2PError || keys != nil {
			t.Errorf("%s: %v, %v", name, keys, err)
		}
	}
	for name, want := range map[string]i2p.SigType{"": i2p.SigEd25519, "1": i2p.SigECDSAP256} {
		if keys, err := makeKeys(ctx, name); err != nil || keys.SigType() != want {
			t.Errorf("%q: %v, %v", name, keys, err)
		}
	}
}

// A session that comes back with its keys can be reached at once by an earlier peer, and
// accepts at once: streams and datagrams.
func TestSessionReturns(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.session("STYLE=STREAM ID=friend")
		friend := w.session("STYLE=DATAGRAM ID=pen-friend")
		server, letters := w.hello(), w.hello()
		keys := server.session("STYLE=STREAM ID=a inbound.nickname=a")
		letterKeys := letters.session("STYLE=DATAGRAM ID=d")
		dest, letterDest := w.destOf("a"), w.destOf("d")
		meet := func(id string) {
			t.Helper()
			began := time.Now()
			in := w.accept(id)
			out := w.stream("friend", dest)
			in.line()
			out.transfer(in, "hello")
			friend.send("DATAGRAM SEND SIZE=5 DESTINATION=" + letterDest + "\nhello")
			letters.line()
			letters.expect("hello")
			if took := time.Since(began); id != "a" && took > 2*time.Second {
				t.Errorf("to %s it took %v", id, took)
			}
			in.Close()
			out.Close()
		}
		meet("a")
		for n := range 3 {
			time.Sleep(time.Duration(n) * 40 * time.Second)
			server.Close()
			letters.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
			id := fmt.Sprint("a", n)
			server, letters = w.hello(), w.hello()
			server.session("STYLE=STREAM ID=" + id + " inbound.nickname=" + id + " DESTINATION=" + keys)
			letters.session("STYLE=DATAGRAM ID=d DESTINATION=" + letterKeys)
			meet(id)
		}
	})
}

// A Destination without a session refuses streams, is closed if others need its place, and ends
// after a while.
func TestDestinationIsKept(t *testing.T) {
	(&world{maxDests: 2}).inBubble(t, nil, func(w *world) {
		kept := func() bool {
			w.bridge.sessions.mu.Lock()
			defer w.bridge.sessions.mu.Unlock()
			return len(w.bridge.sessions.kept) == 1
		}
		w.session("STYLE=STREAM ID=a")
		begin := func() (keys string) {
			c := w.hello()
			keys = c.session("STYLE=STREAM ID=b")
			w.accept("b")
			defer c.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
			return keys + " " + w.destOf("b")
		}
		var keys, dest string
		fmt.Sscan(begin(), &keys, &dest)
		w.until("kept", kept)
		w.hello().roundTrip("STREAM CONNECT ID=a DESTINATION="+dest, "STREAM STATUS RESULT=CANT_REACH_PEER*")
		other := w.hello()
		other.session("STYLE=STREAM ID=b inbound.length=1 DESTINATION=" + keys) // not as it was
		other.roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye")
		begin()
		w.until("kept again", kept)
		w.session("STYLE=STREAM ID=c").roundTrip("QUIT", "QUIT STATUS RESULT=OK MESSAGE=bye") // takes its place
		begin()
		time.Sleep(130 * time.Second)
		if n := w.hosting.Destinations(); n != 1 {
			t.Errorf("%d Destinations are left", n)
		}
	})
}

// A stream of the bridge goes on when the router that carries it is killed, whichever side
// began it; its client notices nothing.
func TestSurvival(t *testing.T) {
	for _, killed := range []string{"member-1", "member-2"} {
		for begins, begin := range map[string]func(*world) io.ReadWriter{"the client": clientBegins, "the remote": remoteBegins} {
			t.Run(begins+" loses "+killed, func(t *testing.T) {
				inWorld(t, nil, func(w *world) {
					w.survives(begin(w), killed)
				})
			})
		}
	}
}

func clientBegins(w *world) io.ReadWriter {
	remote := w.network.Remote()
	w.t.Cleanup(remote.Close)
	ln, err := remote.Stack().Listen(0)
	if err != nil {
		w.t.Fatal(err)
	}
	go func() {
		if nc, err := ln.Accept(); err == nil {
			io.Copy(nc, nc)
		}
	}()
	w.session("STYLE=STREAM ID=a")
	return w.stream("a", remote.Destination().Base64())
}

func remoteBegins(w *world) io.ReadWriter {
	remote := w.network.Remote()
	w.t.Cleanup(remote.Close)
	w.session("STYLE=STREAM ID=a")
	in := w.accept("a")
	nc, err := remote.DialContext(w.t.Context(), "", w.bridge.sessions.find("", "a").Hosted.Keys().Destination.Base32())
	if err != nil {
		w.t.Fatal(err)
	}
	in.line()
	go io.Copy(in, in.r)
	return struct{ net.Conn }{nc}
}

// survives sends over an echoing stream before and after the loss of a router.
func (w *world) survives(echo io.ReadWriter, killed string) {
	w.t.Helper()
	ask := func(text string) time.Duration {
		w.t.Helper()
		began, got := time.Now(), make([]byte, len(text))
		io.WriteString(echo, text)
		if _, err := io.ReadFull(echo, got); err != nil || string(got) != text {
			w.t.Fatalf("%s: %q, %v", text, got, err)
		}
		return time.Since(began)
	}
	// Stock routers keep a session for its first two minutes: see docs/limits.md.
	for range 15 {
		ask("still there")
		time.Sleep(10 * time.Second)
	}
	w.network.Router(killed).Kill()
	if took := ask("after the loss"); took > 10*time.Second {
		w.t.Errorf("it went on after %v", took)
	} else {
		w.t.Logf("it went on after %v", took.Round(time.Millisecond))
	}
	ask("later")
}

// Streams go to the subsession with their port, or to the one for all ports.
func TestPrimary(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		p := w.session("STYLE=MASTER ID=p")
		for _, d := range []struct{ say, want string }{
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
			p.roundTrip("SESSION ADD "+d.say, "SESSION STATUS RESULT="+d.want)
		}
		w.session("STYLE=STREAM ID=a")
		to := w.destOf("web")
		web, all := w.accept("web"), w.accept("all")
		out := w.hello()
		out.roundTrip("STREAM CONNECT ID=a TO_PORT=9 DESTINATION="+to, "STREAM STATUS RESULT=OK")
		if line := all.line(); !strings.HasSuffix(line, " FROM_PORT=0 TO_PORT=9") {
			t.Errorf("got %q", line)
		}
		out2 := w.hello()
		out2.roundTrip("STREAM CONNECT ID=a TO_PORT=80 DESTINATION="+to, "STREAM STATUS RESULT=OK")
		if line := web.line(); !strings.HasSuffix(line, " FROM_PORT=0 TO_PORT=80") {
			t.Errorf("got %q", line)
		}
		out.transfer(all, "nine")
		out2.transfer(web, "eighty")

		pending := w.accept("web")
		w.session("STYLE=STREAM ID=c")
		other := w.accept("c")
		w.stream("all", w.destOf("c"))
		if line := other.line(); !strings.HasSuffix(line, " FROM_PORT=7 TO_PORT=0") {
			t.Errorf("got %q", line)
		}
		p.roundTrip("SESSION REMOVE ID=web", "SESSION STATUS RESULT=OK ID=web MESSAGE=\"REMOVE web\"")
		p.roundTrip("SESSION REMOVE ID=web", "SESSION STATUS RESULT=INVALID_ID ID=web MESSAGE=*")
		pending.expectEOF()
		web.expectReset()
		out.transfer(all, "still nine")
		p.roundTrip("SESSION ADD STYLE=STREAM ID=web FROM_PORT=80", "SESSION STATUS RESULT=OK*")
		p.Close()
		all.expectReset()
		w.until("gone", func() bool { return w.bridge.sessions.find("", "web") == nil })
		w.hello().roundTrip("STREAM ACCEPT ID=web", "STREAM STATUS RESULT=INVALID_ID*")
	})
}

// Only a PRIMARY session, on its own connection, has subsessions.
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
