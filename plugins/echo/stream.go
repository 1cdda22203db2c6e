package echo

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/graceful"
)

// idleTimeout is how long a stream may be idle.
const idleTimeout = 10 * time.Minute

// echoStreams echoes streams until ln is closed, and returns when all streams have finished.
// They have backend.TimeToEnd for that.
func (s Service) echoStreams(ctx context.Context, ln net.Listener) error {
	streamCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var group sync.WaitGroup
	slots := make(chan struct{}, s.MaxStreams)
	for {
		conn, err := ln.Accept()
		if err != nil {
			defer graceful.AtLimit(ctx, backend.TimeToEnd(ctx), cancel)()
			group.Wait()
			return err
		}
		select {
		case slots <- struct{}{}:
			group.Go(func() {
				echoStream(streamCtx, conn)
				<-slots
			})
		default:
			backend.Reset(conn)
		}
	}
}

// echoStream echoes until the peer closes the stream, or ctx is canceled.
func echoStream(ctx context.Context, conn net.Conn) {
	defer context.AfterFunc(ctx, func() { backend.Reset(conn) })()
	buffer := make([]byte, 16<<10)
	for {
		_ = conn.SetDeadline(time.Now().Add(idleTimeout))
		n, err := conn.Read(buffer)
		if _, writeErr := conn.Write(buffer[:n]); writeErr != nil {
			err = writeErr
		}
		if errors.Is(err, io.EOF) {
			conn.Close() // written data is still delivered
			return
		}
		if err != nil {
			backend.Reset(conn)
			return
		}
	}
}
