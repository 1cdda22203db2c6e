package frontend

import (
	"bufio"
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/lib/memconn"
)

// drain has the leader begin a drain of that length; zero undoes it.
func (w *world) drain(length time.Duration) (until time.Time) {
	m := &controlpb.Drain{}
	if length != 0 {
		until = time.Now().Add(length).Truncate(time.Millisecond)
		m.Draining, m.UntilMs = true, until.UnixMilli()
	}
	w.leader.send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Drain{Drain: m}})
	synctest.Wait()
	return until
}

// attachForDrains attaches a backend that is notified of drains.
func (w *world) attachForDrains() (*sam.PacketClient, chan bool) {
	w.t.Helper()
	reported := make(chan bool, 4)
	c, err := sam.Dial(w.t.Context(), sam.ClientConfig{Dial: w.frontend.DialSAM, OnDrain: func(on bool) { reported <- on }})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { c.Close() })
	return c, reported
}

// A drain cuts no stream before its time limit. Then the session is closed until the drain is
// undone.
func TestDrain(t *testing.T) {
	inWorld(t, simnet.I2PD258, nil, func(w *world) {
		w.untilServing()
		c, reported := w.attachForDrains()
		defer c.Close()
		until := w.drain(time.Minute)
		if !<-reported {
			t.Error("the backend was told that nothing is drained")
		}
		if s := w.frontend.Status(); !s.Draining || !s.DrainUntil.Equal(until) {
			t.Errorf("status %+v", s)
		}
		late, toldLate := w.attachForDrains()
		defer late.Close()
		if !<-toldLate {
			t.Error("a backend that came during the drain was not told")
		}
		time.Sleep(59 * time.Second)
		if c.Err() != nil || !w.frontend.Status().Serving {
			t.Fatalf("cut before the limit: %v", c.Err())
		}
		<-c.Done()
		if over := time.Since(until); over > 1500*time.Millisecond || !strings.Contains(c.Err().Error(), "drained") {
			t.Errorf("the backend was cut %v after the limit: %v", over, c.Err())
		}
		w.until("the pool is gone", func() bool { return !w.leader.lastPool().GetUp() })
		asked := w.asked()
		time.Sleep(5 * time.Minute)
		if s := w.frontend.Status(); s.RouterUp || s.RouterError != errDrained.Error() || w.asked() != asked {
			t.Errorf("after the limit: %+v", s)
		}
		w.drain(0)
		w.untilServing()
		if s := w.frontend.Status(); s.Draining {
			t.Errorf("status %+v", s)
		}
	})
}

func TestDrainUndoneInTime(t *testing.T) {
	inWorld(t, simnet.I2PD258, nil, func(w *world) {
		w.untilServing()
		c, reported := w.attachForDrains()
		defer c.Close()
		w.drain(time.Minute)
		w.drain(0)
		if !<-reported || <-reported {
			t.Error("the backend was not told of begin and end")
		}
		time.Sleep(2 * time.Minute)
		if c.Err() != nil {
			t.Errorf("the backend was cut: %v", c.Err())
		}
	})
}

// The limit holds while no balancer answers, and a new leader learns of the drain.
func TestDrainOutlivesTheLeader(t *testing.T) {
	inWorld(t, simnet.I2PD258, nil, func(w *world) {
		w.untilServing()
		until := w.drain(time.Minute)
		w.leader.stop()
		time.Sleep(59 * time.Second)
		if !w.frontend.Status().RouterUp {
			t.Error("closed before the limit")
		}
		w.until("the session is closed", func() bool { return !w.frontend.Status().RouterUp })
		w.leader.start()
		w.until("it is attached again", func() bool { return w.frontend.Status().Balancer != "" })
		w.leader.set(func() {
			if got := w.leader.hellos[len(w.leader.hellos)-1].GetDrainUntilMs(); got != until.UnixMilli() {
				t.Errorf("hello says that it drains until %d, want %d", got, until.UnixMilli())
			}
		})
		w.drain(0)
		w.untilServing()
	})
}

// A frontend that waits for the end of a drain can still be stopped.
func TestDrainedFrontendStops(t *testing.T) {
	inWorld(t, simnet.I2PD258, nil, func(w *world) {
		w.untilServing()
		w.drain(time.Minute)
		w.router.Kill()
		w.router.Restart()
		w.untilServing()
		w.drain(time.Millisecond)
		time.Sleep(time.Minute)
		w.stop()
	})
}

