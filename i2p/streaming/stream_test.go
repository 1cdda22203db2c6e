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
)

func TestTransfers(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, c := range []struct {
		name          string
		loss, twice   float64
		delay, jitter time.Duration
		size          int
		atMost        time.Duration
		rate          int
		queue         time.Duration
	}{
		{name: "clean", delay: 50 * time.Millisecond, size: 20 << 20, atMost: 15 * time.Second},
		{name: "lossy", delay: 50 * time.Millisecond, loss: 0.02, size: 20 << 20, atMost: 20 * time.Second},
		{name: "narrow", delay: 25 * time.Millisecond, rate: 1 << 20, queue: 100 * time.Millisecond, size: 10 << 20, atMost: 15 * time.Second},
		{name: "narrow, short queue", delay: 25 * time.Millisecond, rate: 1 << 20, queue: 20 * time.Millisecond, size: 10 << 20, atMost: 16 * time.Second},
		{name: "narrow, long queue", delay: 5 * time.Millisecond, rate: 1 << 20, queue: time.Second, size: 10 << 20, atMost: 20 * time.Second},
		{name: "narrow and lossy", delay: 25 * time.Millisecond, loss: 0.02, rate: 1 << 20, queue: 50 * time.Millisecond, size: 10 << 20, atMost: 16 * time.Second},
		{name: "bad", delay: 50 * time.Millisecond, loss: 0.1, twice: 0.05, jitter: 30 * time.Millisecond, size: 4 << 20, atMost: 60 * time.Second},
		{name: "reordering", delay: 20 * time.Millisecond, jitter: 100 * time.Millisecond, size: 4 << 20, atMost: 30 * time.Second},
		{name: "near", delay: time.Millisecond, jitter: time.Millisecond, size: 20 << 20, atMost: 10 * time.Second},
		{name: "awful", delay: 300 * time.Millisecond, loss: 0.3, twice: 0.3, jitter: time.Second, size: 256 << 10, atMost: 10 * time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWire(1)
				a, b := w.add(t, Config{}), w.add(t, Config{})
				w.loss, w.twice, w.delay, w.jitter = c.loss, c.twice, c.delay, c.jitter
				w.rate, w.queue = c.rate, c.queue
				dialled, accepted := connect(t, a, b)
				start := time.Now()
				var both sync.WaitGroup
				both.Go(func() { transfer(t, dialled, accepted, 1, c.size) })
				both.Go(func() { transfer(t, accepted, dialled, 2, c.size) })
				both.Wait()
				took := time.Since(start)
				t.Logf("%v, %.1f MB/s each way, %+v", took, float64(c.size)/took.Seconds()/1e6, a.Stats())
				if took > c.atMost {
					t.Errorf("took %v, want at most %v", took, c.atMost)
				}
				dialled.Close()
				accepted.Close()
				time.Sleep(time.Minute)
				if open := a.Stats().Open + b.Stats().Open; open != 0 {
					t.Errorf("%d streams are left open", open)
				}
			})
		})
	}
}

// A CLOSE is delayed for i2pd's SAM bridge, whose client must first read the data that the
// router has acked.
func TestCloseWaitsUntilAllIsAcked(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		accepted.Write(make([]byte, 100<<10))
		accepted.Close()
		began := time.Now()
		if n, _, err := sink(dialled); n != 100<<10 || err != nil {
			t.Errorf("%d bytes, %v", n, err)
		}
		if took := time.Since(began); took < closeDelay || took > closeDelay+2*time.Second {
			t.Errorf("the end came after %v, want %v after the last byte", took, closeDelay)
		}
		dialled.Close()
		time.Sleep(time.Second)
		if open := a.Stats().Open + b.Stats().Open; open != 0 {
			t.Errorf("%d streams are left open", open)
		}
	})
}

