package sam

import (
	"bytes"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestCloseSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newTestServer(t, h)
		a, b := attachLineClient(t, dial(s), "a", ""), attachLineClient(t, dial(s), "b", "")
		h.down.Store(true)
		s.CloseSessions("the router died")
		for _, k := range []*lineClient{a, b} {
			k.expect(`SESSION STATUS RESULT=I2P_ERROR MESSAGE="the router died"`)
		}
		a.expectClosed() // although the client keeps its end open
		k := newLineClient(t, dial(s))
		k.send("HELLO VERSION\n")
		k.expect("HELLO REPLY RESULT=OK*")
		k.send("SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT\n")
		k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"the router is down*")
		k.send("NAMING LOOKUP NAME=ME\n")
		k.expect("NAMING REPLY RESULT=I2P_ERROR NAME=ME MESSAGE=*")
		h.down.Store(false)
		k.send("SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT\n")
		k.expect("SESSION STATUS RESULT=OK*")
	})
}

func TestTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		silent := newLineClient(t, dial(s))
		helloOnly := newLineClient(t, dial(s))
		helloOnly.send("HELLO VERSION\n")
		helloOnly.expect("HELLO REPLY RESULT=OK*")
		idle := attachLineClient(t, dial(s), "idle", "")
		time.Sleep(time.Minute)
		silent.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=\"no command in 1m0s\"")
		helloOnly.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no command in 1m0s\"")
		silent.expectClosed()
		helloOnly.expectClosed()
		time.Sleep(time.Hour)
		idle.send("PING\n")
		idle.expect("PONG")
	})
}

func TestTooManyConns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(ServerConfig{Router: newFakeRouter(t), MaxConns: 1})
		defer s.Close()
		first := attachLineClient(t, dial(s), "a", "")
		second := newLineClient(t, dial(s))
		second.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=\"all 1 connections*")
		first.nc.Close()
		synctest.Wait()
		attachLineClient(t, dial(s), "b", "")
	})
}

func TestShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		k := attachLineClient(t, dial(s), "a", "")
		go s.Close()
		k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"the server is shutting down*")
		k.expectClosed()
		late := newLineClient(t, dial(s))
		late.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=\"the server is shutting down*")
	})
}

// TestLookupsUnderWay checks that lookups do not block the connection, are limited in number, and
// end when the connection closes.
func TestLookupsUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		h.gate = make(chan struct{})
		s := newTestServer(t, h)
		k := attachLineClient(t, dial(s), "a", "SEND_STATUS=true")
		for range maxLookups {
			k.send("NAMING LOOKUP NAME=peer.i2p\n")
		}
		k.send("NAMING LOOKUP NAME=peer.i2p\n")
		k.expect("NAMING REPLY RESULT=I2P_ERROR NAME=peer.i2p MESSAGE=\"32 lookups*")
		k.send("RAW SEND SIZE=1 ID=3 DESTINATION=peer.i2p\nx")
		k.expect("RAW STATUS ID=3 RESULT=I2P_ERROR MESSAGE=\"32 lookups*")
		h.gate <- struct{}{}
		k.expect("NAMING REPLY RESULT=OK NAME=peer.i2p VALUE=*")
		time.Sleep(lookupTimeout)
		k.expect("NAMING REPLY RESULT=TIMEOUT NAME=peer.i2p*")
		k.nc.Close()
	})
}

// TestLongLine checks that a 10 MB line is refused with a message and is not buffered.
func TestLongLine(t *testing.T) {
	s := newTestServer(t, newFakeRouter(t))
	k := newLineClient(t, dial(s))
	k.send("HELLO VERSION\n")
	k.expect("HELLO REPLY RESULT=OK*")
	chunk := bytes.Repeat([]byte{'x'}, 1<<20)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	written := make(chan error, 1)
	go func() {
		for range 10 {
			if _, err := k.nc.Write(chunk); err != nil {
				written <- err
				return
			}
		}
		written <- nil
	}()
	k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no newline in 8192 bytes: line too long\"")
	if err := <-written; err != nil {
		t.Error("server did not read the whole line:", err)
	}
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; grown > 256<<10 {
		t.Errorf("allocated %d bytes, want at most 256 KiB", grown)
	}
}

