package samclient

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
)

// A keyVector is one set of keys that a real i2pd generated.
type keyVector struct{ signature, b32, public, private string }

func vectors(tb testing.TB) (all []keyVector) {
	tb.Helper()
	text, err := os.ReadFile("../../../i2p/testdata/dest-generate.tsv")
	if err != nil {
		tb.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) == 5 && f[0] != "#" {
			all = append(all, keyVector{f[0], f[2], f[3], f[4]})
		}
	}
	if len(all) == 0 {
		tb.Fatal("no vectors")
	}
	return all
}

func TestDestinationOfRealKeys(t *testing.T) {
	for _, v := range vectors(t) {
		got, err := destinationOf(v.private)
		if err != nil || got != v.public {
			t.Errorf("destinationOf for signature type %s = %.20s, %v; want the public Destination", v.signature, got, err)
		}
	}
}

func TestDestinationErrorsQuoteNothing(t *testing.T) {
	private := vectors(t)[0].private
	for _, bad := range []string{"", "AAAA", private[:200], "!" + private} {
		_, err := destinationOf(bad)
		if !errors.Is(err, ErrProtocol) || (bad != "" && strings.Contains(err.Error(), bad)) {
			t.Errorf("destinationOf(%.10q) = %v, want ErrProtocol without the input in its text", bad, err)
		}
	}
}

func TestParseAnswer(t *testing.T) {
	got, err := parseAnswer("SESSION STATUS RESULT=OK DESTINATION=AA==\n", "SESSION STATUS")
	if err != nil || got["DESTINATION"] != "AA==" {
		t.Errorf("parseAnswer = %v, %v; want DESTINATION AA==", got, err)
	}
	_, err = parseAnswer("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"no such style\"\n", "SESSION STATUS")
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "no such style") {
		t.Errorf("parseAnswer of a refusal = %v, want ErrRefused with the bridge's message", err)
	}
	if _, err = parseAnswer("HTTP/1.1 400\n", "HELLO REPLY"); !errors.Is(err, ErrProtocol) {
		t.Errorf("parseAnswer of an HTTP response = %v, want ErrProtocol", err)
	}
}

func FuzzParseDatagram(f *testing.F) {
	f.Add([]byte("AAAA\npayload"))
	f.Add([]byte("AAAA FROM_PORT=1 TO_PORT=2\n"))
	f.Add([]byte("\n"))
	f.Fuzz(func(t *testing.T, packet []byte) {
		d, ok := parseDatagram(packet)
		if ok && (d.From == "" || strings.ContainsAny(d.From, " \n")) {
			t.Errorf("From = %q, want a single non-empty word", d.From)
		}
	})
}

// A fakeBridge is a fake i2pd SAM bridge for one client. It answers commands, and echoes every
// datagram as if the destination had sent it back.
type fakeBridge struct {
	tcp net.Listener
	udp *net.UDPConn
	key keyVector
}

func newBridge(t *testing.T) *fakeBridge {
	t.Helper()
	b := &fakeBridge{key: vectors(t)[8]}
	var err error
	b.tcp, err = net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b.udp, err = net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.tcp.Close(); b.udp.Close() })
	return b
}

// serve answers the commands on one connection. It replies to SESSION CREATE with status, and then
// returns the connection and that command.
func (b *fakeBridge) serve(t *testing.T, status string) (conn net.Conn, forward string) {
	conn, err := b.tcp.Accept()
	if err != nil {
		t.Error(err)
		return nil, ""
	}
	lines := bufio.NewScanner(conn)
	lines.Buffer(nil, 1<<16)
	for lines.Scan() {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, "HELLO"):
			fmt.Fprintln(conn, "HELLO REPLY RESULT=OK VERSION=3.1")
		case strings.HasPrefix(line, "SESSION CREATE STYLE=DATAGRAM"):
			fmt.Fprintln(conn, status)
			return conn, line
		default:
			t.Errorf("unknown command %q", line)
		}
	}
	return conn, ""
}

