package roles

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/sealed"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
)

import ct "github.com/onelease/onelease/test/testkit/clustertest"

// A fakeOwner attaches to a frontend as the owner, and records the events that the frontend
// reports.
type fakeOwner struct {
	up     chan sealed.Router
	events chan string
}

func attachFakeOwner(t *testing.T, conn net.Conn, fence []byte) *fakeOwner {
	p := &fakeOwner{up: make(chan sealed.Router, 1), events: make(chan string, 16)}
	go sealed.Run(t.Context(), conn, fence, p)
	return p
}

func (p *fakeOwner) Up(r sealed.Router) { p.up <- r }
func (*fakeOwner) Health(bool, bool)    {}
func (p *fakeOwner) Down(err error)     { p.events <- err.Error() }
func (p *fakeOwner) Status(id uint32, err error) {
	p.events <- fmt.Sprint("status ", id, " ", err == nil)
}

func (p *fakeOwner) Receive(tunnel uint32, garlic []byte) error {
	p.events <- fmt.Sprint("tunnel ", tunnel, " ", len(garlic))
	return nil
}

func (p *fakeOwner) wantEvent(t *testing.T, event string) {
	t.Helper()
	select {
	case got := <-p.events:
		if !strings.Contains(got, event) {
			t.Fatalf("event = %q, want it to contain %q", got, event)
		}
	case <-time.After(time.Minute):
		t.Fatalf("timeout waiting for %q", event)
	}
}

func TestOnlyTheOwnerAttaches(t *testing.T) {
	runCluster(t, 1, 1, 2, func(t *testing.T, w *testCluster) {
		for backend, fence := range map[string][]byte{"w2": w.Frontends["f1"].Driver().Status().Fence, "w1": ctlwire.Fence(1, 1)} {
			config := pki.ClientTLS(ct.Must(pki.NewReloader(w.Dir(pki.Backend, backend))), pki.Frontend, "f1")
			conn := tls.Client(ct.Must(w.LAN.Dial(t.Context(), backend, "f1:7670")), config)
			ct.Check(conn.Handshake())
			attachFakeOwner(t, conn, fence).wantEvent(t, "has not named this backend")
		}
		w.expectPage(w.newVisitor(), "w1", time.Minute)
	})
}

// TestPacketFields checks that the optional fields of Send Packet and Packet Received pass through
// SAM and the router's link.
func TestPacketFields(t *testing.T) {
	runStandalone(t, 1, func(t *testing.T, a *standaloneSite) {
		conn := link.NewConn(ct.Must(a.routers["a"].Dial(t.Context())))
		defer conn.Close()
		var sink atomic.Value
		session := ct.Must(conn.Open(t.Context(), link.Config{
			Key: [32]byte{1}, Tunnels: balancer.Policy{}.TunnelSpec(), Changed: func([]i2p.Lease) {},
			ReceiveFrom: func(tunnel uint32, garlic []byte) { sink.Load().(sealed.Sink).Receive(tunnel, garlic) },
			Status:      func(id uint32, err error) { sink.Load().(sealed.Sink).Status(id, err) },
		}))
		var in, out []link.Tunnel
		ct.Await(t, "inbound and outbound tunnels to be built", func() bool {
			in, out, _ = session.Tunnels(t.Context())
			return len(in) > 0 && len(out) > 0 && session.CanSend()
		})
		ownerConn, frontendConn := net.Pipe()
		go sealed.Serve(t.Context(), frontendConn, func(_ context.Context, _ []byte, s sealed.Sink) (func(), error) {
			sink.Store(s)
			s.Up(session)
			s.Health(true, false)
			return func() {}, nil
		})
		p := attachFakeOwner(t, ownerConn, []byte{1})
		router := <-p.up
		packet := link.Packet{To: i2p.Lease{Gateway: i2p.Hash(in[0].Hops[0]), Tunnel: in[0].Number}, Outbound: out[0].Number + 1, ID: 1, Garlic: make([]byte, 200)}
		ct.Check(router.SendPacket(packet))
		p.wantEvent(t, "status 1 false")
		packet.Outbound, packet.ID = out[0].Number, 2
		ct.Check(router.SendPacket(packet))
		p.wantEvent(t, "status 2 true")
		p.wantEvent(t, fmt.Sprint("tunnel ", in[0].Number, " 200"))
	})
}
