package localrpc

import (
	"context"
	"io"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/internal/syncs"
)

// queueSize is the number of messages buffered in each direction. Beyond it the sender blocks, as
// with HTTP/2 flow control.
const queueSize = 8

// A stream is the state of one call, shared by the client and the server.
type stream struct {
	ctx                context.Context // canceled with the client's context, on Conn.Close, or when the handler returns
	cancel             context.CancelFunc
	toServer, toClient chan []byte

	closeOnce sync.Once
	closed    chan struct{} // closed by CloseSend
	done      chan struct{} // closed when the handler returns
	err       error         // the handler's result, set before done is closed
}

func newStream(ctx, conn context.Context) *stream {
	s := &stream{
		toServer: make(chan []byte, queueSize),
		toClient: make(chan []byte, queueSize),
		closed:   make(chan struct{}),
		done:     make(chan struct{}),
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(conn, cancel)
	s.ctx = ctx
	s.cancel = func() { stop(); cancel() }
	return s
}

// finish ends the call with the handler's result.
func (s *stream) finish(err error) {
	s.err = io.EOF
	if err != nil {
		s.err = asStatus(err)
	}
	close(s.done)
	s.cancel()
}

// result returns the handler's result if the handler has returned, and otherwise the context's
// error.
func (s *stream) result() error {
	if syncs.IsClosed(s.done) {
		return s.err
	}
	return status.FromContextError(s.ctx.Err()).Err()
}

// A clientStream is the caller's side of a stream.
type clientStream struct{ *stream }

func (s clientStream) SendMsg(m any) error {
	b, err := encode(m)
	if err != nil {
		return err
	}
	if s.ctx.Err() != nil {
		return io.EOF // RecvMsg returns the cause
	}
	select {
	case s.toServer <- b:
		return nil
	case <-s.ctx.Done():
		return io.EOF
	}
}

// RecvMsg returns buffered messages before it reports the end of the call.
func (s clientStream) RecvMsg(m any) error {
	select {
	case b := <-s.toClient:
		return decode(b, m)
	default:
	}
	select {
	case b := <-s.toClient:
		return decode(b, m)
	case <-s.ctx.Done():
	}
	select {
	case b := <-s.toClient:
		return decode(b, m)
	default:
		return s.result()
	}
}

func (s clientStream) CloseSend() error {
	s.closeOnce.Do(func() { close(s.closed) })
	return nil
}

func (s clientStream) Context() context.Context     { return s.ctx }
func (s clientStream) Header() (metadata.MD, error) { return nil, nil }
func (s clientStream) Trailer() metadata.MD         { return nil }

// A serverStream is the handler's side of a stream.
type serverStream struct{ *stream }

func (s serverStream) SendMsg(m any) error {
	b, err := encode(m)
	if err != nil {
		return err
	}
	select {
	case s.toClient <- b:
		return nil
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

// RecvMsg returns buffered messages before it reports io.EOF.
func (s serverStream) RecvMsg(m any) error {
	select {
	case b := <-s.toServer:
		return decode(b, m)
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	case <-s.closed:
	}
	select {
	case b := <-s.toServer:
		return decode(b, m)
	default:
		return io.EOF
	}
}

func (s serverStream) Context() context.Context     { return s.ctx }
func (s serverStream) SetHeader(metadata.MD) error  { return nil }
func (s serverStream) SendHeader(metadata.MD) error { return nil }
func (s serverStream) SetTrailer(metadata.MD)       {}

var (
	_ grpc.ClientStream = clientStream{}
	_ grpc.ServerStream = serverStream{}
)
