package endpoint_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A streamingParty is a Destination with a streaming stack on some routers.
type streamingParty struct {
	keys      *i2p.Keys
	endpoint  *endpoint.Endpoint
	publisher *endpoint.Publisher
	stack     *streaming.Stack
	links     []*endpoint.Link
}

func newHost(ctx context.Context, t testing.TB, unpublished bool, routers ...*router.Router) *streamingParty {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return startHost(ctx, t, keys, unpublished, routers...)
}

// startHost starts a Destination that may have run before, without its sessions.
func startHost(ctx context.Context, t testing.TB, keys *i2p.Keys, unpublished bool, routers ...*router.Router) *streamingParty {
	return startHostWith(ctx, t, endpoint.Config{}, keys, unpublished, routers...)
}

func startHostWith(ctx context.Context, t testing.TB, config endpoint.Config, keys *i2p.Keys, unpublished bool, routers ...*router.Router) *streamingParty {
	key, err := keys.EpochKey(endpoint.KeyEpoch)
	if err != nil {
		t.Fatal(err)
	}
	config.Sessions, err = ratchet.New(ratchet.Config{Key: key})
	if err != nil {
		t.Fatal(err)
	}
	h := &streamingParty{keys: keys}
	h.endpoint = endpoint.New(config)
	h.publisher = endpoint.NewPublisher(endpoint.PublisherConfig{Keys: keys, Endpoint: h.endpoint, Unpublished: unpublished})
	h.stack, err = streaming.New(streaming.Config{Origin: datagram.Origin{Destination: keys.Destination, Signer: keys}, Link: link{streamingParty: h}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.stack.Close() })
	h.endpoint.Attach(h)
	for _, r := range routers {
		h.links = append(h.links, h.connect(r))
	}
	go h.publisher.Run(ctx)
	return h
}

// connect gives the Destination tunnels on a router.
func (h *streamingParty) connect(r *router.Router) *endpoint.Link {
	transport := &poolTransport{}
	l := h.endpoint.Connect("", transport)
	transport.Pool = r.NewPool(tunnel.PoolConfig{
		Inbound: 2, Outbound: 2, InboundLength: 2, OutboundLength: 2, Key: [32]byte(h.keys.Destination.Hash()),
		Receive: func(_ *tunnel.Inbound, m i2np.Message) {
			if sealed, err := i2np.Sealed(m.Body); err == nil && m.Type == i2np.TypeGarlic {
				l.Receive(sealed)
			}
		},
		Changed: func(leases []i2p.Lease) {
			h.publisher.Report(l, leases, transport.PublishLeaseSet)
		},
	})
	return l
}

type poolTransport struct{ *router.Pool } // Pool is set after the link that its callbacks need

func (h *streamingParty) Active(remote i2p.Hash) bool           { return h.stack.Streams(remote) > 0 }
func (h *streamingParty) Moved(remote i2p.Hash, lost time.Time) { h.stack.Nudge(remote, lost) }

func (h *streamingParty) Receive(p endpoint.Packet) {
	if p.Protocol == 6 {
		h.stack.Receive(streaming.Inbound{Data: p.Data, FromPort: p.FromPort, ToPort: p.ToPort, Via: p.Peer})
	}
}

// A link adapts a streamingParty's endpoint to streaming.Link.
type link struct {
	*streamingParty
	path int
}

func (l link) Path(n int) streaming.NumberedLink { return link{l.streamingParty, n} }

func (l link) to(r *streaming.Remote) endpoint.Path { return l.endpoint.Path(r.Hash, l.path) }

func (l link) Open(to *streaming.Remote) bool { return l.to(to).Open() }

func (l link) Heard(from *streaming.Remote, via any) {
	l.endpoint.Identify(via.(*endpoint.Peer), from.Hash)
}

func (l link) PathFailed(to *streaming.Remote) { l.to(to).Reroute() }
func (l link) PeerDone(to *streaming.Remote)   { l.endpoint.ExpectSilence(to.Hash) }

func (l link) Admit(to *streaming.Remote, burst bool) time.Duration {
	return l.to(to).Admit(burst)
}

func (l link) Measured(to *streaming.Remote, r streaming.Round) (changed, chosen bool) {
	return l.to(to).Measured(endpoint.Round(r))
}

func (l link) Send(to *streaming.Remote, fromPort, toPort uint16, packet []byte) error {
	return l.to(to).Deliver(payload.Payload{FromPort: fromPort, ToPort: toPort, Protocol: 6, Data: packet})
}

func (h *streamingParty) dial(ctx context.Context, t testing.TB, remote i2p.Destination) net.Conn {
	for {
		err := h.endpoint.Find(ctx, remote.Hash())
		if err == nil {
			break
		}
		select {
		case <-ctx.Done():
			t.Fatalf("Destination not found: %v", err)
		case <-time.After(100 * time.Millisecond):
		}
	}
	conn, err := h.stack.Dial(ctx, streaming.NewRemote(remote), 0, 80)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// TestRouterLost checks that a download continues when the router that serves it stops abruptly,
// even though the visitor publishes no LeaseSet.
func TestRouterLost(t *testing.T) {
	switches.SkipUnlessSlow(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	var routers []*router.Router
	for i := range 4 {
		r, err := network.Join(ctx, fmt.Sprint("site-", i), router.Config{Share: -1})
		if err != nil {
			t.Fatal(err)
		}
		routers = append(routers, r)
	}
	site, visitor := newHost(ctx, t, false, routers[:3]...), newHost(ctx, t, true, routers[3])
	for _, h := range []*streamingParty{site, visitor} {
		if err := h.endpoint.Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	data := make([]byte, 8<<20)
	rand.NewChaCha8([32]byte{1}).Read(data)
	ln, err := site.stack.Listen(80)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				conn.Write(data)
				conn.Close()
			}()
		}
	}()
	conn := visitor.dial(ctx, t, site.keys.Destination)
	defer conn.Close()
	if end, ok := ctx.Deadline(); ok {
		conn.SetDeadline(end)
	}
	started := time.Now()
	sum, got, pause, last := sha256.New(), 0, time.Duration(0), time.Now()
	b := make([]byte, 64<<10)
	killed := false
	for {
		n, err := conn.Read(b)
		pause, last = max(pause, time.Since(last)), time.Now()
		sum.Write(b[:n])
		if got += n; got > len(data)/3 && !killed {
			killed = true
			victim := 0
			stats := site.endpoint.Stats()
			for i, s := range stats {
				if s.BytesOut > stats[victim].BytesOut {
					victim = i
				}
			}
			go routers[victim].Close()
			if err := site.publisher.Forget(site.links[victim]); err != nil {
				t.Error(err)
			}
			site.links[victim].Close()
		}
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatalf("Read after %d bytes: %v", got, err)
		}
	}
	if want := sha256.Sum256(data); !bytes.Equal(sum.Sum(nil), want[:]) {
		t.Errorf("the %d bytes received differ from those sent", got)
	}
	took := time.Since(started)
	t.Logf("%.1f MB/s, longest pause %v; %+v", float64(got)/1e6/took.Seconds(), pause, site.stack.Stats())
}
