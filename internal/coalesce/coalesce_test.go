package coalesce

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A gate is a writer whose writes block until a value is sent on open.
type gate struct {
	open    chan error
	batches [][]byte
}

func (g *gate) Write(b []byte) (int, error) {
	if err := <-g.open; err != nil {
		return 0, err
	}
	g.batches = append(g.batches, bytes.Clone(b))
	return len(b), nil
}

func put(s string) func([]byte) []byte {
	return func(b []byte) []byte { return append(b, s...) }
}

func TestBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{open: make(chan error, 3)}
		w := New(g, 100)
		w.Append(put("first"))
		synctest.Wait() // the first frame is being written on its own
		w.Append(put("second"))
		w.Append(put("third"))
		g.open <- nil
		g.open <- nil
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		if len(g.batches) != 2 || string(g.batches[0]) != "first" || string(g.batches[1]) != "secondthird" {
			t.Errorf("batches = %q, want [first secondthird]", g.batches)
		}
		if err := w.Append(put("late")); err != ErrClosed {
			t.Errorf("Append after Close = %v, want ErrClosed", err)
		}
	})
}

func TestFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{open: make(chan error, 3)}
		w := New(g, 10)
		w.Append(put("0"))
		synctest.Wait()
		if err := w.Append(put("12345678")); err != nil {
			t.Error(err)
		}
		if err := w.Append(put("abc")); err != ErrFull {
			t.Errorf("Append of 11 bytes with a limit of 10 = %v, want ErrFull", err)
		}
		if err := w.Append(put("9a")); err != nil {
			t.Errorf("Append of a frame that still fits = %v, want nil", err)
		}
		g.open <- nil
		g.open <- nil
		w.Close()
		if len(g.batches) != 2 || string(g.batches[1]) != "123456789a" {
			t.Errorf("batches = %q, want [0 123456789a]", g.batches)
		}
	})
}

// TestBurstIsForgotten checks that a buffer enlarged by a burst is kept during the burst and
// released afterwards.
func TestBurstIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{open: make(chan error)}
		w := New(g, 1<<20)
		held := func() int { return cap(w.pending) + cap(w.spare) }
		write := func(size int) {
			w.Append(put(string(make([]byte, size)))) // this frame is written while the next one is buffered
			synctest.Wait()
			w.Append(put(string(make([]byte, size))))
			g.open <- nil
			g.open <- nil
			synctest.Wait()
		}
		for range 3 {
			write(500 << 10)
			for range 100 {
				write(100)
			}
		}
		if n := held(); n < 1000<<10 {
			t.Errorf("buffer capacity during a burst = %d, want at least 1000 KiB", n)
		}
		time.Sleep(shrinkDelay)
		for range 2 {
			write(100)
		}
		if n := held(); n > 2*smallBufferSize {
			t.Errorf("buffer capacity after the burst = %d, want at most %d", n, 2*smallBufferSize)
		}
		w.Close()
	})
}

func TestWriteFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{open: make(chan error, 1)}
		broken := errors.New("broken")
		g.open <- broken
		w := New(g, 10)
		w.Append(put("x"))
		synctest.Wait()
		if err := w.Append(put("y")); !errors.Is(err, ErrClosed) || !errors.Is(err, broken) {
			t.Errorf("Append = %v, want ErrClosed wrapping the write error", err)
		}
		if err := w.Close(); err != broken {
			t.Errorf("Close = %v, want the write error", err)
		}
	})
}

func TestCloseHonoursDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clientConn, serverConn := net.Pipe()
		defer serverConn.Close()
		w := New(clientConn, 10)
		w.Append(put("nobody reads"[:10]))
		clientConn.SetWriteDeadline(time.Now().Add(time.Second))
		if err := w.Close(); err == nil {
			t.Error("Close = nil, want an error for the unwritten frame")
		}
		clientConn.Close()
	})
}

