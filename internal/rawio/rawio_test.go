package rawio

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"
)

// pair returns a plain TCP connection and its other end, accepted through Listener.
func pair(t *testing.T) (plain *net.TCPConn, wrapped net.Conn) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if wrapped, err = Listener(ln).Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(); wrapped.Close() })
	return conn.(*net.TCPConn), wrapped
}

func TestConn(t *testing.T) {
	nettest.TestConn(t, func() (a, b net.Conn, stop func(), err error) {
		plain, wrapped := pair(t)
		return Conn(plain), wrapped, func() { plain.Close(); wrapped.Close() }, nil
	})
}

// TestLongWrite checks that a write larger than the socket buffer arrives intact, followed by EOF.
func TestLongWrite(t *testing.T) {
	plain, wrapped := pair(t)
	sent := make([]byte, 16<<20)
	rand.Read(sent)
	go func() {
		defer wrapped.Close()
		if n, err := wrapped.Write(sent); n != len(sent) || err != nil {
			t.Errorf("Write = %d, %v; want %d, nil", n, err, len(sent))
		}
	}()
	if got, err := io.ReadAll(Conn(plain)); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("read %d of %d bytes, error %v; want all data intact", len(got), len(sent), err)
	}
}

func TestErrors(t *testing.T) {
	plain, wrapped := pair(t)
	read := func(want error) {
		t.Helper()
		n, err := wrapped.Read(make([]byte, 1))
		if op, ok := err.(*net.OpError); n != 0 || !ok || op.Op != "read" || !errors.Is(err, want) {
			t.Errorf("read %d bytes, error %v, want %v", n, err, want)
		}
	}
	wrapped.SetReadDeadline(time.Now().Add(time.Millisecond))
	read(os.ErrDeadlineExceeded)
	wrapped.SetReadDeadline(time.Time{})
	plain.SetLinger(0)
	plain.Close()
	read(syscall.ECONNRESET)
	if _, err := wrapped.Write([]byte{1}); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("Write after the reset = %v, want EPIPE", err)
	}
	wrapped.Close()
	read(net.ErrClosed)
}

func TestNoAllocation(t *testing.T) {
	plain, wrapped := pair(t)
	other, b := Conn(plain), make([]byte, 1)
	if n := testing.AllocsPerRun(100, func() { other.Write(b); wrapped.Read(b) }); n > 0 {
		t.Errorf("%v allocations per Write and Read, want 0", n)
	}
}
