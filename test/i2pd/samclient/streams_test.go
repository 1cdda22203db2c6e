package samclient

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

// serveStreams acts as a bridge until its listener is closed. It creates sessions, connects to
// "GOOD", which echoes a line, refuses "BAD", and delivers one incoming stream in response to
// STREAM FORWARD.
func (b *fakeBridge) serveStreams(t *testing.T) {
	for {
		conn, err := b.tcp.Accept()
		if err != nil {
			return
		}
		t.Cleanup(func() { conn.Close() })
		go b.serveCommands(t, conn)
	}
}

func (b *fakeBridge) serveCommands(t *testing.T, conn net.Conn) {
	lines := bufio.NewScanner(conn)
	lines.Buffer(nil, 1<<16)
	for lines.Scan() {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, "HELLO"):
			fmt.Fprintln(conn, "HELLO REPLY RESULT=OK VERSION=3.1")
		case strings.HasPrefix(line, "SESSION CREATE STYLE=STREAM ID=streams-"):
			fmt.Fprintln(conn, "SESSION STATUS RESULT=OK DESTINATION="+b.key.private)
		case strings.HasSuffix(line, " DESTINATION=GOOD"):
			fmt.Fprint(conn, "STREAM STATUS RESULT=OK\nfirst\n") // in a single write
			if lines.Scan() {
				fmt.Fprintln(conn, lines.Text())
			}
			conn.Close()
		case strings.HasSuffix(line, " DESTINATION=BAD"):
			fmt.Fprintln(conn, `STREAM STATUS RESULT=CANT_REACH_PEER MESSAGE="LeaseSet not found"`)
		case line == "NAMING LOOKUP NAME=there.b32.i2p":
			fmt.Fprintln(conn, "NAMING REPLY RESULT=OK NAME=there.b32.i2p VALUE="+b.key.public)
		case strings.HasPrefix(line, "NAMING LOOKUP"):
			fmt.Fprintln(conn, "NAMING REPLY RESULT=KEY_NOT_FOUND NAME=nowhere.b32.i2p")
		case strings.HasPrefix(line, "STREAM FORWARD"):
			fmt.Fprintln(conn, "STREAM STATUS RESULT=OK")
			b.forward(t, line)
		default:
			t.Errorf("unknown command %q", line)
		}
	}
}

// forward delivers one incoming stream.
func (b *fakeBridge) forward(t *testing.T, command string) {
	_, rest, _ := strings.Cut(command, " PORT=")
	port, _, _ := strings.Cut(rest, " ")
	conn, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Error(err)
		return
	}
	fmt.Fprint(conn, b.key.public+" FROM_PORT=0 TO_PORT=0\nhello")
	conn.Close()
}

func TestStreams(t *testing.T) {
	b := newBridge(t)
	go b.serveStreams(t)
	s, err := OpenStreams(t.Context(), b.tcp.Addr().String(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	conn, err := s.Dial(t.Context(), "GOOD")
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(conn, "second")
	if got, err := io.ReadAll(conn); string(got) != "first\nsecond\n" || err != nil {
		t.Errorf("read %q, %v; want %q", got, err, "first\nsecond\n")
	}
	if conn.RemoteAddr() != Addr("GOOD") {
		t.Errorf("RemoteAddr = %v, want GOOD", conn.RemoteAddr())
	}
	if _, err := s.Dial(t.Context(), "BAD"); !errors.Is(err, ErrRefused) {
		t.Errorf("Dial to an unknown Destination = %v, want ErrRefused", err)
	}
	if err := s.Lookup(t.Context(), "there.b32.i2p"); err != nil {
		t.Error(err)
	}
	if err := s.Lookup(t.Context(), "nowhere.b32.i2p"); !errors.Is(err, ErrRefused) {
		t.Errorf("Lookup of an unknown name = %v, want ErrRefused", err)
	}
	checkForwarded(t, s, b.key.public)
}

func checkForwarded(t *testing.T, s *Streams, from string) {
	ln, err := s.Listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got, err := io.ReadAll(conn); string(got) != "hello" || err != nil || conn.RemoteAddr() != Addr(from) {
		t.Errorf("read %q from %.20v, %v; want %q from %.20v", got, conn.RemoteAddr(), err, "hello", from)
	}
	ln.Close()
	if _, err := ln.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close = %v, want net.ErrClosed", err)
	}
}
