package link

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
)

// frameOf returns a frame of session 1. A body that is not a []byte is encoded as JSON.
func frameOf(kind byte, body any) []byte {
	b, ok := body.([]byte)
	if !ok {
		b, _ = json.Marshal(body)
	}
	return slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(frameHead+len(b))), []byte{kind, 0, 0, 0, 1}, b)
}

// isolatedRouter returns a router of a private network without peers.
func isolatedRouter(t testing.TB) *router.Router {
	r, err := router.Start(context.Background(), router.Config{Dir: t.TempDir(), Network: &router.Network{ID: 99}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

func newServer(t testing.TB, r *router.Router) *Server {
	s := &Server{Router: r, Log: slog.New(slog.DiscardHandler), pools: map[sessionName]*servedPool{}}
	t.Cleanup(s.close)
	return s
}

func (s *Server) connect(t *testing.T) *Conn {
	clientConn, routerConn := net.Pipe()
	go s.serve(t.Context(), routerConn)
	conn := NewConn(clientConn)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// FuzzServer checks that, after any input from one client, the router still serves the next.
func FuzzServer(f *testing.F) {
	r := isolatedRouter(f)
	self := r.Hash()
	open := frameOf(frameOpen, openRequest{Version: version, Key: make([]byte, 32), Tunnels: tunnelsOf(1, 5)})
	for _, method := range []string{methodFastTier, methodBuild, methodPool, methodPublish, methodFind} {
		f.Add(slices.Concat(open, frameOf(frameAsk, request{Method: method, Hash: self[:], Hops: [][]byte{self[:]}, LeaseSet: []byte{1}})))
	}
	f.Add(slices.Concat(open, frameOf(frameSend, make([]byte, 60)), frameOf('L', []byte{200}), frameOf(framePing, nil), frameOf(frameEnd, nil), open))
	f.Fuzz(func(t *testing.T, input []byte) {
		s := newServer(t, r)
		clientConn, routerConn := net.Pipe()
		go io.Copy(io.Discard, clientConn)
		go func() {
			clientConn.Write(input)
			clientConn.Close()
		}()
		s.serve(t.Context(), routerConn)
		if _, err := s.connect(t).Open(t.Context(), Config{Key: self, Tunnels: tunnelsOf(3, 5)}); err != nil {
			t.Error(err)
		}
	})
}

// FuzzClient checks that, for any input from a router, the client gets a bounded number of leases
// and no forged LeaseSet.
func FuzzClient(f *testing.F) {
	opened := frameOf(frameOpened, openReply{Version: version, Router: make([]byte, i2p.HashSize)})
	f.Add(opened, slices.Concat(frameOf(frameTunnels, make([]byte, 1+20*i2p.Lease2Size)), frameOf(frameReceive, make([]byte, 9))))
	f.Add(opened, slices.Concat(frameOf(frameReply, reply{ID: 1, LeaseSet: make([]byte, 500)}), frameOf(frameEnded, []byte("why"))))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		synctest.Test(t, func(t *testing.T) {
			clientConn, routerConn := net.Pipe()
			go io.Copy(io.Discard, routerConn)
			time.AfterFunc(time.Millisecond, func() { routerConn.Write(first) })
			time.AfterFunc(2*time.Millisecond, func() { routerConn.Write(second); routerConn.Close() })
			conn := NewConn(clientConn)
			defer conn.Close()
			s, err := conn.Open(t.Context(), Config{Changed: func(leases []i2p.Lease) {
				if len(leases) > i2p.MaxLeases {
					t.Errorf("%d leases, want at most MaxLeases", len(leases))
				}
			}})
			if err != nil {
				return
			}
			if _, err := s.FindLeaseSet(t.Context(), i2p.Hash{1}); err == nil {
				t.Error("FindLeaseSet accepted another Destination's LeaseSet")
			}
		})
	})
}

func tunnelsOf(length, quantity int) i2p.TunnelSpec {
	side := i2p.TunnelSide{Length: length, Quantity: quantity}
	return i2p.TunnelSpec{Inbound: side, Outbound: side}
}

func TestQuotas(t *testing.T) {
	s := newServer(t, isolatedRouter(t))
	conn := s.connect(t)
	for _, config := range []Config{{}, {Tunnels: tunnelsOf(2, 300)}, {Tunnels: tunnelsOf(2, -1)}, {Tunnels: tunnelsOf(9, 1)}, {Tunnels: tunnelsOf(0, 1)}} {
		if _, err := conn.Open(t.Context(), config); err == nil {
			t.Errorf("Open with %+v succeeded, want an error", config)
		}
	}
	var last *Session
	for i := range byte(2 * maxEndedPools) {
		if last != nil {
			last.Close()
		}
		var err error
		if last, err = conn.Open(t.Context(), Config{Key: [32]byte{1, i}, Tunnels: tunnelsOf(3, 5)}); err != nil {
			t.Fatal(err)
		}
	}
	for _, hops := range [][]i2p.Hash{nil, {s.Router.Hash()}, make([]i2p.Hash, 9)} {
		if last.BuildTunnel(t.Context(), hops, true) == nil {
			t.Errorf("BuildTunnel through %v succeeded, want an error", hops)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.pools); n != maxEndedPools+1 {
		t.Errorf("%d pools are kept, want %d", n, maxEndedPools+1)
	}
}

// TestChangedLength checks that retained tunnels are replaced when the lengths change, unless the
// client is fenced off.
func TestChangedLength(t *testing.T) {
	conn := newServer(t, isolatedRouter(t)).connect(t)
	for i, step := range []struct {
		config  Config
		resumed bool
		err     error
	}{
		{Config{Tunnels: tunnelsOf(2, 5), Fence: []byte{2}}, false, nil},
		{Config{Tunnels: tunnelsOf(1, 5), Fence: []byte{1}}, false, ErrTakenOver},
		{Config{Tunnels: tunnelsOf(2, 5), Fence: []byte{2}}, true, nil},
		{Config{Tunnels: tunnelsOf(3, 5), Fence: []byte{2}}, false, nil},
	} {
		if s, err := conn.Open(t.Context(), step.config); !errors.Is(err, step.err) || (err == nil && s.Resumed() != step.resumed) {
			t.Errorf("step %d: Open returned error %v, want %v and resumed %v", i, err, step.err, step.resumed)
		}
	}
}
