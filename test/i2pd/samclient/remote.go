package samclient

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
)

// MaxPayload is the maximum payload size of a repliable datagram over SAM, in bytes (samv3, "SAM
// Repliable Datagrams").
const MaxPayload = 31744

// ErrTooLarge is returned for a payload of more than MaxPayload bytes.
var ErrTooLarge = errors.New("sam: datagram too large")

// backlog is how many received datagrams are queued for a slow reader. Beyond that the socket's
// buffer fills, and further datagrams are dropped, as usual with UDP.
const backlog = 1024

// Options configures a session. The zero value means a transient Destination with Ed25519 keys.
type Options struct {
	PrivateKey string   // PRIV in I2P base64; empty means TRANSIENT
	UDPAddr    string   // Remote only: the bridge's UDP host:port; empty means its TCP port minus one
	Raw        bool     // Remote and Direct only: use RAW instead of DATAGRAM, so that Datagram.From is empty
	Params     []string // extra SESSION CREATE options, such as "inbound.length=1"
}

func (o Options) style() string {
	if o.Raw {
		return "RAW"
	}
	return "DATAGRAM"
}

// A Datagram is a message from another Destination, whose signature the router has verified.
type Datagram struct {
	From    string // Destination in I2P base64
	Payload []byte // owned by the receiver
}

// A Remote is an open DATAGRAM session. Its methods are safe for concurrent use.
type Remote struct {
	session
	raw       bool
	udp       *net.UDPConn
	bridge    *net.UDPAddr
	datagrams chan Datagram
	closing   chan struct{}
	closeOnce sync.Once
	readers   sync.WaitGroup
}

// Open creates a session and waits until the router has built its tunnels, which i2pd 2.45.1 checks
// only every 20 s. If ctx is done first, the session is closed. Later the session is closed by
// Close or by the bridge, and its Datagrams channel is then closed too.
func Open(ctx context.Context, bridge string, o Options) (*Remote, error) {
	r := &Remote{
		session:   session{id: "remote-" + rand.Text()},
		raw:       o.Raw,
		datagrams: make(chan Datagram, backlog),
		closing:   make(chan struct{}),
	}
	if err := r.listen(bridge, o.UDPAddr); err != nil {
		return nil, err
	}
	forward := r.udp.LocalAddr().(*net.UDPAddr)
	err := r.create(ctx, bridge, o.style(), o, "HOST="+forward.IP.String(), fmt.Sprintf("PORT=%d", forward.Port))
	if err != nil {
		r.udp.Close()
		return nil, err
	}
	r.readers.Add(2)
	go r.receive()
	go r.watch()
	return r, nil
}

func (r *Remote) listen(bridge, udpAddr string) (err error) {
	if udpAddr == "" {
		tcp, err := net.ResolveTCPAddr("tcp", bridge)
		if err != nil {
			return fmt.Errorf("sam: bridge address: %w", err)
		}
		udpAddr = (&net.UDPAddr{IP: tcp.IP, Port: tcp.Port - 1}).String()
	}
	r.bridge, err = net.ResolveUDPAddr("udp", udpAddr)
	if err != nil {
		return fmt.Errorf("sam: bridge UDP address: %w", err)
	}
	r.udp, err = net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return fmt.Errorf("sam: listen: %w", err)
	}
	return r.udp.SetReadBuffer(4 << 20)
}

// Datagrams returns the channel of received datagrams. It is closed when Close or the bridge closes
// the session.
func (r *Remote) Datagrams() <-chan Datagram { return r.datagrams }

// Send passes a datagram for a Destination (I2P base64) to the router. Delivery is not confirmed.
func (r *Remote) Send(destination string, payload []byte) error {
	if len(payload) > MaxPayload {
		return fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(payload), MaxPayload)
	}
	packet := append([]byte("3.0 "+r.id+" "+destination+"\n"), payload...)
	if _, err := r.udp.WriteToUDP(packet, r.bridge); err != nil {
		return fmt.Errorf("sam: send datagram: %w", err)
	}
	return nil
}

// Close closes the session and waits for its goroutines to exit.
func (r *Remote) Close() error {
	r.shutdown()
	r.readers.Wait()
	return nil
}

func (r *Remote) shutdown() {
	r.closeOnce.Do(func() {
		close(r.closing)
		r.control.conn.Close()
		r.udp.Close()
	})
}

// watch closes the session when the bridge closes the control connection.
func (r *Remote) watch() {
	defer r.readers.Done()
	_, _ = io.Copy(io.Discard, r.control.lines) // returns when the connection closes
	r.shutdown()
}

func (r *Remote) receive() {
	defer r.readers.Done()
	defer close(r.datagrams)
	buf := make([]byte, 64<<10)
	for {
		n, _, err := r.udp.ReadFromUDPAddrPort(buf)
		if err != nil {
			return // the only possible error is that the socket was closed
		}
		d, ok := Datagram{Payload: bytes.Clone(buf[:n])}, r.raw
		if !r.raw {
			d, ok = parseDatagram(buf[:n])
		}
		if !ok {
			continue
		}
		select {
		case r.datagrams <- d:
		case <-r.closing:
			return
		}
	}
}

// parseDatagram splits a forwarded datagram, "destination [options]\npayload", and copies
// it out of the buffer.
func parseDatagram(packet []byte) (Datagram, bool) {
	header, payload, ok := bytes.Cut(packet, []byte("\n"))
	from, _, _ := strings.Cut(string(header), " ")
	return Datagram{From: from, Payload: bytes.Clone(payload)}, ok && from != ""
}

var _ io.Closer = (*Remote)(nil)
