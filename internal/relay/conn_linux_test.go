package relay

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func socketPair(t *testing.T) (own, peer *net.TCPConn) {
	ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer ln.Close()
	own = testkit.Must(net.Dial("tcp", ln.Addr().String())).(*net.TCPConn)
	peer = testkit.Must(ln.Accept()).(*net.TCPConn)
	t.Cleanup(func() {
		own.Close()
		peer.Close()
	})
	return own, peer
}

func TestEnds(t *testing.T) {
	exit := func(c *Conn) error { return c.socket.Close() } // as the kernel does for a killed process
	for name, test := range map[string]struct {
		wrap     func(net.Conn) *Conn
		finished bool
		end      func(*Conn) error
		want     error
	}{
		"Close":                  {Guard, false, (*Conn).Close, syscall.ECONNRESET},
		"exit":                   {Guard, false, exit, syscall.ECONNRESET},
		"Close after CloseWrite": {Guard, true, (*Conn).Close, nil},
		"exit after CloseWrite":  {Guard, true, exit, nil},
		"Close without a guard":  {Wrap, false, (*Conn).Close, nil},
		"Reset without a guard":  {Wrap, false, (*Conn).Reset, syscall.ECONNRESET},
	} {
		const size = 200_000 // exceeds the peer's window, so that some of it is unsent at the end
		own, peer := socketPair(t)
		own.SetWriteBuffer(size)
		c := test.wrap(own)
		testkit.Must(c.Write(make([]byte, size)))
		if test.finished {
			c.CloseWrite()
		}
		test.end(c)

		n, err := io.Copy(io.Discard, peer)
		if !errors.Is(err, test.want) || (err == nil && n != size) {
			t.Errorf("%s: the peer read %d of %d bytes with the error %v, want %v", name, n, size, err, test.want)
		}
	}
}

// TestWriteDoesNotHideReset lets a write be the first to learn how the peer has ended.
func TestWriteDoesNotHideReset(t *testing.T) {
	for _, want := range []error{syscall.ECONNRESET, io.EOF} {
		own, peer := socketPair(t)
		c := Guard(own)
		if want != io.EOF {
			peer.SetLinger(0)
		}
		peer.Close()

		testkit.Until(t, "a write fails", func() bool {
			_, err := io.WriteString(c, "x")
			return err != nil
		})
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
			t.Errorf("Read = %v, want %v", err, want)
		}
	}
}

func TestEOFDoesNotWaitForWrite(t *testing.T) {
	own, peer := socketPair(t)
	c := Guard(own)
	go c.Write(make([]byte, 32<<20))
	testkit.Must(peer.Read(make([]byte, 1)))

	peer.CloseWrite()
	if _, err := c.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("Read = %v, want io.EOF", err)
	}
}

func TestHijackKeepsEarlyData(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := testkit.Must(Hijack(w, r))
		defer c.Close()
		io.Copy(c, c)
	}))
	defer server.Close()

	conn := testkit.Must(net.Dial("tcp", server.Listener.Addr().String()))
	defer conn.Close()
	io.WriteString(conn, "GET / HTTP/1.0\r\n\r\nearly\n")
	if got, err := bufio.NewReader(conn).ReadString('\n'); got != "early\n" {
		t.Errorf("echo = %q, %v; want the data that followed the header", got, err)
	}
}
