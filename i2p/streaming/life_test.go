package streaming

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// bubble runs a test with two Stacks, a and b, in virtual time. A path of the public profile joins them.
func bubble(t *testing.T, cfg Config, test func(t *testing.T, w *wire, a, b *end)) {
	runPair(t, newWire(7), cfg, test)
}

// uniformBubble is like bubble, on a uniform wire.
func uniformBubble(t *testing.T, cfg Config, test func(t *testing.T, w *wire, a, b *end)) {
	runPair(t, newUniformWire(7), cfg, test)
}

func runPair(t *testing.T, w *wire, cfg Config, test func(t *testing.T, w *wire, a, b *end)) {
	synctest.Test(t, func(t *testing.T) { test(t, w, w.add(t, cfg), w.add(t, cfg)) })
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("error = %v, want %v", err, want)
	}
}

func TestHalfClose(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		dialled.Write([]byte("request"))
		dialled.CloseWrite()
		if _, err := dialled.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Write after CloseWrite = %v, want net.ErrClosed", err)
		}
		request, err := io.ReadAll(accepted)
		if err != nil || string(request) != "request" {
			t.Fatalf("ReadAll = %q, %v; want \"request\"", request, err)
		}
		time.Sleep(time.Minute)
		go func() {
			io.Copy(writerOnly{accepted}, noise(1, 100<<10))
			accepted.Close()
		}()
		if n, _, err := sink(dialled); n != 100<<10 || err != nil {
			t.Errorf("read a response of %d bytes, %v; want 100 KiB", n, err)
		}
		dialled.Close()
		time.Sleep(time.Second)
		if open := a.Stats().Open + b.Stats().Open; open != 0 {
			t.Errorf("%d streams are still open, want 0", open)
		}
	})
}

func TestCloseSendsTheRest(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		w.loss = 0.05
		dialled, accepted := connect(t, a, b)
		go func() {
			io.Copy(writerOnly{dialled}, noise(1, 900<<10))
			dialled.Close() // most of the data is still unsent
		}()
		if n, _, err := sink(accepted); n != 900<<10 || err != nil {
			t.Errorf("read %d bytes, %v; want 900 KiB", n, err)
		}
		w.set(func() { w.loss = 0 }) // a reset is sent only once
		// The application on b does not close the stream, so a times out and resets it.
		time.Sleep(2 * closeTimeout)
		if n := a.Stats().Open; n != 0 {
			t.Errorf("%d streams are still open, want 0", n)
		}
		_, err := accepted.Write([]byte("x"))
		wantError(t, err, ErrReset)
	})
}

func TestReset(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		accepted.Write([]byte("last words"))
		time.Sleep(time.Second)
		accepted.Reset()
		got, err := io.ReadAll(dialled)
		if string(got) != "last words" {
			t.Errorf("read %q before the reset, want \"last words\"", got)
		}
		wantError(t, err, ErrReset)
		wantError(t, err, syscall.ECONNRESET)
		_, err = dialled.Write([]byte("x"))
		wantError(t, err, ErrReset)
		_, err = accepted.Read(make([]byte, 1))
		wantError(t, err, net.ErrClosed)
		if n := a.Stats().Open + b.Stats().Open; n != 0 {
			t.Errorf("%d streams are still open, want 0", n)
		}
	})
}

// TestResetIsRepeated checks that a lost reset is sent again when the peer sends more data.
func TestResetIsRepeated(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		w.set(func() { w.cut = true })
		accepted.Reset()
		w.set(func() { w.cut = false })
		dialled.Write([]byte("x"))
		_, err := dialled.Read(make([]byte, 1))
		wantError(t, err, ErrReset)
	})
}

func TestDeadlines(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, _ := connect(t, a, b)
		start := time.Now()
		dialled.SetReadDeadline(start.Add(time.Second))
		_, err := dialled.Read(make([]byte, 1))
		wantError(t, err, os.ErrDeadlineExceeded)
		if took := time.Since(start); took != time.Second {
			t.Errorf("Read timed out after %v, want 1s", took)
		}
		// A deadline also applies to a call that is already blocked.
		dialled.SetReadDeadline(time.Time{})
		time.AfterFunc(time.Second, func() { dialled.SetReadDeadline(time.Now()) })
		_, err = dialled.Read(make([]byte, 1))
		wantError(t, err, os.ErrDeadlineExceeded)
		dialled.SetWriteDeadline(time.Now().Add(5 * time.Second))
		n, err := dialled.Write(make([]byte, 10<<20)) // the peer does not read
		wantError(t, err, os.ErrDeadlineExceeded)
		if n < 1<<20 {
			t.Errorf("Write wrote %d bytes before the deadline, want at least 1 MiB", n)
		}
		dialled.Close()
		wantError(t, dialled.SetDeadline(time.Time{}), net.ErrClosed)
	})
}