// dialWantsPassword connects to a Java I2P router with i2cp.auth set.
func dialWantsPassword(user, password string) func(context.Context) (net.Conn, error) {
	return func(context.Context) (net.Conn, error) {
		client, server := memconn.Pair("router")
		go func() {
			defer server.Close()
			in := i2cp.NewFrameReader(bufio.NewReader(server))
			server.Read(make([]byte, 1)) // the protocol byte
			_, body, err := in.Next()
			if err != nil {
				return
			}
			m, _ := i2cp.ParseGetDate(body)
			if m.Options["i2cp.username"] != user || m.Options["i2cp.password"] != password {
				b, _ := i2cp.Disconnect{Reason: "Authorization failed"}.AppendFrame(nil)
				server.Write(b)
				return
			}
			b, _ := i2cp.SetDate{Date: time.Now(), Version: "0.9.61"}.AppendFrame(nil)
			server.Write(b)
			io.Copy(io.Discard, server)
		}()
		return client, nil
	}
}

func TestWrongPassword(t *testing.T) {
	inWorld(t, simnet.JavaI2P, func(cfg *Config) {
		cfg.Router = RouterConfig{Dial: dialWantsPassword("me", "right"), User: "me", Password: "wrong-secret"}
	}, func(w *world) {
		w.until("it is reported", func() bool { return w.log.count("set Router.User and Router.Password") == 1 })
		time.Sleep(5 * time.Minute)
		if n := w.log.count("set Router.User and Router.Password"); n != 1 {
			t.Errorf("reported %d times", n)
		}
		if w.frontend.Status().RouterError == "" {
			t.Error("the status does not say why")
		}
		if w.log.count("wrong-secret") > 0 {
			t.Error("the password is in the log")
		}
	})
	inWorld(t, simnet.JavaI2P, func(cfg *Config) {
		cfg.Router = RouterConfig{Dial: dialWantsPassword("me", "right"), User: "me", Password: "right"}
	}, func(w *world) {
		w.until("the session is asked for", func() bool { return w.asked() == 1 })
	})
}

// dialSink connects to a router that opens a session and discards all messages.
func dialSink(context.Context) (net.Conn, error) {
	client, server := memconn.Pair("router")
	go func() {
		defer server.Close()
		b, _ := i2cp.SetDate{Date: time.Now(), Version: "0.9.61"}.AppendFrame(nil)
		b, _ = i2cp.SessionStatus{Session: 1, State: i2cp.SessionCreated}.AppendFrame(b)
		server.Write(b)
		sink := make([]byte, 1<<16)
		for {
			if _, err := server.Read(sink); err != nil {
				return
			}
		}
	}()
	return client, nil
}

// Packets between a backend and a router allocate nothing.
func TestPacketsAllocateNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, simnet.I2PD258)
		defer w.network.Close()
		cfg := w.config()
		cfg.Router.Dial = dialSink
		w.run(cfg)
		defer w.leader.stop()
		defer w.stop()
		w.until("the session is up", func() bool { return w.frontend.Status().RouterUp })
		w.frontend.leases.mu.Lock()
		w.frontend.leases.served = true // as if the router had asked
		w.frontend.leases.mu.Unlock()
		backend := w.attach("backend", func(sam.Packet) {}, nil)
		defer backend.Close()
		synctest.Wait()
		checkNoAllocs(t, w.frontend)
	})
}

func checkNoAllocs(t *testing.T, f *Frontend) {
	remote, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	data, h, host := make([]byte, 1024), routerHandler{f}, i2cpHost{f}
	in := i2cp.Payload{Protocol: 6, Data: data}
	out := sam.Packet{Peer: remote.Destination, Protocol: 6, Data: data}
	paths := map[string]func(){
		"in":  func() { h.Message(in) },
		"out": func() { host.Send(out) },
		"status": func() {
			h.MessageStatus(1, i2cp.StatusHandedOn)
			h.MessageStatus(1, i2cp.StatusNoLeaseSet)
		},
	}
	for name, path := range paths {
		both := func() { path(); synctest.Wait() }
		for range 100 {
			both() // buffers grow
		}
		if n := testing.AllocsPerRun(200, both); n > 0 {
			t.Errorf("%s: %v allocations per packet", name, n)
		}
	}
}
