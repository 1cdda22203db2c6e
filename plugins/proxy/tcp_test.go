package proxy

import (
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
)

// tcpTarget serves each connection with handle.
func tcpTarget(t *testing.T, handle func(*net.TCPConn)) (url string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go handle(conn.(*net.TCPConn))
		}
	}()
	return "tcp://" + ln.Addr().String()
}

// TestTCPHalfClose checks that the visitor's half-close reaches a target that replies only after
// EOF.
func TestTCPHalfClose(t *testing.T) {
	target := tcpTarget(t, func(conn *net.TCPConn) {
		defer conn.Close()
		text, _ := io.ReadAll(conn)
		io.WriteString(conn, strings.ToUpper(string(text)))
	})
	conn := newWorld(t, &Service{Target: target}).dial()
	text := strings.Repeat("text ", 100_000)
	io.WriteString(conn, text)
	conn.CloseWrite()
	if got, err := io.ReadAll(conn); err != nil || string(got) != strings.ToUpper(text) {
		t.Errorf("read %d bytes, %v; want %d in upper case", len(got), err, len(text))
	}
}

func TestTCPOtherHalfClose(t *testing.T) {
	got := make(chan string, 1)
	target := tcpTarget(t, func(conn *net.TCPConn) {
		defer conn.Close()
		io.WriteString(conn, "greeting")
		conn.CloseWrite()
		text, _ := io.ReadAll(conn)
		got <- string(text)
	})
	conn := newWorld(t, &Service{Target: target}).dial()
	if text, err := io.ReadAll(conn); string(text) != "greeting" || err != nil {
		t.Errorf("read = %q, %v; want greeting", text, err)
	}
	io.WriteString(conn, "answer")
	conn.CloseWrite()
	if text := <-got; text != "answer" {
		t.Errorf("the target received %q, want answer", text)
	}
}

// TestTCPResets checks that a reset is forwarded as a reset in both directions, and not as EOF.
func TestTCPResets(t *testing.T) {
	read := make(chan error, 1)
	target := tcpTarget(t, func(conn *net.TCPConn) {
		command := make([]byte, 1)
		io.ReadFull(conn, command)
		if command[0] == 'r' {
			conn.SetLinger(0)
			conn.Close()
			return
		}
		conn.Write(command)
		_, err := conn.Read(command)
		read <- err
		conn.Close()
	})
	w := newWorld(t, &Service{Target: target})
	conn := w.dial()
	io.WriteString(conn, "r")
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("visitor's read error = %v, want ECONNRESET", err)
	}
	conn = w.dial()
	io.WriteString(conn, "x")
	io.ReadFull(conn, make([]byte, 1))
	conn.SetLinger(0)
	conn.Close()
	if err := <-read; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("target's read error = %v, want ECONNRESET", err)
	}
}

func TestTCPTargetIsDown(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	target := "tcp://" + ln.Addr().String()
	w := newWorld(t, &Service{Target: target})
	ln.Close() // closing it earlier could let newWorld take the same port
	wantReset(t, w)
	if !w.log.Await("start it, or correct the setting target") || !w.log.Await(target) {
		t.Errorf("while the target is down: want the target and a hint in the log:\n%s", w.log.String())
	}
}

// wantReset opens a stream and checks that it is reset.
func wantReset(t *testing.T, w *world) {
	t.Helper()
	conn, err := net.Dial("tcp", w.addr) // the reset may arrive before Dial returns
	if err == nil {
		defer conn.Close()
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("stream error = %v, want ECONNRESET", err)
	}
}

// TestTCPDrain checks that an open stream continues after the service's context is canceled, and
// that Serve waits for it.
func TestTCPDrain(t *testing.T) {
	target := tcpTarget(t, func(conn *net.TCPConn) {
		defer conn.Close()
		io.Copy(conn, conn)
	})
	w := newWorld(t, &Service{Target: target, MaxPerRemote: 1})
	conn := w.dial()
	echo := func() {
		io.WriteString(conn, "word")
		got := make([]byte, 4)
		if _, err := io.ReadFull(conn, got); err != nil || string(got) != "word" {
			t.Fatalf("echo = %q, %v; want word", got, err)
		}
	}
	echo()
	wantReset(t, w) // exceeds MaxPerRemote
	w.stop()
	for { // until the port is closed
		c, err := net.Dial("tcp", w.addr)
		if err != nil {
			break
		}
		c.Close()
	}
	echo()
	conn.Close() // the cleanup then waits for Serve
}