// FuzzServer checks that after any client input the server replies or closes the connection, and
// keeps running.
func FuzzServer(f *testing.F) {
	h := newFakeRouter(f)
	hello := "HELLO VERSION\nSESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT SEND_STATUS\n"
	f.Add([]byte(hello + rawSend(Packet{Peer: h.peer, ID: 1, Data: []byte("data")})))
	f.Add([]byte(hello + "NAMING LOOKUP NAME=peer.i2p\nRAW SEND SIZE=2 DESTINATION=peer.i2p\nxxDEST GENERATE\nPING\nQUIT\n"))
	for _, script := range dialogues {
		f.Add([]byte(script))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		h.sent = make(chan Packet, len(input))
		s := newTestServer(t, h)
		nc := dial(s)
		go func() {
			nc.Write(input)
			s.Deliver(Packet{Protocol: 18, Data: []byte("x")})
			nc.Close()
		}()
		io.Copy(io.Discard, nc)
		s.Close()
		if left := s.Sessions(); len(left) != 0 {
			t.Errorf("sessions after Close = %+v, want none", left)
		}
	})
}

// TestDrain checks that a session with SEND_DRAIN is notified when a drain begins and ends, even if
// the session is created during the drain.
func TestDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		subscribed := attachLineClient(t, dial(s), "asked", "SEND_DRAIN=true")
		unsubscribed := attachLineClient(t, dial(s), "deaf", "")
		s.SetDraining(true)
		subscribed.expect("SESSION DRAIN ACTIVE=true")
		s.SetDraining(true) // not reported again
		late := attachLineClient(t, dial(s), "late", "SEND_DRAIN=true")
		late.expect("SESSION DRAIN ACTIVE=true")
		s.SetDraining(false)
		for _, k := range []*lineClient{subscribed, late} {
			k.expect("SESSION DRAIN ACTIVE=false")
		}
		after := attachLineClient(t, dial(s), "after", "SEND_DRAIN=true")
		for _, k := range []*lineClient{subscribed, unsubscribed, late, after} {
			k.send("PING\n")
			k.expect("PONG") // no other line precedes it
		}
	})
}

// TestDrainOfSlowBackend checks that a backend whose queue was too full for SESSION DRAIN receives
// it after its next PING.
func TestDrainOfSlowBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(ServerConfig{Router: newFakeRouter(t), QueueLimit: 4096})
		defer s.Close()
		k := attachLineClient(t, dial(s), "a", "SEND_DRAIN=true LISTEN_PROTOCOL=0")
		queue := s.sessions["a"].conn.w
		pong := func(b []byte) []byte { return append(b, "PONG\n"...) }
		queue.Append(pong)
		synctest.Wait() // the first PONG is being written
		n := 1
		for queue.Append(pong) == nil {
			n++
		}
		s.SetDraining(true)
		for range n {
			k.expect("PONG")
		}
		k.send("PING\n")
		k.expect("PONG")
		k.expect("SESSION DRAIN ACTIVE=true")
	})
}

// TestRefuge checks that only sessions with SEND_DRAIN receive the REFUGE option, which other
// clients might not understand.
func TestRefuge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, refuge := range []bool{false, true} {
			s := newTestServer(t, newFakeRouter(t))
			s.cfg.Refuge = refuge
			if c := connect(t, s, ClientConfig{OnDrain: func(bool) {}}); c.Refuge() != refuge {
				t.Errorf("Refuge() = %v, want %v", c.Refuge(), refuge)
			}
			if c := connect(t, s, ClientConfig{}); c.Refuge() {
				t.Error("Refuge() = true for a client without OnDrain, want false")
			}
		}
	})
}

func TestClientDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		s.SetDraining(true)
		drains := make(chan bool, 2)
		c := connect(t, s, ClientConfig{OnDrain: func(draining bool) { drains <- draining }})
		plain := connect(t, s, ClientConfig{})
		if !<-drains {
			t.Error("first OnDrain call got false, want true")
		}
		s.SetDraining(false)
		if <-drains {
			t.Error("OnDrain call after the drain ended got true, want false")
		}
		if c.Err() != nil || plain.Err() != nil {
			t.Errorf("client errors = %v, %v; want nil", c.Err(), plain.Err())
		}
	})
}

