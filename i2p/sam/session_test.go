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
		h := newFakeHost(t)
		s := newTestServer(t, h)
		a, b := attachTalker(t, dial(s), "a", ""), attachTalker(t, dial(s), "b", "")
		h.down.Store(true)
		s.CloseSessions("the router died")
		for _, k := range []*talker{a, b} {
			k.expect(`SESSION STATUS RESULT=I2P_ERROR MESSAGE="the router died"`)
		}
		a.expectClosed() // though it does not close
		k := newTalker(t, dial(s))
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
		s := newTestServer(t, newFakeHost(t))
		silent := newTalker(t, dial(s))
		short := newTalker(t, dial(s))
		short.send("HELLO VERSION\n")
		short.expect("HELLO REPLY RESULT=OK*")
		idle := attachTalker(t, dial(s), "idle", "")
		time.Sleep(time.Minute)
		silent.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=\"no command in 1m0s\"")
		short.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no command in 1m0s\"")
		silent.expectClosed()
		short.expectClosed()
		time.Sleep(time.Hour)
		idle.send("PING\n")
		idle.expect("PONG")
	})
}

func TestTooManyConns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(ServerConfig{Host: newFakeHost(t), MaxConns: 1})
		defer s.Close()
		first := attachTalker(t, dial(s), "a", "")
		second := newTalker(t, dial(s))
		second.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=\"all 1 connections*")
		first.nc.Close()
		synctest.Wait()
		attachTalker(t, dial(s), "b", "")
	})
}

func TestShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeHost(t))
		k := attachTalker(t, dial(s), "a", "")
		go s.Close()
		k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"the server is shutting down*")
		k.expectClosed()
		late := newTalker(t, dial(s))
		late.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=\"the server is shutting down*")
	})
}

// Lookups do not block the connection, are limited, and end with it.
func TestLookupsUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeHost(t)
		h.gate = make(chan struct{})
		s := newTestServer(t, h)
		k := attachTalker(t, dial(s), "a", "SEND_STATUS=true")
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

// A line of 10 MB is refused with a message, and costs no memory.
func TestLongLine(t *testing.T) {
	s := newTestServer(t, newFakeHost(t))
	k := newTalker(t, dial(s))
	k.send("HELLO VERSION\n")
	k.expect("HELLO REPLY RESULT=OK*")
	chunk := bytes.Repeat([]byte{'x'}, 1<<20)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	said := make(chan error, 1)
	go func() {
		for range 10 {
			if _, err := k.nc.Write(chunk); err != nil {
				said <- err
				return
			}
		}
		said <- nil
	}()
	k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no newline in 8192 bytes: line too long\"")
	if err := <-said; err != nil {
		t.Error("was not read to its end:", err)
	}
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; grown > 256<<10 {
		t.Errorf("allocated %d bytes", grown)
	}
}

// After any input of a client the server answers or closes the connection, and goes on.
func FuzzServer(f *testing.F) {
	h := newFakeHost(f)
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
			t.Errorf("sessions %+v", left)
		}
	})
}

// A session with SEND_DRAIN is told when a drain begins and ends, also if it begins during one.
func TestDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeHost(t))
		asked := attachTalker(t, dial(s), "asked", "SEND_DRAIN=true")
		deaf := attachTalker(t, dial(s), "deaf", "")
		s.SetDraining(true)
		asked.expect("SESSION DRAIN ACTIVE=true")
		s.SetDraining(true) // is not said again
		late := attachTalker(t, dial(s), "late", "SEND_DRAIN=true")
		late.expect("SESSION DRAIN ACTIVE=true")
		s.SetDraining(false)
		for _, k := range []*talker{asked, late} {
			k.expect("SESSION DRAIN ACTIVE=false")
		}
		after := attachTalker(t, dial(s), "after", "SEND_DRAIN=true")
		for _, k := range []*talker{asked, deaf, late, after} {
			k.send("PING\n")
			k.expect("PONG") // and nothing before it
		}
	})
}

// A backend whose queue was full during SESSION DRAIN gets it after its next PING.
func TestDrainOfSlowBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(ServerConfig{Host: newFakeHost(t), QueueLimit: 4096})
		defer s.Close()
		k := attachTalker(t, dial(s), "a", "SEND_DRAIN=true LISTEN_PROTOCOL=0")
		queue := s.sessions["a"].conn.w
		pong := func(b []byte) []byte { return append(b, "PONG\n"...) }
		queue.Append(pong)
		synctest.Wait() // the first is being written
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

// Only sessions with SEND_DRAIN get REFUGE; others might not know it.
func TestRefuge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, refuge := range []bool{false, true} {
			s := newTestServer(t, newFakeHost(t))
			s.cfg.Refuge = refuge
			if c := connect(t, s, ClientConfig{OnDrain: func(bool) {}}); c.Refuge() != refuge {
				t.Errorf("the client has refuge %v, want %v", c.Refuge(), refuge)
			}
			if c := connect(t, s, ClientConfig{}); c.Refuge() {
				t.Error("a client was told that did not ask")
			}
		}
	})
}

func TestClientDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeHost(t))
		s.SetDraining(true)
		told := make(chan bool, 2)
		c := connect(t, s, ClientConfig{OnDrain: func(draining bool) { told <- draining }})
		plain := connect(t, s, ClientConfig{})
		if !<-told {
			t.Error("not told at the start")
		}
		s.SetDraining(false)
		if <-told {
			t.Error("not told of the end")
		}
		if c.Err() != nil || plain.Err() != nil {
			t.Errorf("%v, %v", c.Err(), plain.Err())
		}
	})
}

// A session with SEND_LEASESETS is told the date of each LeaseSet, and of the present one at
// its start.
func TestPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeHost(t))
		asked := attachTalker(t, dial(s), "asked", "SEND_LEASESETS=true")
		deaf := attachTalker(t, dial(s), "deaf", "")
		s.SetPublished(7)
		asked.expect("SESSION LEASESET PUBLISHED=7")
		s.SetPublished(7) // is not said again
		late := attachTalker(t, dial(s), "late", "SEND_LEASESETS=true")
		late.expect("SESSION LEASESET PUBLISHED=7")
		s.SetPublished(4294967295)
		for _, k := range []*talker{asked, late} {
			k.expect("SESSION LEASESET PUBLISHED=4294967295")
		}
		for _, k := range []*talker{asked, deaf, late} {
			k.send("PING\n")
			k.expect("PONG") // and nothing before it
		}
	})
}

func TestClientPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeHost(t))
		s.SetPublished(7)
		told := make(chan uint32, 2)
		c := connect(t, s, ClientConfig{OnLeaseSet: func(published uint32) { told <- published }})
		plain := connect(t, s, ClientConfig{})
		s.SetPublished(9)
		if first, second := <-told, <-told; first != 7 || second != 9 {
			t.Errorf("told %d and %d", first, second)
		}
		if c.Err() != nil || plain.Err() != nil {
			t.Errorf("%v, %v", c.Err(), plain.Err())
		}
	})
}

const createA = "SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT\n"

// serverWithoutRouter returns a server whose Host is down.
func serverWithoutRouter(t *testing.T) (*fakeHost, *Server) {
	h := newFakeHost(t)
	h.down.Store(true)
	return h, newTestServer(t, h)
}

// helloed returns a client after HELLO.
func helloed(t *testing.T, s *Server) *talker {
	k := newTalker(t, dial(s))
	k.send("HELLO VERSION\n")
	k.expect("HELLO REPLY RESULT=OK*")
	return k
}

// A SESSION CREATE waits for the router, and succeeds as soon as that is there.
func TestCreateWaitsForTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := serverWithoutRouter(t)
		k := helloed(t, s)
		k.send(createA)
		time.Sleep(createTimeout - time.Second)
		k.send("PING still here\n")
		k.expect("PONG still here")
		k.send(createA)
		k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"this connection has a session*")
		up := time.Now()
		h.down.Store(false)
		s.HostUp()
		k.expect("SESSION STATUS RESULT=OK*")
		if waited := time.Since(up); waited != 0 {
			t.Errorf("%v after the router was up", waited)
		}
		time.Sleep(time.Hour)
		k.send("PING and hears on\n")
		k.expect("PONG and hears on")
	})
}

// A SESSION CREATE without a router fails after a while, and may be repeated. The key of stream
// IDs may have come meanwhile.
func TestCreateWaitsInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := serverWithoutRouter(t)
		k := helloed(t, s)
		const create = "SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT BACKEND=web\n"
		asked := time.Now()
		k.send(create)
		k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"the router is down*")
		if waited := time.Since(asked); waited != createTimeout {
			t.Errorf("told after %v", waited)
		}
		k.send(create)
		time.Sleep(time.Second)
		if err := s.SetIDKey(make([]byte, 32)); err != nil {
			t.Fatal(err)
		}
		h.down.Store(false)
		s.HostUp()
		if answer := k.expect("SESSION STATUS RESULT=OK*"); !strings.Contains(answer, " ID_KEY=") {
			t.Errorf("%q is not for a backend with a name", answer)
		}
	})
}

// A client that leaves while it waits has no session afterwards, and does not delay the end of
// the server.
func TestLeavesWhileItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := serverWithoutRouter(t)
		gone, stays := helloed(t, s), helloed(t, s)
		gone.send(createA)
		stays.send(createA)
		gone.nc.Close()
		synctest.Wait()
		if n := len(s.creates.conns); n != 1 {
			t.Errorf("%d connections wait, want one", n)
		}
		ended := time.Now()
		go s.Close()
		stays.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"the server is shutting down*")
		if waited := time.Since(ended); waited != 0 {
			t.Errorf("told of the end after %v", waited)
		}
		h.down.Store(false)
		s.HostUp()
		synctest.Wait()
		if n := len(s.Sessions()); n != 0 {
			t.Errorf("%d sessions of who has left", n)
		}
	})
}