func TestBadInput(t *testing.T) {
	for _, test := range []struct {
		s    Service
		want string
	}{
		{Service{}, "setting target: value is empty: want http://HOST:PORT"},
		{Service{Target: "127.0.0.1:8080"}, "setting target"},
		{Service{Target: "localhost"}, "setting target"},
		{Service{Target: "ftp://127.0.0.1"}, `setting target: "ftp": want http://`},
		{Service{Target: "tls://127.0.0.1"}, "no port from 1"},
		{Service{Target: "http://127.0.0.1", TLSInsecure: true}, "need a target with https://"},
		{Service{Target: "https://127.0.0.1", TLSInsecure: true, TLSCA: "proxy.go"}, "no effect with tls-insecure"},
		{Service{Target: "https://127.0.0.1", TLSCA: "proxy.go"}, "no certificate in PEM"},
		{Service{Target: "https://127.0.0.1", TLSCA: "missing.pem"}, "setting tls-ca"},
		{Service{Target: "http://127.0.0.1", Allow: []string{"example.i2p"}}, "setting allow"},
		{Service{Target: "http://127.0.0.1", Block: []string{"x"}}, "setting block"},
		{Service{Target: "http://127.0.0.1", StreamsPerDay: -1}, "negative"},
		{Service{Target: "udp://127.0.0.1:53", Allow: []string{i2p.Hash{}.Base32()}}, "not authenticated"},
		{Service{Target: "udp://127.0.0.1:53", StreamsPerHour: 1}, "not authenticated"},
		{Service{Target: "udp://127.0.0.1:53", CheckInterval: backend.Duration(time.Second)}, "cannot be checked"},
		{Service{Target: "http://192.0.2.1", UniqueLocal: new(true)}, "setting unique-local"},
		{Service{Target: "http://[::1]", UniqueLocal: new(true)}, "setting unique-local"},
		{Service{Target: "unix:/run/app.sock", UniqueLocal: new(true)}, "setting unique-local"},
		{Service{Target: "http://127.0.0.1:8080/app"}, "more than a host and a port"},
		{Service{Target: "http://127.0.0.1:8080?x=y"}, "more than a host and a port"},
		{Service{Target: "http://me:secret@127.0.0.1"}, "more than a host and a port"},
		{Service{Target: "http://127.0.0.1:99999"}, "no port from 1"},
		{Service{Target: "http://127.0.0.1:0"}, "no port from 1"},
		{Service{Target: "tcp://127.0.0.1"}, "no port from 1"},
		{Service{Target: "unix:app.sock"}, "not an absolute path"},
		{Service{Target: "http://%zz"}, "cannot parse"},
		{Service{Target: "tcp://127.0.0.1:22", SpoofHost: "x"}, "setting spoof-host is for HTTP"},
		{Service{Target: "tcp://127.0.0.1:22", RejectInproxy: true}, "setting reject-inproxy is for HTTP"},
		{Service{Target: "http://127.0.0.1", SpoofHost: "http://x/"}, "is not a host name"},
		{Service{Target: "http://127.0.0.1", MaxBody: -2}, "setting max-body is negative"},
		{Service{Target: "http://127.0.0.1", ResponseTimeout: 30}, "setting response-timeout: invalid duration 30ns"},
	} {
		err := test.s.Serve(t.Context(), nil)
		if err == nil || !strings.Contains(err.Error(), test.want) || !strings.HasPrefix(err.Error(), "proxy: ") || strings.Contains(err.Error(), "secret") {
			t.Errorf("target %q: Serve error = %v, want %q", test.s.Target, err, test.want)
		}
	}
	for text, want := range map[string]target{
		"http://127.0.0.1":     {true, "tcp", "127.0.0.1:80", false},
		"http://[::1]:8080/":   {true, "tcp", "[::1]:8080", false},
		"unix:/run/app.sock":   {true, "unix", "/run/app.sock", false},
		"unix:///run/app.sock": {true, "unix", "/run/app.sock", false},
		"https://localhost":    {true, "tcp", "localhost:443", true},
		"tcp://localhost:22":   {false, "tcp", "localhost:22", false},
	} {
		if got, err := parseTarget(text); err != nil || got != want {
			t.Errorf("parseTarget(%s) = %+v, %v; want %+v", text, got, err, want)
		}
	}
}
