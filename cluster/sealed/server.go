package sealed

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/sam"
)

// An AttachFunc connects the router to a Sink if its fencing token is the current one. On success
// it calls Up before it returns.
type AttachFunc func(ctx context.Context, fence []byte, sink Sink) (detach func(), err error)

const (
	maxLookups    = 64
	lookupTimeout = time.Minute
)

type server struct {
	*wire
	router   Router // nil before SESSION CREATE
	ctx      context.Context
	cancel   context.CancelCauseFunc
	lookups  chan struct{} // semaphore for concurrent lookups
	capacity [2]int        // as last reported
}

// Serve serves an authenticated backend until ctx is canceled or the connection fails. It closes
// conn before it returns.
func Serve(ctx context.Context, conn net.Conn, attach AttachFunc) error {
	s := &server{wire: newWire(conn), lookups: make(chan struct{}, maxLookups)}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	closed := make(chan struct{})
	context.AfterFunc(s.ctx, func() {
		defer close(closed)
		_ = s.out.Append(func(b []byte) []byte { return sam.AppendReply(b, sam.KindSessionStatus, context.Cause(s.ctx)) })
		s.close()
	})
	s.cancel(s.serve(attach))
	<-closed
	return context.Cause(s.ctx)
}

func (s *server) serve(attach AttachFunc) error {
	fence, err := s.handshake()
	if err != nil {
		return err
	}
	detach, err := attach(s.ctx, fence, s)
	if err != nil {
		return err
	}
	defer detach()
	for err == nil {
		if err = s.readCommand(); err != nil || s.ctx.Err() != nil {
			break
		}
		switch s.command.Kind {
		case sam.KindRawSend:
			err = s.send()
		case sam.KindNamingLookup:
			err = s.lookup()
		case sam.KindPing:
			s.reportCapacity()
			s.pong()
		default:
			err = fmt.Errorf("a sealed session does not support %v", s.command.Kind)
		}
	}
	return err
}

func (s *server) handshake() (fence []byte, err error) {
	c := &s.command
	if err := s.readCommand(); err != nil {
		return nil, err
	}
	minor, err := sam.Negotiate(c.Value("MIN"), c.Value("MAX"))
	if c.Kind != sam.KindHello || err != nil {
		return nil, errors.New("begin with HELLO VERSION MIN=3.0 MAX=3.3")
	}
	_ = s.out.AppendUrgent(func(b []byte) []byte { return sam.AppendHello(b, minor) })
	if err := s.answerProbes(); err != nil {
		return nil, err
	}
	if c.Kind != sam.KindSessionCreate || c.Value("STYLE") != "RAW" || !c.Flag("SEALED", false) {
		return nil, errors.New("this frontend is on an Onelease router and cannot decrypt: start the backend without --frontend")
	}
	return hex.DecodeString(c.Value("FENCE"))
}

// answerProbes answers a Prober, and returns when it has read a command other than PING.
func (s *server) answerProbes() error {
	for {
		if err := s.readCommand(); err != nil || s.command.Kind != sam.KindPing {
			return err
		}
		s.pong()
	}
}

func (s *server) pong() {
	_ = s.out.AppendUrgent(func(b []byte) []byte { return sam.AppendText(b, sam.KindPong, s.command.Text) })
}

func (s *server) send() (err error) {
	p := link.Packet{
		To:       i2p.Lease{Tunnel: uint32(s.number("TUNNEL", 32, &err))},
		Flow:     s.number("FLOW", 64, &err),
		Outbound: uint32(s.number("OUTBOUND", 32, &err)),
		ID:       uint32(s.number("ID", 32, &err)),
	}
	if err != nil {
		return err
	}
	var buffer [i2p.HashSize + 1]byte
	text, _ := s.command.Bytes("GATEWAY")
	gateway, err := i2p.Base64.AppendDecode(buffer[:0], text)
	if err != nil || len(gateway) != i2p.HashSize {
		return errors.New("GATEWAY must be a router's hash in base64")
	}
	p.To.Gateway = i2p.Hash(gateway)
	p.Garlic, err = s.payload()
	if err != nil {
		return err
	}
	if err := s.router.SendPacket(p); err != nil {
		s.Status(p.ID, err)
	}
	return nil
}

// lookup starts a lookup, and replies asynchronously.
func (s *server) lookup() error {
	remote, err := i2p.ParseBase32(s.command.Value("NAME"))
	id := s.number("ID", 32, &err)
	if err != nil {
		return err
	}
	reply := func(signed []byte, err error) {
		if errors.Is(err, i2p.ErrNotFound) {
			err = sam.ResultKeyNotFound
		} else if errors.Is(err, i2p.ErrUnsupported) || len(signed) > sam.MaxPayload {
			signed, err = nil, sam.Refusef(sam.ResultInvalidKey, "the LeaseSet is encrypted or of an old type")
		}
		_ = s.out.Append(func(b []byte) []byte {
			return appendPayload(appendNumber(sam.AppendResult(sam.AppendCommand(b, sam.KindNamingReply), err), "ID", id), signed)
		})
	}
	select {
	case s.lookups <- struct{}{}:
	default:
		reply(nil, errors.New("too many lookups are in progress"))
		return nil
	}
	go func() {
		defer func() { <-s.lookups }()
		ctx, cancel := context.WithTimeout(s.ctx, lookupTimeout)
		defer cancel()
		reply(s.router.FindSigned(ctx, remote))
	}()
	return nil
}

func (s *server) Up(r Router) { s.router = r }

func (s *server) Health(sends, suspected bool) {
	if err := s.printf("SESSION STATUS RESULT=OK SENDS=%t SUSPECTED=%t\n", sends, suspected); err != nil {
		s.cancel(err)
	}
}

func (s *server) reportCapacity() {
	send, receive := s.router.Capacity()
	if current := [2]int{send, receive}; current != s.capacity && s.printf("SESSION STATUS RESULT=OK RATE_OUT=%d RATE_IN=%d\n", send, receive) == nil {
		s.capacity = current
	}
}

func (s *server) Down(err error) { s.cancel(err) }

func (s *server) Receive(tunnel uint32, garlic []byte) error {
	if len(garlic) > sam.MaxPayload {
		return i2p.ErrInvalid
	}
	return s.out.Append(func(b []byte) []byte {
		return appendPayload(appendNumber(sam.AppendCommand(b, sam.KindRawReceived), "TUNNEL", uint64(tunnel)), garlic)
	})
}

func (s *server) Status(id uint32, err error) {
	_ = s.out.Append(func(b []byte) []byte {
		return append(sam.AppendResult(appendNumber(sam.AppendCommand(b, sam.KindRawStatus), "ID", uint64(id)), err), '\n')
	})
}

var _ Sink = (*server)(nil)
