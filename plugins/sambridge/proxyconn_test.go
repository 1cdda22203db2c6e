package sambridge

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"runtime"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
)

// A pipe is a Link to one other Stack in this process, without delay or loss.
type pipe struct {
	to         *streaming.Stack
	full, free chan []byte
}

func (p *pipe) Heard(*streaming.Remote, any) {}

func (p *pipe) Send(_ *streaming.Remote, _, _ uint16, packet []byte) error {
	select {
	case b := <-p.free:
		p.full <- append(b[:0], packet...)
		return nil
	default:
		return errors.New("the pipe is full")
	}
}

func (p *pipe) run() {
	for b := range p.full {
		p.to.Receive(streaming.Inbound{Data: b, ToPort: 80})
		p.free <- b
	}
}

// A pair is two Stacks with pipes between them.
type pair struct {
	stacks [2]*streaming.Stack
	remote *streaming.Remote // the address of the second Stack
	ln     net.Listener
}

func newPair(t testing.TB) *pair {
	t.Helper()
	p := &pair{}
	var links [2]*pipe
	for i := range links {
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		links[i] = &pipe{full: make(chan []byte, 1024), free: make(chan []byte, 1024)}
		for range 1024 {
			links[i].free <- make([]byte, 0, 4096)
		}
		p.stacks[i], err = streaming.New(streaming.Config{
			Origin: datagram.Origin{Destination: keys.Destination, Signer: keys}, Link: links[i], Logger: slog.New(slog.DiscardHandler),
			Limits: streaming.Limits{Streams: -1, StreamsPerRemote: -1},
		})
		if err != nil {
			t.Fatal(err)
		}
		p.remote = streaming.NewRemote(keys.Destination)
	}
	for i, link := range links {
		link.to = p.stacks[1-i]
		go link.run()
	}
	var err error
	p.ln, err = p.stacks[1].Listen(80)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for i := range links {
			p.stacks[i].Close()
			close(links[i].full)
		}
	})
	return p
}

// stream opens a stream and returns both of its ends.
func (p *pair) stream(t testing.TB) (out *streaming.Stream, in net.Conn) {
	t.Helper()
	out, err := p.stacks[0].Dial(t.Context(), p.remote, 0, 80)
	if err != nil {
		t.Fatal(err)
	}
	if in, err = p.ln.Accept(); err != nil {
		t.Fatal(err)
	}
	return out, in
}

// proxied returns a client connection that is proxied to st. Only the limits of s are used.
func proxied(t testing.TB, s *session, st *streaming.Stream) (client net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client, err = net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	nc, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		newProxyConn(s, nc, st).run(nil)
		nc.Close()
	}()
	t.Cleanup(func() { client.Close() })
	return client
}

func bareSession() *session {
	b := &Bridge{cfg: Config{Limits: Limits{}.withDefaults()}}
	return newSession(context.Background(), &conn{b: b})
}

// BenchmarkProxyConn measures a stream, alone and through the bridge in each direction.
func BenchmarkProxyConn(b *testing.B) {
	b.Run("bare", func(b *testing.B) {
		out, in := newPair(b).stream(b)
		benchTransfer(b, out, in)
	})
	b.Run("out", func(b *testing.B) {
		out, in := newPair(b).stream(b)
		benchTransfer(b, proxied(b, bareSession(), out), in)
	})
	b.Run("in", func(b *testing.B) {
		out, in := newPair(b).stream(b)
		benchTransfer(b, in, proxied(b, bareSession(), out))
	})
}

// benchTransfer measures the transfer of 64 KiB chunks from one end to the other.
func benchTransfer(b *testing.B, from io.Writer, to io.Reader) {
	chunk, buf := make([]byte, 64<<10), make([]byte, 64<<10)
	go func() {
		for {
			if _, err := from.Write(chunk); err != nil {
				return
			}
		}
	}()
	b.SetBytes(int64(len(chunk)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := io.ReadFull(to, buf); err != nil {
			b.Fatal(err)
		}
	}
}

// TestIdleProxyConns checks that the bridge holds no buffer for an idle stream.
func TestIdleProxyConns(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const streams, limit = 500, 20 << 10
	p, s := newPair(t), bareSession()
	var outs []*streaming.Stream
	for range streams {
		out, _ := p.stream(t)
		outs = append(outs, out)
	}
	before := memoryInUse()
	for _, out := range outs {
		proxied(t, s, out)
	}
	each := (memoryInUse() - before) / streams
	t.Logf("%d bytes for each idle stream", each)
	if each > limit && !raceEnabled {
		t.Errorf("an idle stream uses %d bytes, want at most %d", each, limit)
	}
}

// memoryInUse returns the size of the heap and the stacks in bytes.
func memoryInUse() int {
	var m runtime.MemStats
	for range 3 { // stacks shrink at each collection
		runtime.GC()
	}
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}
