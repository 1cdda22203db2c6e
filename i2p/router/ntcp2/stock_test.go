package ntcp2

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/memconn"
)

// inBubble runs a test on virtual time, with two nodes that are connected in memory.
func inBubble(t *testing.T, test func(t *testing.T, a, b *node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		a, b := start(t, hidden), start(t, hidden)
		link(a, b)
		link(b, a)
		test(t, a, b)
	})
}

// link makes all of from's dials reach to, regardless of the address.
func link(from, to *node) {
	to.info = to.sign(time.Now(), to.cfg.Keys.Address(netip.MustParseAddrPort("127.0.0.1:1")))
	from.connect = func(context.Context, netip.Addr, netip.AddrPort) (net.Conn, error) { return to.dialled(), nil }
}

// dialled returns a new connection to the node.
func (n *node) dialled() *memconn.Conn {
	client, server := memconn.Pair("node")
	n.group.Go(func() { n.accept(n.ctx, server) })
	return client
}

// A stock is a byte-level simulation of a stock router. Like i2pd, it rejects anything invalid, but
// it returns an error that the test can check.
type stock struct {
	*node      // used only for its keys
	conn       net.Conn
	tx, rx     direction
	request    options // options of the first message that it sends
	infoSent   *i2p.RouterInfo
	transcript transcript
}

// A transcript holds the inputs and messages of a handshake.
type transcript struct {
	Clock             int64    // in message 1
	Ephemeral, Static hexBytes // private keys of the initiator
	Hello             hexBytes // message 1
	Created           hexBytes // message 2
	Confirm           hexBytes // message 3
}

type hexBytes []byte

func (b hexBytes) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, b), nil }
func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.AppendDecode(nil, text)
	return err
}

// newStock returns a stock router that will do a correct handshake with to.
func newStock(t *testing.T, to *node) *stock {
	n := start(t, hidden)
	return &stock{
		node: n, conn: to.dialled(), infoSent: n.info,
		request: options{network: testNetwork, version: protocolVersion, clock: time.Now()},
	}
}

var errSilence = errors.New("connection closed without a reply")

// initiate performs the handshake, and returns the options of message 2.
func (s *stock) initiate(to *i2p.RouterInfo) (created options, err error) {
	ephemeral, err := newEphemeral()
	if err != nil {
		return created, err
	}
	at := targets(to)[0]
	h := newHandshake(to.Hash(), at.static, at.iv, ephemeral)
	payload := appendRouterInfo(nil, s.infoSent)
	s.request.payload = len(payload) + noise.TagSize
	hello, err := h.sendHello(at.static, s.request, randomPadding())
	if err != nil {
		return created, err
	}
	s.transcript = transcript{Clock: s.request.clock.Unix(), Ephemeral: ephemeral.Bytes(), Static: s.cfg.Keys.Static.Bytes(), Hello: hello}
	if _, err = s.conn.Write(hello); err != nil {
		return created, err
	}
	b := make([]byte, helloSize)
	if _, err = io.ReadFull(s.conn, b); err != nil {
		return created, errSilence
	}
	if created, err = h.readHello(b, ephemeral); err != nil {
		return created, err
	}
	padding := make([]byte, created.padding)
	if _, err = io.ReadFull(s.conn, padding); err != nil {
		return created, err
	}
	h.readPadding(padding)
	s.transcript.Created = append(b, padding...)
	s.transcript.Confirm, err = h.confirm(s.cfg.Keys.Static, payload)
	if err != nil {
		return created, err
	}
	_, err = s.conn.Write(s.transcript.Confirm)
	s.tx, s.rx = h.directions()
	return created, err
}

// respond performs the responder's side of the handshake on a new connection. clock is the time to
// send in message 2.
func (s *stock) respond(conn net.Conn, clock time.Time) error {
	s.conn = conn
	own := s.cfg.Keys
	b := make([]byte, helloSize)
	if _, err := io.ReadFull(conn, b); err != nil {
		return err
	}
	ephemeral, err := newEphemeral()
	if err != nil {
		return err
	}
	h := newHandshake(s.cfg.Router, own.Static.PublicKey().Bytes(), own.IV, ephemeral)
	s.request, err = h.readHello(b, own.Static)
	if err != nil {
		return err
	}
	padding := make([]byte, s.request.padding)
	if _, err = io.ReadFull(conn, padding); err != nil {
		return err
	}
	h.readPadding(padding)
	created, err := h.sendHello(h.remote[:], options{clock: clock}, randomPadding())
	if err != nil {
		return err
	}
	if _, err = conn.Write(created); err != nil {
		return err
	}
	b = make([]byte, staticSize+s.request.payload)
	if _, err = io.ReadFull(conn, b); err != nil {
		return err
	}
	_, _, err = h.readConfirm(b)
	s.rx, s.tx = h.directions()
	return err
}

// send writes a frame of blocks.
func (s *stock) send(blocks []byte) {
	s.t.Helper()
	if _, err := s.conn.Write(s.tx.seal(append(make([]byte, lengthSize, len(blocks)+64), blocks...))); err != nil {
		s.t.Fatal(err)
	}
}

// read returns the blocks of the next frame by type, after the checks that stock routers make.
func (s *stock) read() (map[byte][][]byte, error) {
	var length [lengthSize]byte
	if _, err := io.ReadFull(s.conn, length[:]); err != nil {
		return nil, err
	}
	b := make([]byte, s.rx.maskLength(binary.BigEndian.Uint16(length[:])))
	if _, err := io.ReadFull(s.conn, b); err != nil {
		return nil, err
	}
	b, err := s.rx.open(b)
	if err != nil {
		return nil, err
	}
	blocks := map[byte][][]byte{}
	for len(b) > 0 {
		kind, data, rest, err := nextBlock(b)
		if err != nil {
			return nil, err
		}
		if len(blocks[blockPadding]) > 0 {
			return nil, errors.New("block after the padding")
		}
		if kind == blockMessage {
			if _, err := i2np.ParseShort(data); err != nil || len(data) > 62708 {
				return nil, errors.New("message that i2pd would drop")
			}
		}
		blocks[kind] = append(blocks[kind], data)
		b = rest
	}
	return blocks, nil
}

// terminationReason reads until the session terminates, and returns the reason that was given.
func (s *stock) terminationReason() reason {
	s.t.Helper()
	for {
		blocks, err := s.read()
		if err != nil {
			s.t.Fatalf("the session closed without a termination block: %v", err)
		}
		if end := blocks[blockTermination]; len(end) > 0 {
			if _, err := s.read(); !errors.Is(err, io.EOF) {
				s.t.Errorf("read after the termination block = %v, want EOF", err)
			}
			return reason(end[0][terminationSize-1])
		}
	}
}
