package streaming

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/panictest"
)

func TestTransfers(t *testing.T) {
	switches.SkipUnlessLong(t)
	for _, c := range []struct {
		name            string
		loss, duplicate float64
		delay, jitter   time.Duration
		size            int
		maxTime         time.Duration
		rate            int
		queue           time.Duration
	}{
		{name: "clean", delay: 50 * time.Millisecond, size: 20 << 20, maxTime: 15 * time.Second},
		{name: "lossy", delay: 50 * time.Millisecond, loss: 0.02, size: 20 << 20, maxTime: 20 * time.Second},
		{name: "narrow", delay: 25 * time.Millisecond, rate: 1 << 20, queue: 100 * time.Millisecond, size: 10 << 20, maxTime: 15 * time.Second},
		{name: "narrow, short queue", delay: 25 * time.Millisecond, rate: 1 << 20, queue: 20 * time.Millisecond, size: 10 << 20, maxTime: 16 * time.Second},
		{name: "narrow, long queue", delay: 5 * time.Millisecond, rate: 1 << 20, queue: time.Second, size: 10 << 20, maxTime: 20 * time.Second},
		{name: "narrow and lossy", delay: 25 * time.Millisecond, loss: 0.02, rate: 1 << 20, queue: 50 * time.Millisecond, size: 10 << 20, maxTime: 16 * time.Second},
		{name: "bad", delay: 50 * time.Millisecond, loss: 0.1, duplicate: 0.05, jitter: 30 * time.Millisecond, size: 4 << 20, maxTime: 60 * time.Second},
		{name: "reordering", delay: 20 * time.Millisecond, jitter: 100 * time.Millisecond, size: 4 << 20, maxTime: 30 * time.Second},
		{name: "near", delay: time.Millisecond, jitter: time.Millisecond, size: 20 << 20, maxTime: 10 * time.Second},
		{name: "awful", delay: 300 * time.Millisecond, loss: 0.3, duplicate: 0.3, jitter: time.Second, size: 256 << 10, maxTime: 10 * time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newUniformWire(1)
				a, b := w.add(t, Config{}), w.add(t, Config{})
				w.loss, w.duplicate, w.delay, w.jitter = c.loss, c.duplicate, c.delay, c.jitter
				w.rate, w.queue = c.rate, c.queue
				dialled, accepted := connect(t, a, b)
				start := time.Now()
				var wg sync.WaitGroup
				wg.Go(func() { transfer(t, dialled, accepted, 1, c.size) })
				wg.Go(func() { transfer(t, accepted, dialled, 2, c.size) })
				wg.Wait()
				took := time.Since(start)
				t.Logf("%v, %.1f MB/s each way, %+v", took, float64(c.size)/took.Seconds()/1e6, a.Stats())
				if took > c.maxTime {
					t.Errorf("transfer took %v, want at most %v", took, c.maxTime)
				}
				dialled.Close()
				accepted.Close()
				time.Sleep(time.Minute)
				if open := a.Stats().Open + b.Stats().Open; open != 0 {
					t.Errorf("%d streams are still open, want 0", open)
				}
			})
		})
	}
}

// TestCloseWaitsUntilAllIsAcked checks that the CLOSE is delayed. The client of i2pd's SAM bridge
// needs time to read the data that the router has acknowledged.
func TestCloseWaitsUntilAllIsAcked(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		accepted.Write(make([]byte, 100<<10))
		accepted.Close()
		start := time.Now()
		if n, _, err := sink(dialled); n != 100<<10 || err != nil {
			t.Errorf("read %d bytes, %v; want 100 KiB", n, err)
		}
		if took := time.Since(start); took < closeDelay || took > closeDelay+2*time.Second {
			t.Errorf("EOF arrived after %v, want %v after the last byte", took, closeDelay)
		}
		dialled.Close()
		time.Sleep(time.Second)
		if open := a.Stats().Open + b.Stats().Open; open != 0 {
			t.Errorf("%d streams are still open, want 0", open)
		}
	})
}

// TestWriteToARemoteThatClosed checks that Write fails soon if the peer has closed the stream and
// stopped acknowledging. i2pd does this when its client exits during a download.
func TestWriteToARemoteThatClosed(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		dialled.CloseWrite()
		time.Sleep(time.Second)
		w.set(func() { w.loss = 1 })
		start := time.Now()
		_, err := accepted.Write(make([]byte, 10<<20))
		wantError(t, err, ErrReset)
		if took := time.Since(start); took > closedAckTimeout+time.Second {
			t.Errorf("Write failed after %v, want within closedAckTimeout", took)
		}
	})
}

