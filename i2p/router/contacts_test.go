package router

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/routerenv"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

// A recorder is a simulated host whose transport only records the router's calls.
type recorder struct {
	routerenv.System
	*ntcp2.Transport

	mu     sync.Mutex
	remote netip.Addr // address of every peer; invalid if none is connected
	dialed []i2p.Hash
	sent   []i2np.Message
}

func (m *recorder) NewTransport(c ntcp2.Config) (_ transport.Transport, err error) {
	m.Transport, err = ntcp2.New(c)
	return m, err
}

func (m *recorder) Addresses() ([]netip.Addr, error)   { return nil, nil }
func (m *recorder) Remote(i2p.Hash) (netip.Addr, bool) { return m.remote, m.remote.IsValid() }

func (m *recorder) Connect(_ context.Context, to *i2p.RouterInfo) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dialed = append(m.dialed, to.Hash())
	return nil
}

func (m *recorder) Reachable(*i2p.RouterInfo) bool { return true }

func (m *recorder) SendConnected(_ i2p.Hash, message i2np.Message) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sent = append(m.sent, message)
	return nil
}

// withRecorder runs f with a router that knows no peers, under the rules of the public network.
func withRecorder(t *testing.T, f func(*testing.T, *Router, *recorder)) {
	synctest.Test(t, func(t *testing.T) {
		m := &recorder{}
		r, err := Start(t.Context(), Config{Dir: t.TempDir(), Network: &Network{ID: 99, Simulated: m}, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		f(t, r, m)
	})
}

func newPeer(t *testing.T) *i2p.RouterInfo {
	ri, err := Describe(Config{Dir: t.TempDir(), Network: &Network{ID: 99}, Addresses: []netip.AddrPort{netip.MustParseAddrPort("127.1.0.1:1")}})
	if err != nil {
		t.Fatal(err)
	}
	return ri
}

// TestReconnectIsUniform checks that reconnecting depends only on the build messages that a peer
// has seen, not on whether a tunnel is the router's own.
func TestReconnectIsUniform(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Router, m *recorder) {
		previous, next, unrelated := newPeer(t), newPeer(t), newPeer(t)
		build := i2np.New(i2np.TypeShortBuild, nil)
		r.handle(previous.Hash(), build)
		r.sendTo(next.Hash(), 0, build)
		for range 2 { // the second time the tunnel has expired
			for _, peer := range []*i2p.RouterInfo{previous, next, unrelated} {
				r.addContact(peer)
				r.onSessionClosed(peer.Hash(), nil)
				synctest.Wait()
			}
			time.Sleep(neighbourLifetime + time.Second)
		}
		if want := []i2p.Hash{previous.Hash(), next.Hash()}; !slices.Equal(m.dialed, want) {
			t.Errorf("dialed %v, want %v", m.dialed, want)
		}
	})
}

// TestDirectNetDBMessages checks that a connected peer gets the router's RouterInfo without being
// looked up, and that the peer's own RouterInfo only becomes a contact.
func TestDirectNetDBMessages(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Router, m *recorder) {
		peer := newPeer(t)
		m.remote = netip.MustParseAddr("127.1.0.1")
		lookUp := func(key, replyTo i2p.Hash) {
			r.handle(peer.Hash(), i2np.New(i2np.TypeDatabaseLookup, i2np.DatabaseLookup{Key: key, Kind: i2np.LookupRouterInfo, Gateway: replyTo}.Body()))
		}
		lookUp(r.Hash(), peer.Hash())
		r.handle(peer.Hash(), i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{Key: peer.Hash(), Data: i2np.StoredRouterInfo(peer)}.Body()))
		lookUp(peer.Hash(), peer.Hash())
		lookUp(r.Hash(), i2p.Hash{1})
		if len(m.sent) != 1 || i2p.Hash(m.sent[0].Body) != r.Hash() || r.Status().Drops.Unexpected != 2 {
			t.Errorf("router sent %d replies with drops %+v; want one reply with its own RouterInfo, and 2 unexpected messages", len(m.sent), r.Status().Drops)
		}
		if r.addressOf(peer.Hash()) == nil || r.Status().Known != 0 {
			t.Error("after a direct DatabaseStore the peer is not a contact or is in the netDB, want a contact outside the netDB")
		}
	})
}

func TestNeighbourMustBeWhereItClaims(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Router, m *recorder) {
		peer := newPeer(t)
		for from, want := range map[string]bool{"127.1.0.1": true, "127.2.0.1": false, "::1": false} {
			m.remote = netip.MustParseAddr(from)
			if r.reachable(peer) != want {
				t.Errorf("peer connected from %s: reachable = %v, want %v", from, !want, want)
			}
		}
	})
}

func TestBuildThroughItself(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Router, _ *recorder) {
		if err := r.NewPool(tunnel.PoolConfig{}).BuildThrough(t.Context(), []i2p.Hash{r.Hash()}, false); !errors.Is(err, i2p.ErrInvalid) {
			t.Errorf("BuildThrough = %v, want ErrInvalid", err)
		}
	})
}

func TestUnpublishableAddress(t *testing.T) {
	for address, ok := range map[string]bool{"0.0.0.0:20000": false, "[::]:20000": false, "192.168.1.5:20000": false, "100.64.0.1:20000": false, "91.1.1.2:20000": true} {
		c := Config{Dir: "unused", Network: &Network{ID: 99, Simulated: &recorder{}}, Addresses: []netip.AddrPort{netip.MustParseAddrPort(address)}}
		if err := c.setDefaults(); (err == nil) != ok {
			t.Errorf("address %s: complete = %v, want accepted: %v", address, err, ok)
		}
	}
}
