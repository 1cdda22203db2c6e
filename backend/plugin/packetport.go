package plugin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
)

// maxPending is the number of a port's datagrams that may wait for the lookup of their recipient.
const maxPending = 16

// A packetPort is the datagram part of a port. While no instance reads datagrams, they wait in the
// Node's queue, which drops the excess.
type packetPort struct {
	conn net.PacketConn
	sink atomic.Pointer[packetSink]

	mu          sync.Mutex
	owner       *binding
	sinks       map[*binding]*packetSink
	sinkChanged chan struct{} // closed when sink changes
	closed      bool
}

// A packetSink is an instance's connection for the datagrams of a port.
type packetSink struct {
	conn    *pluginwire.PacketConn
	traffic *traffic
	lost    atomic.Uint64
	pending chan struct{}
}

func newPacketPort(conn net.PacketConn) *packetPort {
	return &packetPort{conn: conn, sinks: make(map[*binding]*packetSink), sinkChanged: make(chan struct{})}
}

func (p *packetPort) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.closed = true
		p.conn.Close()
		close(p.sinkChanged)
	}
}

// assign directs datagrams to another instance.
func (p *packetPort) assign(owner *binding) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.owner = owner
	p.assignLocked()
}

func (p *packetPort) assignLocked() {
	sink := p.sinks[p.owner]
	if p.closed || p.sink.Swap(sink) == sink {
		return
	}
	close(p.sinkChanged)
	p.sinkChanged = make(chan struct{})
}

func (p *packetPort) attach(b *binding, sink *packetSink) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sinks[b] != nil || p.closed {
		return false
	}
	p.sinks[b] = sink
	p.assignLocked()
	return true
}

func (p *packetPort) detach(b *binding) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.sinks, b)
	p.assignLocked()
}

// run forwards datagrams to the instance that owns the port. It blocks only while there is no such
// instance.
func (p *packetPort) run(s *Supervisor) {
	buffer := make([]byte, datagram.MaxSize)
	for {
		n, from, err := p.conn.ReadFrom(buffer)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			s.log.Error("port no longer accepts datagrams: reload the plugin", "err", err)
			return
		}
		sink := p.await()
		if sink == nil {
			return
		}
		if sink.conn.WritePacket(buffer[:n], addrOf(from)) == nil {
			sink.traffic.packetsIn.Add(1)
		} else {
			sink.traffic.droppedIn.Add(1)
		}
	}
}

// await waits until the port has a sink and returns it. It returns nil if the port was closed.
func (p *packetPort) await() *packetSink {
	for {
		if sink := p.sink.Load(); sink != nil {
			return sink
		}
		p.mu.Lock()
		sink := p.sink.Load()
		change := p.sinkChanged
		closed := p.closed
		p.mu.Unlock()
		if sink != nil || closed {
			return sink
		}
		<-change
	}
}

// servePackets serves an instance's connection for a port until it closes.
func (i *instance) servePackets(raw net.Conn, id uint64) {
	b := i.s.ports.packetsOf(i, id)
	if b == nil {
		pluginwire.NewPacketConn(raw, nil).Refuse(fmt.Errorf("no open datagram port has id %d: %w", id, net.ErrClosed))
		return
	}
	p := b.port.packets
	sink := &packetSink{
		conn:    pluginwire.NewPacketConn(raw, addrOf(p.conn.LocalAddr())),
		traffic: &i.traffic,
		pending: make(chan struct{}, maxPending),
	}
	defer sink.conn.Close()
	if err := sink.conn.Begin(); err != nil || !p.attach(b, sink) {
		return
	}
	defer p.detach(b)
	i.logMisuse(sink.sendAll(p.conn, i.gate, i.s.awaitPlacement))
}

// packetsOf returns the instance's datagram binding with that id, or nil.
func (t *portTable) packetsOf(i *instance, id uint64) *binding {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.ports {
		for _, b := range p.bindings {
			if b.i == i && b.id == id && p.packets != nil {
				return b
			}
		}
	}
	return nil
}

// A packet is a datagram of the plugin, with its recipient.
type packet struct {
	payload []byte
	to      *i2p.Addr
}

// sendAll sends the datagrams that the plugin writes, until the plugin closes the connection. It
// drops those for which the gate or mayReply fails, and returns the read error.
func (s *packetSink) sendAll(conn net.PacketConn, g *gate, mayReply func() error) error {
	for p, err := range s.packets(g) {
		if p.err != nil {
			return p.err
		}
		if err == nil {
			err = mayReply()
		}

		switch {
		case err != nil:
			s.sent(err)
		case p.value.to.Destination.IsZero():
			s.sendLater(conn, p.value.payload, p.value.to)
		default:
			_, err = conn.WriteTo(p.value.payload, p.value.to)
			s.sent(err)
		}
	}
	return nil
}

// packets yields the plugin's datagrams, each with the result of its gate. A payload is valid until the next one.
func (s *packetSink) packets(g *gate) iter.Seq2[parcel[packet], error] {
	buffer := make([]byte, datagram.MaxSize+1)
	read := func() parcel[packet] {
		n, to, err := s.conn.ReadPacket(buffer)
		payload := buffer[:n]
		if g != nil {
			payload = bytes.Clone(payload)
		}
		return parcel[packet]{packet{payload, to}, n, err}
	}

	if g != nil {
		return gated(read, g.await)
	}
	return func(yield func(parcel[packet], error) bool) {
		for yield(read(), nil) {
		}
	}
}

// sendLater sends in the background to a recipient that needs a lookup, so that other datagrams do
// not wait.
func (s *packetSink) sendLater(to net.PacketConn, payload []byte, addr *i2p.Addr) {
	select {
	case s.pending <- struct{}{}:
	default:
		s.sent(errBusy)
		return
	}
	payload = append([]byte(nil), payload...)
	go func() {
		_, err := to.WriteTo(payload, addr)
		s.sent(err)
		<-s.pending
	}()
}

var errBusy = errors.New("too many concurrent lookups")

// sent counts a datagram, and notifies the plugin if it was lost.
func (s *packetSink) sent(err error) {
	if err == nil {
		s.traffic.packetsOut.Add(1)
		return
	}
	s.traffic.droppedOut.Add(1)
	s.conn.TellLost(s.lost.Add(1))
}

func withLimit(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if limit == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, limit, os.ErrDeadlineExceeded)
}