// TestAwaitRead checks that AwaitRead returns on data, EOF, an error and a deadline, and that Read
// then does not block.
func TestAwaitRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(1)
		x, y := w.add(t, Config{}), w.add(t, Config{})
		ln, err := y.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		out, err := x.Dial(t.Context(), y.remote, 0, 80)
		if err != nil {
			t.Fatal(err)
		}
		in, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		arrived := make(chan struct{})
		await := func() {
			out.AwaitRead()
			arrived <- struct{}{}
		}
		for event, trigger := range map[string]func(){
			"data":     func() { in.Write([]byte("x")) },
			"deadline": func() { out.SetReadDeadline(time.Now()) },
		} {
			go await()
			synctest.Wait()
			select {
			case <-arrived:
				t.Fatalf("AwaitRead returned before the %s event", event)
			default:
			}
			trigger()
			<-arrived
			out.SetReadDeadline(time.Time{})
			if event == "data" {
				out.Read(make([]byte, 1))
			}
		}
		go await()
		in.Close()
		<-arrived
		if n, err := out.Read(make([]byte, 1)); n != 0 || err != io.EOF {
			t.Errorf("Read = %d, %v; want 0, EOF", n, err)
		}
		out.Reset()
		go await()
		<-arrived
		x.Close()
		y.Close()
		synctest.Wait()
	})
}

// TestFaultEndsOneStream checks that a panic while handling a packet, a timer or an application
// call resets the affected stream on both sides, and no other stream.
func TestFaultEndsOneStream(t *testing.T) {
	for name, cause := range map[string]func(w *wire, remote, ours *Stream){
		"packet": func(_ *wire, remote, _ *Stream) { remote.CloseWrite() }, // is acknowledged immediately
		"timer": func(w *wire, _, ours *Stream) {
			w.set(func() { w.cut = true })
			ours.Write([]byte("x"))
			time.Sleep(time.Millisecond)
			w.set(func() { w.cut = false })
		},
		"application": func(_ *wire, _, ours *Stream) { ours.Write([]byte("x")) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
				remote, ours := connect(t, a, b)
				otherRemote, other := connect(t, a, b)
				time.Sleep(time.Second)
				panicked := false
				w.set(func() {
					w.drop = func(from *end, p *Packet) bool {
						if from == b && p.ReceiveID == ours.id && !w.cut && !panicked {
							panicked = true
							panic(panictest.OnPurpose)
						}
						return false
					}
				})
				cause(w, remote, ours)
				if _, err := ours.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("local Read error = %v, want ECONNRESET", err)
				}
				if _, err := io.ReadAll(remote); !errors.Is(err, ErrReset) {
					t.Errorf("remote Read error = %v, want ErrReset", err)
				}
				if s := b.Stats(); s.Faults != 1 || s.Open != 1 {
					t.Errorf("Faults = %d, Open = %d; want 1 and 1", s.Faults, s.Open)
				}
				transfer(t, otherRemote, other, 1, 100<<10)
				transfer(t, other, otherRemote, 2, 100<<10)
			})
		})
	}
}

// TestFaultDropsOnePacket checks that a panic outside any stream drops only one packet.
func TestFaultDropsOnePacket(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		ping, err := AppendPing(nil, &a.cfg.Origin, 5, nil)
		if err != nil {
			t.Fatal(err)
		}
		w.set(func() { w.drop = func(*end, *Packet) bool { panic(panictest.OnPurpose) } })
		b.Receive(Inbound{Data: ping})
		w.set(func() { w.drop = nil })
		if claimed, faults := b.Receive(Inbound{Data: ping}), b.Stats().Faults; !claimed || faults != 1 {
			t.Errorf("next ping claimed = %v, Faults = %d; want true and 1", claimed, faults)
		}
	})
}

func TestHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(3)
		client, server := w.add(t, Config{}), w.add(t, Config{})
		w.loss, w.jitter = 0.03, 10*time.Millisecond
		ln, err := server.Listen(0)
		if err != nil {
			t.Fatal(err)
		}
		httpServer := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			w.Write(body)
		})}
		go httpServer.Serve(ln)
		transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return client.Dial(ctx, server.remote, 0, 80)
		}}
		for i := range 5 {
			const size = 300 << 10
			resp, err := (&http.Client{Transport: transport}).Post("http://x.i2p/", "text/plain", noise(byte(i), size))
			if err != nil {
				t.Fatal(err)
			}
			n, got, err := sink(resp.Body)
			resp.Body.Close()
			if _, want, _ := sink(noise(byte(i), size)); err != nil || n != size || got != want {
				t.Fatalf("read a response of %d bytes, %v; want the request body", n, err)
			}
		}
		if dialled := client.Stats().Dialled; dialled != 1 {
			t.Errorf("dialled %d streams for 5 requests, want 1", dialled)
		}
		transport.CloseIdleConnections()
		httpServer.Close()
		time.Sleep(time.Minute)
		if open := client.Stats().Open + server.Stats().Open; open != 0 {
			t.Errorf("%d streams are still open, want 0", open)
		}
	})
}