// TestPublished checks that a session with SEND_LEASESETS receives the publication date of each
// LeaseSet, and that of the current one when it is created.
func TestPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		subscribed := attachLineClient(t, dial(s), "asked", "SEND_LEASESETS=true")
		unsubscribed := attachLineClient(t, dial(s), "deaf", "")
		s.SetPublished(7)
		subscribed.expect("SESSION LEASESET PUBLISHED=7")
		s.SetPublished(7) // not reported again
		late := attachLineClient(t, dial(s), "late", "SEND_LEASESETS=true")
		late.expect("SESSION LEASESET PUBLISHED=7")
		s.SetPublished(4294967295)
		for _, k := range []*lineClient{subscribed, late} {
			k.expect("SESSION LEASESET PUBLISHED=4294967295")
		}
		for _, k := range []*lineClient{subscribed, unsubscribed, late} {
			k.send("PING\n")
			k.expect("PONG") // no other line precedes it
		}
	})
}

func TestClientPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		s.SetPublished(7)
		dates := make(chan uint32, 2)
		c := connect(t, s, ClientConfig{OnLeaseSet: func(published uint32) { dates <- published }})
		plain := connect(t, s, ClientConfig{})
		s.SetPublished(9)
		if first, second := <-dates, <-dates; first != 7 || second != 9 {
			t.Errorf("OnLeaseSet got %d and %d, want 7 and 9", first, second)
		}
		if c.Err() != nil || plain.Err() != nil {
			t.Errorf("client errors = %v, %v; want nil", c.Err(), plain.Err())
		}
	})
}

const createA = "SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT\n"

// serverWithoutRouter returns a server whose Router is down.
func serverWithoutRouter(t *testing.T) (*fakeRouter, *Server) {
	h := newFakeRouter(t)
	h.down.Store(true)
	return h, newTestServer(t, h)
}

// dialAndHello returns a client that has completed the HELLO exchange.
func dialAndHello(t *testing.T, s *Server) *lineClient {
	k := newLineClient(t, dial(s))
	k.send("HELLO VERSION\n")
	k.expect("HELLO REPLY RESULT=OK*")
	return k
}

// TestCreateWaitsForTheHost checks that SESSION CREATE waits for the router and succeeds as soon as
// the router is up.
func TestCreateWaitsForTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := serverWithoutRouter(t)
		k := dialAndHello(t, s)
		k.send(createA)
		time.Sleep(createTimeout - time.Second)
		k.send("PING still here\n")
		k.expect("PONG still here")
		k.send(createA)
		k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"this connection has a session*")
		up := time.Now()
		h.down.Store(false)
		s.RouterUp()
		k.expect("SESSION STATUS RESULT=OK*")
		if waited := time.Since(up); waited != 0 {
			t.Errorf("session was created %v after the router came up, want immediately", waited)
		}
		time.Sleep(time.Hour)
		k.send("PING still open\n")
		k.expect("PONG still open")
	})
}

// TestCreateWaitsInVain checks that SESSION CREATE times out without a router and can be retried.
// The stream ID key may be set while the retry waits.
func TestCreateWaitsInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := serverWithoutRouter(t)
		k := dialAndHello(t, s)
		const create = "SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT BACKEND=web\n"
		start := time.Now()
		k.send(create)
		k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"the router is down*")
		if waited := time.Since(start); waited != createTimeout {
			t.Errorf("SESSION CREATE failed after %v, want %v", waited, createTimeout)
		}
		k.send(create)
		time.Sleep(time.Second)
		if err := s.SetIDKey(make([]byte, 32)); err != nil {
			t.Fatal(err)
		}
		h.down.Store(false)
		s.RouterUp()
		if answer := k.expect("SESSION STATUS RESULT=OK*"); !strings.Contains(answer, " ID_KEY=") {
			t.Errorf("reply = %q, want an ID_KEY for the named backend", answer)
		}
	})
}

// TestLeavesWhileItWaits checks that a client that disconnects while its SESSION CREATE waits gets
// no session, and that waiting clients do not delay the server's shutdown.
func TestLeavesWhileItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := serverWithoutRouter(t)
		leaving, staying := dialAndHello(t, s), dialAndHello(t, s)
		leaving.send(createA)
		staying.send(createA)
		leaving.nc.Close()
		synctest.Wait()
		if n := len(s.creates.conns); n != 1 {
			t.Errorf("%d connections are waiting, want 1", n)
		}
		closedAt := time.Now()
		go s.Close()
		staying.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"the server is shutting down*")
		if waited := time.Since(closedAt); waited != 0 {
			t.Errorf("shutdown was reported after %v, want immediately", waited)
		}
		h.down.Store(false)
		s.RouterUp()
		synctest.Wait()
		if n := len(s.Sessions()); n != 0 {
			t.Errorf("%d sessions exist after their clients disconnected, want 0", n)
		}
	})
}
