package localrpc

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/internal/textcodec"
)

// A Conn is a client connection to one service. It is safe for concurrent use.
type Conn struct {
	desc    *grpc.ServiceDesc
	service any

	ctx  context.Context // canceled by Close
	stop context.CancelFunc

	mu       sync.Mutex
	handlers sync.WaitGroup // Add must not be called after stop
}

// New returns a Conn to service, which must implement desc.
func New(desc *grpc.ServiceDesc, service any) *Conn {
	c := &Conn{desc: desc, service: service}
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c
}

// Close cancels all calls and waits for the service's methods to return. Later calls fail with
// codes.Unavailable.
func (c *Conn) Close() {
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()
	c.handlers.Wait()
}

// serve runs f in a new goroutine, unless c is closed.
func (c *Conn) serve(f func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return errClosed
	}
	c.handlers.Go(f)
	return nil
}

var errClosed = status.Error(codes.Unavailable, "service is closed")

// Invoke implements grpc.ClientConnInterface.
func (c *Conn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	name := c.name(method)
	for i := range c.desc.Methods {
		if m := &c.desc.Methods[i]; m.MethodName == name {
			return c.invoke(ctx, m, args, reply)
		}
	}
	return unknown(method)
}

func (c *Conn) invoke(ctx context.Context, m *grpc.MethodDesc, args, reply any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	request, err := encode(args)
	if err != nil {
		return err
	}
	var handlerReply any
	var handlerErr error
	done := make(chan struct{})
	err = c.serve(func() {
		defer close(done)
		handlerReply, handlerErr = m.Handler(c.service, ctx, func(m any) error { return decode(request, m) }, nil)
	})
	if err != nil {
		return err
	}
	<-done
	if handlerErr != nil {
		return asStatus(handlerErr)
	}
	response, err := encode(handlerReply)
	if err != nil {
		return err
	}
	return decode(response, reply)
}

// NewStream implements grpc.ClientConnInterface.
func (c *Conn) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	name := c.name(method)
	for i := range c.desc.Streams {
		if d := &c.desc.Streams[i]; d.StreamName == name {
			s := newStream(ctx, c.ctx)
			if err := c.serve(func() { s.finish(d.Handler(c.service, serverStream{s})) }); err != nil {
				s.finish(err)
				return nil, err
			}
			return clientStream{s}, nil
		}
	}
	return nil, unknown(method)
}

// name strips the service prefix from method. A method of another service is returned unchanged.
func (c *Conn) name(method string) string {
	name, _ := strings.CutPrefix(method, "/"+c.desc.ServiceName+"/")
	return name
}

// asStatus converts a handler's error to the status error that the client receives.
func asStatus(err error) error {
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	return status.FromContextError(err).Err()
}

func unknown(method string) error {
	return status.Errorf(codes.Unimplemented, "unknown method %s", method)
}

func encode(m any) ([]byte, error) {
	message, ok := m.(proto.Message)
	if !ok {
		return nil, status.Errorf(codes.Internal, "%T is not a protobuf message", m)
	}
	encoded, err := textcodec.Codec{}.Marshal(message)
	if err != nil {
		return nil, status.Error(codes.Internal, fmt.Sprintf("encode %T: %v", m, err))
	}
	defer encoded.Free()
	return encoded.Materialize(), nil
}

func decode(b []byte, m any) error {
	message, ok := m.(proto.Message)
	if !ok {
		return status.Errorf(codes.Internal, "%T is not a protobuf message", m)
	}
	if err := proto.Unmarshal(b, message); err != nil {
		return status.Error(codes.Internal, fmt.Sprintf("decode %T: %v", m, err))
	}
	return nil
}

var _ grpc.ClientConnInterface = (*Conn)(nil)
