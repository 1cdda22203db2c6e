package sambridge

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd/samclient"
)

const (
	// payloadSize is the size in bytes of a typical datagram.
	payloadSize = 1024
	// window is the number of datagrams in flight, and batch the number sent in one turn.
	window = 64
	batch  = 2000
	// lossTimeout is how long to wait for a reply before counting all datagrams in flight as lost.
	lossTimeout = time.Second
)

// A datagramMode selects how a program sends and receives datagrams.
type datagramMode struct {
	name string
	raw  bool
	udp  bool // use UDP instead of the control connection
}

var datagramModes = []datagramMode{
	{"Datagram", false, false}, {"DatagramUDP", false, true}, {"Raw", true, false}, {"RawUDP", true, true},
}

// A datagramSession is a datagram session.
type datagramSession interface {
	Send(destination string, payload []byte) error
	Datagrams() <-chan samclient.Datagram
	Destination() string
	Close() error
}

var (
	_ datagramSession = (*samclient.Remote)(nil)
	_ datagramSession = (*samclient.Direct)(nil)
)

// open opens a session that is closed when the benchmark finishes.
func (w datagramMode) open(b *testing.B, bridge, udp string) (datagramSession, error) {
	ctx, cancel := context.WithTimeout(b.Context(), 90*time.Second)
	defer cancel()
	o := samclient.Options{Raw: w.raw, UDPAddr: udp, Params: sessionParams}
	if w.udp {
		m, err := samclient.Open(ctx, bridge, o)
		return closeOnCleanup(b, m, err)
	}
	m, err := samclient.OpenDirect(ctx, bridge, o)
	return closeOnCleanup(b, m, err)
}

func closeOnCleanup(b *testing.B, m datagramSession, err error) (datagramSession, error) {
	if err == nil {
		b.Cleanup(func() { m.Close() })
	}
	return m, err
}

// benchDatagrams sends datagrams to the far end, which echoes them, with a fixed window in flight.
// Losses are reported, and lower the rate.
func (s benchBridges) benchDatagrams(b *testing.B, f *benchServer, w datagramMode) {
	echo := &echoServer{to: map[byte]string{}}
	far, err := datagramMode{raw: w.raw, udp: true}.open(b, f.routers.Router(farRouter).SAMAddr(), f.routers.Router(farRouter).SAMUDPAddr())
	if err != nil {
		b.Fatal(err)
	}
	go echo.run(far)
	var mu sync.Mutex
	senders := map[*benchBridge]*echoClient{}
	s.each(b, func(side *benchBridge) error {
		m, err := w.open(b, side.bridge, side.udp)
		if err != nil {
			return err
		}
		t := &echoClient{datagramSession: m, to: far.Destination()}
		mu.Lock()
		senders[side] = t
		t.index = echo.add(m.Destination())
		mu.Unlock()
		return samclient.Until(b.Context(), 2*time.Minute, t.roundTrip)
	})
	s.compare(b, "answers/s", false, func(side *benchBridge) (float64, error) { return senders[side].batch() })
	for _, side := range s {
		b.ReportMetric(float64(senders[side].lost), side.name+"-lost")
	}
}

// An echoServer sends datagrams back to their senders, which it identifies by the ninth byte.
type echoServer struct {
	mu sync.Mutex
	to map[byte]string
}

func (r *echoServer) add(destination string) byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	index := byte(len(r.to))
	r.to[index] = destination
	return index
}

func (r *echoServer) run(m datagramSession) {
	for d := range m.Datagrams() {
		if len(d.Payload) != payloadSize {
			continue
		}
		r.mu.Lock()
		to := r.to[d.Payload[8]]
		r.mu.Unlock()
		_ = m.Send(to, d.Payload) // the sender counts a failed send as lost
	}
}

// An echoClient is a session that sends to an echoServer.
type echoClient struct {
	datagramSession
	to     string
	index  byte
	number uint64 // number of the last datagram sent
	lost   int
}

func (t *echoClient) send() error {
	t.number++
	payload := make([]byte, payloadSize)
	binary.BigEndian.PutUint64(payload, t.number)
	payload[8] = t.index
	return t.Send(t.to, payload)
}

// receive returns the number of the next echoed datagram, or 0 on timeout.
func (t *echoClient) receive(timer *time.Timer) uint64 {
	timer.Reset(lossTimeout)
	select {
	case d := <-t.Datagrams():
		if len(d.Payload) == payloadSize {
			return binary.BigEndian.Uint64(d.Payload)
		}
	case <-timer.C:
	}
	return 0
}

var errUnanswered = errors.New("a datagram was not answered")

// roundTrip sends one datagram and waits for its echo.
func (t *echoClient) roundTrip() error {
	if err := t.send(); err != nil {
		return err
	}
	if t.receive(time.NewTimer(0)) == 0 {
		return errUnanswered
	}
	return nil
}

// batch sends one batch and returns the number of replies per second.
func (t *echoClient) batch() (float64, error) {
	begun, timer, answered := time.Now(), time.NewTimer(0), 0
	first := t.number + 1
	for settled, sent := 0, 0; settled < batch; {
		if sent < batch && sent-settled < window {
			if err := t.send(); err != nil {
				return 0, err
			}
			sent++
			continue
		}
		switch got := t.receive(timer); {
		case got == 0:
			t.lost += sent - settled
			settled, first = sent, t.number+1
		case got >= first:
			settled++
			answered++
		}
	}
	return float64(answered) / time.Since(begun).Seconds(), nil
}
