package proxy

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/rawio"
)

// tunnel passes the streams of ln on to the target until ln is closed.
func (p *proxy) tunnel(ctx context.Context, ln net.Listener) error {
	streams, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var group sync.WaitGroup
	for {
		conn, err := ln.Accept()
		if err != nil {
			defer time.AfterFunc(backend.TimeToEnd(ctx), cancel).Stop()
			group.Wait()
			return err
		}
		remote, _ := conn.RemoteAddr().(*i2p.Addr)
		leave, ok := p.turns.take(remote)
		if !ok {
			backend.Reset(conn)
			continue
		}
		group.Go(func() {
			defer leave()
			p.connect(streams, conn, p.source(remote))
		})
	}
}

// connect joins a stream to a connection to the target, until both directions have
// ended, one of them fails, or ctx ends.
func (p *proxy) connect(ctx context.Context, remote net.Conn, source netip.Addr) {
	local, err := p.dial(ctx, source)
	if err != nil {
		p.health.fails(err)
		backend.Reset(remote)
		return
	}
	p.health.works()
	abort := func() {
		backend.Reset(remote)
		socket := local
		if encrypted, ok := local.(*tls.Conn); ok {
			socket = encrypted.NetConn() // closing the TLS connection would signal a clean end
		}
		if tcp, ok := socket.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0) // a reset, so that the target does not take what it has for all
		}
		socket.Close()
	}
	defer context.AfterFunc(ctx, abort)()
	ended := make(chan error, 2)
	go func() { ended <- forward(local, remote) }()
	go func() { ended <- forward(remote, local) }()
	for range 2 {
		if err := <-ended; err != nil {
			p.health.log.Debug("stream broke off", "err", err)
			abort()
		}
	}
	remote.Close()
	local.Close()
}

// forward copies until from has ended, and then ends that direction of to.
func forward(to, from net.Conn) error {
	if _, err := io.Copy(rawio.Conn(to), rawio.Conn(from)); err != nil {
		return err
	}
	if half, ok := to.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return to.Close()
}