func (b *fakeBridge) echo() {
	buf := make([]byte, 64<<10)
	for {
		n, from, err := b.udp.ReadFromUDP(buf)
		if err != nil {
			return
		}
		header, payload, _ := strings.Cut(string(buf[:n]), "\n")
		_, _ = b.udp.WriteToUDP([]byte(strings.Fields(header)[2]+"\n"+payload), from)
	}
}

func TestRemote(t *testing.T) {
	b := newBridge(t)
	go b.echo()
	served := make(chan net.Conn, 1)
	go func() {
		conn, command := b.serve(t, "SESSION STATUS RESULT=OK DESTINATION="+b.key.private)
		if !strings.Contains(command, " HOST=127.0.0.1 PORT=") || !strings.HasSuffix(command, " inbound.length=1") {
			t.Errorf("SESSION CREATE command = %q, want HOST, PORT and inbound.length=1", command)
		}
		served <- conn
	}()
	r, err := Open(t.Context(), b.tcp.Addr().String(),
		Options{UDPAddr: b.udp.LocalAddr().String(), Params: []string{"inbound.length=1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if r.Destination() != b.key.public || r.PrivateKey() != b.key.private {
		t.Error("session keys differ from those that the bridge returned")
	}
	if err := r.Send("AAAA", []byte("two\nlines")); err != nil {
		t.Fatal(err)
	}
	if d := <-r.Datagrams(); d.From != "AAAA" || string(d.Payload) != "two\nlines" {
		t.Errorf("received %+v, want the echoed datagram from AAAA", d)
	}
	if err := r.Send("AAAA", make([]byte, MaxPayload+1)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("Send of an oversized payload = %v, want ErrTooLarge", err)
	}
	(<-served).Close() // the router dies
	if _, ok := <-r.Datagrams(); ok {
		t.Error("received a datagram after the bridge closed, want a closed channel")
	}
}

func TestOpenRefused(t *testing.T) {
	b := newBridge(t)
	go b.serve(t, "SESSION STATUS RESULT=DUPLICATED_ID")
	_, err := Open(t.Context(), b.tcp.Addr().String(), Options{UDPAddr: b.udp.LocalAddr().String()})
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "DUPLICATED_ID") {
		t.Errorf("Open = %v, want ErrRefused with DUPLICATED_ID", err)
	}
}

// TestOpenCanceled checks that Open returns when its context is canceled, even if the bridge never
// replies.
func TestOpenCanceled(t *testing.T) {
	b := newBridge(t)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		conn, err := b.tcp.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		cancel()
		_, _ = bufio.NewReader(conn).ReadString(0) // blocks until the client closes the connection
	}()
	_, err := Open(ctx, b.tcp.Addr().String(), Options{UDPAddr: b.udp.LocalAddr().String()})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Open = %v, want context.Canceled", err)
	}
}

func TestReadReceived(t *testing.T) {
	lines := bufio.NewReader(strings.NewReader("DATAGRAM RECEIVED DESTINATION=AAAA SIZE=9\ntwo\nlinesRAW RECEIVED SIZE=1\nxRAW RECEIVED SIZE=99999\n"))
	if d, err := readReceived(lines, "DATAGRAM"); err != nil || d.From != "AAAA" || string(d.Payload) != "two\nlines" {
		t.Errorf("readReceived(DATAGRAM) = %+v, %v; want two lines from AAAA", d, err)
	}
	if d, err := readReceived(lines, "RAW"); err != nil || d.From != "" || string(d.Payload) != "x" {
		t.Errorf("readReceived(RAW) = %+v, %v; want payload x without a sender", d, err)
	}
	if _, err := readReceived(lines, "RAW"); !errors.Is(err, ErrProtocol) {
		t.Errorf("readReceived with SIZE=99999 = %v, want ErrProtocol", err)
	}
}
