package stock

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// runUpstream runs a Router on a fake bridge. Because sam3 needs real sockets, these tests do not
// use a synctest bubble and wait for events instead.
func runUpstream(t *testing.T) (*fakeBridge, *Router, *logtest.Buffer) {
	keys := testkit.Keys(t)
	bridge, out := startBridge(t, keys), &logtest.Buffer{}
	t.Cleanup(func() {
		if strings.Contains(out.String(), keys.Base64()[600:640]) {
			t.Error("the log contains the private keys")
		}
	})

	upstream := &UpstreamConfig{
		Addr:    bridge.tcp.Addr().String(),
		UDPPort: bridge.udp.LocalAddr().(*net.UDPAddr).Port,
		Keys:    keys,
		Options: []string{"inbound.quantity=2"},
	}
	if err := upstream.Check(); err != nil {
		t.Fatal(err)
	}

	r := newRouter(Config{Upstream: upstream}, out)
	run(t, r)
	return bridge, r, out
}

// awaitLog waits until the log contains text n times.
func awaitLog(t *testing.T, out *logtest.Buffer, text string, n int) {
	t.Helper()
	testkit.Until(t, fmt.Sprintf("%q is logged %d times", text, n), func() bool { return strings.Count(out.String(), text) >= n })
}

// sessionOpenedLog is the log line that the Router writes for each session with the bridge.
const sessionOpenedLog = "level=INFO msg=\"SAM bridge session opened\""

// attachBackend waits until the nth bridge session is open and then attaches a backend.
func attachBackend(t *testing.T, r *Router, out *logtest.Buffer, n int, cfg sam.ClientConfig) *sam.PacketClient {
	t.Helper()
	awaitLog(t, out, sessionOpenedLog, n)
	cfg.Dial = dialSAM(r)
	client, err := sam.Dial(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func TestUpstreamCarriesRawDatagrams(t *testing.T) {
	bridge, r, out := runUpstream(t)
	received, status := make(chan string, 10), make(chan error, 10)
	client := attachBackend(t, r, out, 1, sam.ClientConfig{
		SendStatus: true,
		OnPacket:   func(p sam.Packet) { received <- string(p.Data) },
		OnStatus:   func(_ uint32, err error) { status <- err },
	})
	defer client.Close()
	if s := r.Status(); !s.RouterUp {
		t.Errorf("Status() = %+v, want the router up", s)
	}
	if strings.Count(out.String(), "upstream SAM is a fallback") != 1 {
		t.Error("the log does not contain exactly one notice that upstream SAM is a fallback")
	}
	if q, _ := bridge.option("inbound.quantity"); q != "2" {
		t.Errorf("inbound.quantity=%q, want 2", q)
	}
	if enc, _ := bridge.option("i2cp.leaseSetEncType"); enc != "4" {
		t.Errorf("i2cp.leaseSetEncType=%q, want 4", enc)
	}
	bridge.deliver("in\n\x00")
	if got := <-received; got != "in\n\x00" {
		t.Errorf("received %q, want %q", got, "in\n\x00")
	}
	peer, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	p := sam.Packet{Peer: peer.Destination, Protocol: 18, ID: 1, Data: []byte("out")}
	client.Send(p)
	if got := <-bridge.sent; !strings.HasSuffix(got, " "+peer.Destination.Base64()+" out") {
		t.Errorf("the bridge received %q, want the peer's Destination and the payload \"out\"", got)
	}
	if err := <-status; err != nil {
		t.Errorf("send status = %v, want nil", err)
	}
	checkRefused(t, client, p, status)
	if s := r.Status(); s.PacketsIn != 1 || s.PacketsOut != 1 || s.Dropped != 3 {
		t.Errorf("Status() = %+v, want 1 packet in, 1 out and 3 dropped", s)
	}
}

// checkRefused sends three variants of p that stock SAM cannot carry and checks that each is
// refused.
func checkRefused(t *testing.T, client *sam.PacketClient, p sam.Packet, status <-chan error) {
	t.Helper()
	for _, change := range []func(*sam.Packet){
		func(p *sam.Packet) { p.Protocol = 6 },
		func(p *sam.Packet) { p.ToPort = 80 },
		func(p *sam.Packet) { p.Data = make([]byte, maxDatagram) },
	} {
		refused := p
		change(&refused)
		client.Send(refused)
		if err := <-status; !errors.Is(err, sam.ResultI2PError) {
			t.Errorf("protocol %d, port %d, %d bytes: send status = %v, want I2P_ERROR", refused.Protocol, refused.ToPort, len(refused.Data), err)
		}
	}
}

func TestUpstreamLookup(t *testing.T) {
	bridge, r, out := runUpstream(t)
	client := attachBackend(t, r, out, 1, sam.ClientConfig{})
	defer client.Close()
	if got, err := r.upstream.Lookup(t.Context(), "ME"); err != nil || got != bridge.keys.Destination {
		t.Errorf("Lookup(ME) = %v, %v; want the bridge's Destination", got, err)
	}
	if _, err := r.upstream.Lookup(t.Context(), "unknown.i2p"); !errors.Is(err, sam.ResultKeyNotFound) {
		t.Errorf("Lookup(unknown.i2p) = %v, want KEY_NOT_FOUND", err)
	}
}

func TestUpstreamReconnects(t *testing.T) {
	switches.SkipUnlessSlow(t)
	bridge, r, out := runUpstream(t)
	client := attachBackend(t, r, out, 1, sam.ClientConfig{})
	bridge.drop()
	<-client.Done()
	client.Close()
	received := make(chan string, 1)
	again := attachBackend(t, r, out, 2, sam.ClientConfig{OnPacket: func(p sam.Packet) { received <- string(p.Data) }})
	defer again.Close()
	bridge.deliver("after")
	if got := <-received; got != "after" {
		t.Errorf("received %q after reconnecting, want \"after\"", got)
	}
}

func TestUpstreamRefused(t *testing.T) {
	switches.SkipUnlessSlow(t)
	bridge, r, out := runUpstream(t)
	client := attachBackend(t, r, out, 1, sam.ClientConfig{})
	bridge.mu.Lock()
	bridge.refuse = "SESSION STATUS RESULT=DUPLICATED_DEST"
	bridge.mu.Unlock()
	bridge.drop()
	<-client.Done()
	client.Close()
	awaitLog(t, out, "Duplicate destination", 1)
	if r.Status().RouterError == "" {
		t.Error("RouterError is empty, want the reason for the refusal")
	}
	bridge.mu.Lock()
	bridge.refuse = ""
	bridge.mu.Unlock()
	attachBackend(t, r, out, 2, sam.ClientConfig{}).Close()
}

func TestUpstreamErrorsHoldNoKeys(t *testing.T) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	err = withoutKeys(errors.New("Unable to parse SAMv3 reply: SESSION STATUS DESTINATION=" + keys.Base64()))
	if strings.Contains(err.Error(), keys.Base64()[600:640]) {
		t.Error("the error contains the private keys")
	}
	if short := errors.New("Duplicate destination"); withoutKeys(short) != short {
		t.Error("withoutKeys replaced an error that contains no keys")
	}
}

// A fakeBridge behaves like the SAM bridge of i2pd 2.45.1: it splits options at spaces, forwards
// over UDP only if HOST and PORT are given, and accepts raw datagrams on its UDP port.
type fakeBridge struct {
	t    *testing.T
	keys *i2p.Keys
	tcp  net.Listener
	udp  *net.UDPConn
	sent chan string // "ID DESTINATION payload" for each datagram that the session sent
	wg   sync.WaitGroup

	mu      sync.Mutex
	refuse  string // if set, the reply to SESSION CREATE instead of OK
	mute    bool   // if set, the bridge does not reply
	conns   map[net.Conn]bool
	forward *net.UDPAddr
	options map[string]string
}

func startBridge(t *testing.T, keys *i2p.Keys) *fakeBridge {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	b := &fakeBridge{t: t, keys: keys, tcp: tcp, udp: udp, sent: make(chan string, 100), conns: map[net.Conn]bool{}}
	b.wg.Go(b.accept)
	b.wg.Go(b.receive)
	t.Cleanup(func() {
		tcp.Close()
		udp.Close()
		b.drop()
		b.wg.Wait()
	})
	return b
}

// drop closes all control connections, as a router restart does.
func (b *fakeBridge) drop() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for c := range b.conns {
		c.Close()
	}
	b.forward, b.options = nil, nil
}

