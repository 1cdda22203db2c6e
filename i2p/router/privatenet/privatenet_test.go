package privatenet_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// TestStart checks that no router dials another before that one listens. A refused router does not
// retry for minutes, so on a busy machine most routers would stay disconnected.
func TestStart(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	var log logtest.Buffer
	network, err := privatenet.Start(ctx, privatenet.Config{
		Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	r, err := network.Join(ctx, "mine", router.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := r.NewPool(tunnel.PoolConfig{}).Ready(ctx); err != nil {
		t.Error(err)
	}
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, "connection refused") {
			t.Errorf("a router dialed too early: %s", line)
		}
	}
}

// contestedSockets are TCP sockets whose addresses somebody else takes first.
type contestedSockets struct {
	t       *testing.T
	listens atomic.Int32
	isTaken func(listen int32) bool
}

func (s *contestedSockets) Listen(at netip.AddrPort) (net.Listener, error) {
	if s.isTaken(s.listens.Add(1)) {
		if occupant, err := net.Listen("tcp", at.String()); err == nil {
			s.t.Cleanup(func() { occupant.Close() })
		}
	}
	return net.Listen("tcp", at.String())
}

func (*contestedSockets) Dial(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	return new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPortFrom(from, 0), to)
}

var _ ntcp2.Sockets = (*contestedSockets)(nil)

func TestAddressInUse(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	const routers, failsStart, failsJoin = 10, 3, 3 + 10 + 1
	sockets := &contestedSockets{t: t, isTaken: func(listen int32) bool { return listen == failsStart || listen == failsJoin }}
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir(), Routers: routers, Sockets: sockets})
	testkit.Check(t, err)
	defer network.Close()
	r, err := network.Join(ctx, "mine", router.Config{})
	testkit.Check(t, err)
	testkit.Check(t, r.NewPool(tunnel.PoolConfig{}).Ready(ctx))
	if got := sockets.listens.Load(); got <= failsJoin {
		t.Errorf("calls of Listen = %d, want more than %d", got, failsJoin)
	}

	sockets = &contestedSockets{t: t, isTaken: func(int32) bool { return true }}
	if _, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir(), Sockets: sockets}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("Start while all addresses are in use = %v, want EADDRINUSE", err)
	}
}
