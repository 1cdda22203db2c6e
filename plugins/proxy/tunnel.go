package proxy

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/relay"
)

// tunnel forwards the streams of ln to the target until ln is closed.
func (p *proxy) tunnel(ctx context.Context, ln net.Listener) error {
	streamCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var group sync.WaitGroup
	for {
		conn, err := ln.Accept()
		if err != nil {
			defer graceful.AtLimit(ctx, backend.TimeToEnd(ctx), cancel)()
			group.Wait()
			return err
		}
		visitor, _ := conn.RemoteAddr().(*i2p.Addr)
		release, ok := p.limiter.acquire(visitor)
		if !ok {
			backend.Reset(conn)
			continue
		}
		group.Go(func() {
			defer release()
			p.connect(streamCtx, conn, p.source(visitor))
		})
	}
}

// connect copies between a stream and a new connection to the target, until both directions have
// closed, one of them fails, or ctx is canceled.
func (p *proxy) connect(ctx context.Context, remote net.Conn, source netip.Addr) {
	p.health.expectGreeting()
	work := p.health.Begin()
	defer work.Abandon()
	socket, err := p.dialFor(ctx, source, remote)
	if err != nil {
		work.End()
		p.health.recordFailure(err)
		backend.Reset(remote)
		return
	}

	local := relay.Guard(socket)
	abort := func() {
		backend.Reset(remote)
		local.Reset()
	}
	defer context.AfterFunc(ctx, abort)()
	done := make(chan error, 2)
	go func() {
		done <- forward(local, remote, p.health.expectReply)
		work.Abandon()
	}()
	go func() {
		err := forward(remote, local, p.health.recordReply)
		if err == nil {
			work.End()
		}
		done <- err
	}()
	for range 2 {
		if err := <-done; err != nil {
			p.health.log.Debug("stream failed", "err", err)
			abort()
		}
	}
	remote.Close()
	local.Close()
}

// forward copies from one connection to the other until EOF, and then closes the write side of to.
// It calls onInput whenever data or the EOF arrives.
func forward(to, from net.Conn, onInput func()) error {
	if _, err := io.Copy(to, watchedReader{from, onInput}); err != nil {
		return err
	}
	return relay.CloseWrite(to)
}

// A watchedReader calls onInput whenever it has read data or EOF.
type watchedReader struct {
	io.Reader
	onInput func()
}

func (r watchedReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if n > 0 || err == io.EOF {
		r.onInput()
	}
	return n, err
}
