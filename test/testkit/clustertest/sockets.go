package clustertest

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/internal/memconn"
)

// latency is the one-way delay between any two routers.
const latency = 20 * time.Millisecond

// Sockets connects routers in memory, with latency and backpressure.
type Sockets struct{ listeners sync.Map }

func (s *Sockets) Listen(at netip.AddrPort) (net.Listener, error) {
	ln := memconn.Listen(at.String())
	s.listeners.Store(at, ln)
	return ln, nil
}

func (s *Sockets) Dial(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	ln, ok := s.listeners.Load(to)
	if !ok {
		return nil, syscall.ECONNREFUSED
	}
	if !from.IsValid() {
		from = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	client, near := memconn.Pair(to.String())
	far, server := net.Pipe()
	if err := ln.(*memconn.Listener).Hand(ctx, addressed{server, netip.AddrPortFrom(from, 1)}); err != nil {
		return nil, err
	}
	constant := func() time.Duration { return latency }
	go relay(near, far, constant, nil)
	go relay(far, near, constant, nil)
	return addressed{client, to}, nil
}

// relay copies data with the given latency, and stalls while passes returns false. It closes the
// connections when the copy finishes.
func relay(from, to net.Conn, latency func() time.Duration, passes func() bool) {
	stall := func() {
		for passes != nil && !passes() {
			time.Sleep(retransmitInterval)
		}
	}
	type segment struct {
		due  time.Time
		data []byte
	}
	inFlight := make(chan segment, 64)
	defer close(inFlight)
	go func() {
		defer to.Close()
		defer stall()
		for s := range inFlight {
			time.Sleep(time.Until(s.due))
			stall()
			if _, err := to.Write(s.data); err != nil {
				from.Close()
			}
		}
	}()
	b := make([]byte, 2048)
	for n, err := from.Read(b); err == nil; n, err = from.Read(b) {
		inFlight <- segment{time.Now().Add(latency()), bytes.Clone(b[:n])}
	}
}

type addressed struct {
	net.Conn
	remote netip.AddrPort
}

func (c addressed) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

var _ ntcp2.Sockets = (*Sockets)(nil)