func TestCloseEndsCalls(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, _ := connect(t, a, b)
		time.AfterFunc(time.Second, func() { dialled.Close() })
		go func() {
			_, err := dialled.Write(make([]byte, 10<<20))
			wantError(t, err, net.ErrClosed)
		}()
		_, err := dialled.Read(make([]byte, 1))
		wantError(t, err, net.ErrClosed)
		wantError(t, dialled.Close(), net.ErrClosed)
	})
}

func TestListener(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		ln, err := b.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		_, err = b.Listen(80)
		wantError(t, err, ErrPortInUse)
		waiting, err := a.Dial(context.Background(), b.remote, 7, 80)
		if err != nil {
			t.Fatal(err)
		}
		if want := b.remote.Hash.Base32() + ":80"; waiting.RemoteAddr().String() != want || ln.Addr().String() != want {
			t.Errorf("RemoteAddr = %v, Addr = %v; want %v", waiting.RemoteAddr(), ln.Addr(), want)
		}
		ln.Close()
		_, err = ln.Accept()
		wantError(t, err, net.ErrClosed)
		_, err = waiting.Read(make([]byte, 1)) // the stream is never accepted
		wantError(t, err, ErrReset)
		if reopened, err := b.Listen(80); err != nil {
			t.Error(err)
		} else {
			reopened.Close()
		}
	})
}

func TestListenerHandsOver(t *testing.T) {
	for _, test := range []struct {
		from, to   uint16
		wantPassed bool
	}{{80, 0, true}, {0, 80, true}, {0, 81, false}} {
		bubble(t, Config{}, func(t *testing.T, _ *wire, a, b *end) {
			old := testkit.Must(b.Listen(test.from))
			waiting := testkit.Must(a.Dial(t.Context(), b.remote, 7, 80))
			next := testkit.Must(b.Listen(test.to))
			testkit.Check(t, old.(*listener).HandOver())
			go func() {
				if conn, err := next.Accept(); err == nil {
					conn.Write([]byte("x"))
				}
			}()
			if _, err := waiting.Read(make([]byte, 1)); (err == nil) != test.wantPassed {
				t.Errorf("port %d replaces %d: reading from port 80: %v, want success = %v", test.to, test.from, err, test.wantPassed)
			}
		})
	}
}

// TestIdleTimeout checks that an idle stream sends keep-alives and is reset if they are not
// answered.
func TestIdleTimeout(t *testing.T) {
	cfg := Config{IdleTimeout: 5 * time.Minute}
	bubble(t, cfg, func(t *testing.T, w *wire, a, b *end) {
		dialled, _ := connect(t, a, b)
		time.Sleep(time.Hour)
		if n := a.Stats().Open; n != 1 {
			t.Fatal("idle stream was closed although its remote is alive")
		}
		w.set(func() { w.cut = true })
		_, err := dialled.Read(make([]byte, 1))
		wantError(t, err, ErrTimeout)
		if n := a.Stats().Open + b.Stats().Open; n != 0 {
			time.Sleep(5 * time.Minute)
		}
		if n := a.Stats().Open + b.Stats().Open; n != 0 {
			t.Errorf("%d streams are still open, want 0", n)
		}
	})
}

func TestGiveUp(t *testing.T) {
	bubble(t, Config{GiveUp: 3 * time.Minute}, func(t *testing.T, w *wire, a, b *end) {
		dialled, _ := connect(t, a, b)
		w.set(func() { w.cut = true })
		start := time.Now()
		dialled.Write([]byte("x"))
		_, err := dialled.Read(make([]byte, 1))
		wantError(t, err, ErrTimeout)
		if took := time.Since(start); took != 3*time.Minute {
			t.Errorf("stream timed out after %v, want 3m", took)
		}
	})
}

