package accept

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// A scriptedListener returns its connections and errors in order, and then blocks until it is
// closed.
type scriptedListener struct {
	steps  []any // net.Conn or error
	closed chan struct{}
	once   sync.Once
}

func (s *scriptedListener) Accept() (net.Conn, error) {
	if len(s.steps) == 0 {
		<-s.closed
		return nil, net.ErrClosed
	}
	step := s.steps[0]
	s.steps = s.steps[1:]
	if nc, ok := step.(net.Conn); ok {
		return nc, nil
	}
	return nil, step.(error)
}

func (s *scriptedListener) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}

func (s *scriptedListener) Addr() net.Addr { return &net.TCPAddr{Port: 7} }

var errFull = errors.New("too many open files")

func failures(n int) (steps []any) {
	for range n {
		steps = append(steps, errFull)
	}
	return steps
}

// TestEach checks that a temporary Accept error does not stop serving, and that Each waits for open
// connections before it returns.
func TestEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clientConn, serverConn := net.Pipe()
		ln := &scriptedListener{steps: append(failures(maxAttempts-1), serverConn), closed: make(chan struct{})}
		ctx, cancel := context.WithCancel(t.Context())
		release, result := make(chan struct{}), make(chan error)
		go func() {
			result <- Each(ctx, ln, "accept", func(ctx context.Context, nc net.Conn) {
				io.WriteString(nc, "x")
				<-ctx.Done()
				nc.Close()
				<-release
			})
		}()
		if _, err := clientConn.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		cancel()
		synctest.Wait()
		select {
		case err := <-result:
			t.Errorf("Each returned %v before its handler did", err)
		default:
		}
		close(release)
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

func TestEachFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ln := &scriptedListener{steps: failures(maxAttempts), closed: make(chan struct{})}
		err := Each(t.Context(), ln, "accept SAM clients", nil)
		if !errors.Is(err, errFull) || !strings.HasPrefix(err.Error(), "accept SAM clients on :7") {
			t.Errorf("Each = %v, want errFull with the operation and address as prefix", err)
		}
		<-ln.closed // Each closes the listener
	})
}

// TestEachAfterTheEnd checks that a connection accepted as the context is canceled is closed
// instead of served.
func TestEachAfterTheEnd(t *testing.T) {
	clientConn, serverConn := net.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Each(ctx, &scriptedListener{steps: []any{serverConn}, closed: make(chan struct{})}, "accept", nil); err != nil {
		t.Error(err)
	}
	if _, err := clientConn.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("Read = %v, want EOF from a closed connection", err)
	}
}

// TestPatient checks that Accept keeps retrying while the process is out of file descriptors, and
// logs the reason.
func TestPatient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		full := &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
		_, serverConn := net.Pipe()
		ln := &scriptedListener{closed: make(chan struct{})}
		for range 100 {
			ln.steps = append(ln.steps, full)
		}
		ln.steps = append(ln.steps, serverConn, errFull)
		retrying := WithRetry(ln, slog.New(slog.NewTextHandler(&log, nil)))
		if nc, err := retrying.Accept(); nc != serverConn || err != nil {
			t.Errorf("Accept = %v, %v; want the connection", nc, err)
		}
		if s := log.String(); strings.Count(s, "LimitNOFILE=") != 2 {
			t.Errorf("log after 90 s, want two warnings with LimitNOFILE:\n%s", s)
		}
		if _, err := retrying.Accept(); err != errFull {
			t.Errorf("Accept = %v, want errFull passed through", err)
		}
		ln.steps = []any{full}
		time.AfterFunc(time.Millisecond, func() { retrying.Close() })
		if _, err := retrying.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept closed while retrying = %v, want net.ErrClosed", err)
		}
	})
}