// i2pd's client ends during a download: i2pd closes, and accepts no more data.
func TestWriteToARemoteThatClosed(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		dialled.CloseWrite()
		time.Sleep(time.Second)
		w.set(func() { w.loss = 1 })
		began := time.Now()
		_, err := accepted.Write(make([]byte, 10<<20))
		wantError(t, err, ErrReset)
		if took := time.Since(began); took > closedAckTimeout+time.Second {
			t.Errorf("the writer was told after %v", took)
		}
	})
}

// AwaitRead returns for data, an end, an error and a deadline, and Read then does not wait.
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
		for what, do := range map[string]func(){
			"data":     func() { in.Write([]byte("x")) },
			"deadline": func() { out.SetReadDeadline(time.Now()) },
		} {
			go await()
			synctest.Wait()
			select {
			case <-arrived:
				t.Fatalf("before %s", what)
			default:
			}
			do()
			<-arrived
			out.SetReadDeadline(time.Time{})
			if what == "data" {
				out.Read(make([]byte, 1))
			}
		}
		go await()
		in.Close()
		<-arrived
		if n, err := out.Read(make([]byte, 1)); n != 0 || err != io.EOF {
			t.Errorf("%d, %v", n, err)
		}
		out.Reset()
		go await()
		<-arrived
		x.Close()
		y.Close()
		synctest.Wait()
	})
}

// A panic in a packet, a timer or a call of the application ends the stream in which it
// happens, on both sides, and no other.
func TestFaultEndsOneStream(t *testing.T) {
	for name, cause := range map[string]func(w *wire, remote, ours *Stream){
		"packet": func(_ *wire, remote, _ *Stream) { remote.CloseWrite() }, // gets an ack at once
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
							panic("a bug")
						}
						return false
					}
				})
				cause(w, remote, ours)
				if _, err := ours.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("the application reads %v", err)
				}
				if _, err := io.ReadAll(remote); !errors.Is(err, ErrReset) {
					t.Errorf("the remote reads %v", err)
				}
				if s := b.Stats(); s.Faults != 1 || s.Open != 1 {
					t.Errorf("%d faults, %d streams are open", s.Faults, s.Open)
				}
				transfer(t, otherRemote, other, 1, 100<<10)
				transfer(t, other, otherRemote, 2, 100<<10)
			})
		})
	}
}

// A panic outside of any stream drops one packet.
func TestFaultDropsOnePacket(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		ping, err := AppendPing(nil, &a.cfg.Origin, 5, nil)
		if err != nil {
			t.Fatal(err)
		}
		w.set(func() { w.drop = func(*end, *Packet) bool { panic("a bug") } })
		b.Receive(Inbound{Data: ping})
		w.set(func() { w.drop = nil })
		if claimed, faults := b.Receive(Inbound{Data: ping}), b.Stats().Faults; !claimed || faults != 1 {
			t.Errorf("the next one is claimed: %v; %d faults", claimed, faults)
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
		serving := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			w.Write(body)
		})}
		go serving.Serve(ln)
		transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return client.Dial(ctx, server.remote, 0, 80)
		}}
		for i := range 5 {
			const size = 300 << 10
			answer, err := (&http.Client{Transport: transport}).Post("http://x.i2p/", "text/plain", noise(byte(i), size))
			if err != nil {
				t.Fatal(err)
			}
			n, got, err := sink(answer.Body)
			answer.Body.Close()
			if _, want, _ := sink(noise(byte(i), size)); err != nil || n != size || got != want {
				t.Fatalf("answer of %d bytes, %v", n, err)
			}
		}
		if dialled := client.Stats().Dialled; dialled != 1 {
			t.Errorf("%d streams for 5 requests: they are not reused", dialled)
		}
		transport.CloseIdleConnections()
		serving.Close()
		time.Sleep(time.Minute)
		if open := client.Stats().Open + server.Stats().Open; open != 0 {
			t.Errorf("%d streams are left open", open)
		}
	})
}