// TestWaitAnew checks that WaitAnew restarts the timeout for the peer's ack.
func TestWaitAnew(t *testing.T) {
	bubble(t, Config{GiveUp: 3 * time.Minute}, func(t *testing.T, w *wire, a, b *end) {
		dialled, _ := connect(t, a, b)
		w.set(func() { w.cut = true })
		start := time.Now()
		dialled.Write([]byte("x"))
		time.Sleep(2 * time.Minute)
		a.WaitAnew(dialled.Remote().Hash)
		_, err := dialled.Read(make([]byte, 1))
		wantError(t, err, ErrTimeout)
		if took := time.Since(start); took != 5*time.Minute {
			t.Errorf("stream timed out after %v, want 5m", took)
		}
	})
}

// TestSlowReader checks that a slow reader pauses its peer and loses no data.
func TestSlowReader(t *testing.T) {
	cfg := Config{ReceiveBuffer: 64 << 10, GiveUp: time.Minute}
	uniformBubble(t, cfg, func(t *testing.T, w *wire, a, b *end) {
		w.loss = 0.02
		dialled, accepted := connect(t, a, b)
		const size = 1 << 20
		go func() {
			io.Copy(writerOnly{dialled}, noise(5, size))
			dialled.CloseWrite()
		}()
		time.Sleep(10 * time.Minute)
		if s := a.Stats(); s.PacketsOut > 600 {
			t.Errorf("sent %d packets in 10 min to a remote that does not read, want at most 600", s.PacketsOut)
		}
		accepted.mu.Lock()
		held := accepted.receiver.unread + accepted.receiver.outOfOrderBytes
		accepted.mu.Unlock()
		if held > 2*cfg.ReceiveBuffer {
			t.Errorf("receiver buffers %d bytes, want at most twice ReceiveBuffer", held)
		}
		start := time.Now()
		_, want, _ := sink(noise(5, size))
		if n, got, err := sink(accepted); n != size || got != want || err != nil {
			t.Errorf("read %d bytes, %v; want the %d bytes that were sent", n, err, size)
		}
		if took := time.Since(start); took > 20*time.Second {
			t.Errorf("transfer took %v after the first read, want at most 20s", took)
		}
	})
}

// TestOverrunAtTheEnd checks that a reader gets the end of a response promptly after a long pause. If
// its buffer drops the last segments, no later packet reveals that loss.
func TestOverrunAtTheEnd(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const buffer, start = 512 << 10, 2 << 20
	var longest time.Duration
	for rest := buffer; rest < buffer+300<<10; rest += 10 << 10 {
		uniformBubble(t, Config{ReceiveBuffer: buffer}, func(t *testing.T, w *wire, a, b *end) {
			dialled, accepted := connect(t, a, b)
			go dialled.Write(make([]byte, start+rest))
			read := func(n int) {
				if _, err := io.CopyN(io.Discard, accepted, int64(n)); err != nil {
					t.Fatal(err)
				}
			}
			read(start)
			time.Sleep(14 * time.Second)
			resumed := time.Now()
			read(rest)
			longest = max(longest, time.Since(resumed))
		})
	}
	if longest > time.Second {
		t.Errorf("the rest arrived %v after the pause, want at most 1s", longest)
	}
}

func TestStackCloseLeavesNothing(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		ln, _ := b.Listen(90)
		a.Dial(context.Background(), b.remote, 0, 90)
		go dialled.Write(make([]byte, 4<<20))
		time.Sleep(time.Second)
		b.Close()
		_, err := ln.Accept()
		wantError(t, err, net.ErrClosed)
		_, err = accepted.Read(make([]byte, 1))
		wantError(t, err, net.ErrClosed)
		a.Close()
		_, err = a.Dial(context.Background(), b.remote, 0, 90)
		wantError(t, err, net.ErrClosed)
		time.Sleep(time.Second) // let the packets in flight arrive
		start := time.Now()
		synctest.Wait()
		buf := make([]byte, 1<<20)
		if stacks := string(buf[:runtime.Stack(buf, true)]); strings.Contains(stacks, "onTimer") {
			t.Errorf("a timer is running after Close:\n%s", stacks)
		}
		if time.Since(start) != 0 {
			t.Error("the clock advanced after Close, want no pending timers")
		}
		for _, st := range []*Stream{dialled, accepted} {
			if st.timer != nil && st.timer.Stop() {
				t.Error("a stream's timer is still pending after Close")
			}
		}
	})
}
