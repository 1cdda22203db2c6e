package plugin

import (
	"context"
	"errors"
	"fmt"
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
	i.logMisuse(sink.sendAll(p.conn, i.s.awaitPlacement))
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

// sendAll sends the datagrams that the plugin writes, until the plugin closes the connection. It
// drops those for which mayReply fails, and returns the read error.
func (s *packetSink) sendAll(to net.PacketConn, mayReply func() error) error {
	buffer := make([]byte, datagram.MaxSize+1)
	for {
		n, addr, err := s.conn.ReadPacket(buffer)
		if err != nil {
			return err
		}
		if err := mayReply(); err != nil {
			s.sent(err)
			continue
		}
		if addr.Destination.IsZero() {
			s.sendLater(to, buffer[:n], addr)
			continue
		}
		_, err = to.WriteTo(buffer[:n], addr)
		s.sent(err)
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