// TestConcurrent checks that frames from many goroutines arrive intact, and that each goroutine's
// frames arrive in order.
func TestConcurrent(t *testing.T) {
	const writers, frames = 8, 500
	clientConn, serverConn := net.Pipe()
	w := New(clientConn, 1<<20)
	var group sync.WaitGroup
	for i := range writers {
		group.Go(func() {
			for n := range frames {
				w.Append(func(b []byte) []byte {
					return binary.BigEndian.AppendUint32(append(b, byte(i)), uint32(n))
				})
			}
		})
	}
	go func() { group.Wait(); w.Close(); clientConn.Close() }()
	var next [writers]uint32
	var frame [5]byte
	for {
		if _, err := io.ReadFull(serverConn, frame[:]); err != nil {
			break
		}
		i, n := frame[0], binary.BigEndian.Uint32(frame[1:])
		if n != next[i] {
			t.Fatalf("writer %d: frame %d, want %d", i, n, next[i])
		}
		next[i]++
	}
	for i, n := range next {
		if n != frames {
			t.Errorf("writer %d: %d frames, want %d", i, n, frames)
		}
	}
}

func TestAppendDoesNotAllocate(t *testing.T) {
	w := New(io.Discard, 1<<16)
	defer w.Close()
	packet := make([]byte, 1000)
	appendOne := func() {
		for w.Append(func(b []byte) []byte { return append(b, packet...) }) == ErrFull {
		}
	}
	for range 1000 { // lets both buffers grow to the limit
		appendOne()
	}
	if n := testing.AllocsPerRun(1000, appendOne); n > 0 {
		t.Errorf("%v allocations per frame, want 0", n)
	}
}

func BenchmarkAppend(b *testing.B) {
	w := New(io.Discard, 1<<18)
	defer w.Close()
	packet := make([]byte, 1000)
	b.SetBytes(int64(len(packet)))
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			w.Append(func(b []byte) []byte { return append(b, packet...) })
		}
	})
}

// TestUrgentFramesOvertake checks that a full queue neither refuses an urgent frame, nor delays it by
// more than one piece.
func TestUrgentFramesOvertake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{open: make(chan error)}
		w := New(g, 8*PieceSize)
		packet, packets := strings.Repeat("p", 1000), 0
		fill := func() {
			for w.Append(put(packet)) == nil {
				packets++
			}
			synctest.Wait()
		}
		fill()
		g.open <- nil
		fill()
		fill()

		written := len(g.batches)
		for _, frame := range []string{"ping", "pong"} {
			if err := w.AppendUrgent(put(frame)); err != nil {
				t.Errorf("AppendUrgent to a full queue = %v, want nil", err)
			}
		}
		time.Sleep(time.Second)
		if got := w.Delay(); got != time.Second {
			t.Errorf("Delay = %v after a second without progress, want 1s", got)
		}
		close(g.open)
		synctest.Wait()
		w.Close()

		if next := g.batches[written+1]; !bytes.HasPrefix(next, []byte("pingpong")) {
			t.Errorf("the next write begins with %.8q, want the urgent frames", next)
		}
		for _, batch := range g.batches {
			if len(batch) > PieceSize+len(packet)+8 {
				t.Errorf("a write has %d bytes, want about %d at most", len(batch), PieceSize)
			}
		}
		if got := bytes.Count(bytes.Join(g.batches, nil), []byte(packet)); got != packets {
			t.Errorf("%d packets were written, want %d", got, packets)
		}
		if got := w.Delay(); got != 0 {
			t.Errorf("Delay of an empty queue = %v, want 0", got)
		}
	})
}

func TestCloseWritesTheRestTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{open: make(chan error)}
		w := New(g, 8*PieceSize)
		w.Append(put("first"))
		synctest.Wait()
		for range 8 {
			w.Append(put(strings.Repeat("p", PieceSize)))
		}
		time.AfterFunc(time.Second, func() { close(g.open) })
		w.Close()
		if len(g.batches) != 2 {
			t.Errorf("Close needed %d writes, want 2", len(g.batches))
		}
	})
}