func (b *fakeBridge) accept() {
	for {
		c, err := b.tcp.Accept()
		if err != nil {
			return
		}
		b.mu.Lock()
		b.conns[c] = true
		b.mu.Unlock()
		b.wg.Go(func() { b.serve(c) })
	}
}

func (b *fakeBridge) serve(c net.Conn) {
	defer c.Close()
	in := bufio.NewReader(c)
	for {
		line, err := in.ReadString('\n')
		if err != nil {
			return
		}
		if reply := b.reply(strings.TrimSpace(line)); reply != "" {
			fmt.Fprintf(c, "%s\n", reply)
		}
	}
}

func (b *fakeBridge) reply(line string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.mute:
		return ""
	case strings.HasPrefix(line, "HELLO"):
		return "HELLO REPLY RESULT=OK VERSION=3.1"
	case line == "NAMING LOOKUP NAME=ME":
		return "NAMING REPLY RESULT=OK NAME=ME VALUE=" + b.keys.Destination.Base64()
	case strings.HasPrefix(line, "NAMING LOOKUP"):
		return "NAMING REPLY RESULT=KEY_NOT_FOUND NAME=" + strings.TrimPrefix(line, "NAMING LOOKUP NAME=")
	case b.refuse != "":
		return b.refuse
	}
	b.options = map[string]string{}
	for word := range strings.FieldsSeq(line) {
		key, value, _ := strings.Cut(word, "=")
		b.options[key] = value
	}
	if port, err := strconv.Atoi(b.options["PORT"]); err == nil && b.options["HOST"] != "" {
		b.forward = &net.UDPAddr{IP: net.ParseIP(b.options["HOST"]), Port: port}
	}
	return "SESSION STATUS RESULT=OK DESTINATION=" + b.options["DESTINATION"]
}

func (b *fakeBridge) receive() {
	buf := make([]byte, 1<<16)
	for {
		n, err := b.udp.Read(buf)
		if err != nil {
			return
		}
		header, data, _ := bytes.Cut(buf[:n], []byte("\n"))
		words := strings.Fields(string(header))
		b.sent <- fmt.Sprintf("%s %s %s", words[1], words[2], data)
	}
}

// option returns the named session option and reports whether a session exists.
func (b *fakeBridge) option(name string) (string, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.options[name], b.options != nil
}

// deliver forwards a raw datagram to the session.
func (b *fakeBridge) deliver(data string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.forward == nil {
		b.t.Error("the session has no HOST and PORT, so i2pd would not forward to it")
		return
	}
	b.udp.WriteToUDP([]byte(data), b.forward)
}
