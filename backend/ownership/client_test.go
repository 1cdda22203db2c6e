package ownership_test

import (
	"bytes"
	"context"
	"crypto/ecdh"
	"errors"
	"log/slog"
	"net"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
)

// A member is a backend that only competes for ownership of the Destination.
type member struct {
	t *testing.T
	*ownership.Client
	began chan ownership.Ownership
	ended chan bool

	mu          sync.Mutex
	cut         bool   // disconnected from all balancers
	unreachable string // address of an unreachable balancer
	conns       []net.Conn
}

func join(ctx context.Context, t *testing.T, balancers *cluster.Local, name string) *member {
	t.Helper()
	return joinWith(ctx, t, balancers, name, func(conn net.Conn, err error) (net.Conn, error) { return conn, err })
}

// joinWith is like join, but passes the backend's connections through wrap.
func joinWith(ctx context.Context, t *testing.T, balancers *cluster.Local, name string, wrap func(net.Conn, error) (net.Conn, error)) *member {
	t.Helper()
	creds, err := balancers.Join(ctx, pki.Backend, name)
	if err != nil {
		t.Fatal(err)
	}
	m := &member{t: t, began: make(chan ownership.Ownership, 10), ended: make(chan bool, 10)}
	m.Client = ownership.New(ownership.Config{
		Name: name, Balancers: balancers.Addresses(), TLS: pki.ClientTLS(creds, pki.Balancer, ""),
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.cut || addr == m.unreachable {
				return nil, net.ErrClosed
			}
			conn, err := wrap(balancers.Dial(ctx, addr))
			m.conns = append(m.conns, conn)
			return conn, err
		},
		Begin:  func(o ownership.Ownership) { m.began <- o },
		End:    func() { m.ended <- true },
		Logger: slog.New(slog.DiscardHandler),
	})
	run, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.Run(run)
	}()
	t.Cleanup(func() {
		stop()
		<-done
	})
	return m
}

// disconnect cuts the backend off from all balancers, or lets it connect again.
func (m *member) disconnect(cut bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cut = cut
	if !cut {
		return
	}
	for _, conn := range m.conns {
		if conn != nil {
			conn.Close()
		}
	}
	m.conns = nil
}

func await[T any](ctx context.Context, t *testing.T, what string, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-ctx.Done():
		t.Fatalf("timed out waiting until %s", what)
	}
	return value
}

// request asks the leader to sign a LeaseSet with one tunnel.
func (m *member) request() (*i2p.LeaseSet2, error) { return m.requestFor(5 * time.Minute) }

func (m *member) requestFor(lifetime time.Duration) (*i2p.LeaseSet2, error) {
	signed, err := m.Sign(&i2p.LeaseSet2{
		Keys:   []i2p.EncryptionKey{{Type: i2p.CryptoMLKEM768}, {Type: i2p.CryptoX25519}},
		Leases: []i2p.Lease{{Gateway: i2p.Hash{1}, Tunnel: 2, End: time.Now().Add(lifetime).Truncate(time.Second)}},
	})
	if err != nil {
		return nil, err
	}
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		m.t.Fatal(err)
	}
	return ls, nil
}

// sign calls request, and checks that the LeaseSet is valid and lists the same public keys as
// sessions that use key.
func (m *member) sign(key *ecdh.PrivateKey) (*i2p.LeaseSet2, error) {
	ls, err := m.request()
	if err != nil {
		return nil, err
	}
	sessions, err := ratchet.New(ratchet.Config{Key: key})
	if err != nil {
		m.t.Fatal(err)
	}
	if err := ls.Verify(); err != nil || !reflect.DeepEqual(ls.Keys, sessions.Keys()) {
		m.t.Errorf("LeaseSet = %+v, Verify = %v; want a valid one with the sessions' keys", ls, err)
	}
	return ls, nil
}

func (m *member) checkRefused() {
	m.t.Helper()
	if _, err := m.sign(nil); !errors.Is(err, ownership.ErrRefused) {
		m.t.Errorf("Sign by a standby backend = %v, want ErrRefused", err)
	}
}

// startCluster starts n balancers.
func startCluster(t *testing.T, n int) (context.Context, *cluster.Local) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.HangLimit)
	t.Cleanup(cancel)
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	// Slower than the default, so that a busy machine does not lose its leader.
	relaxed := raftstate.Preset{Heartbeat: 500 * time.Millisecond, LeaderLease: 500 * time.Millisecond, Commit: 50 * time.Millisecond}
	balancers, err := cluster.StartLocal(ctx, cluster.LocalConfig{
		Dir: t.TempDir(), Balancers: n, Keys: keys, Preset: relaxed, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { balancers.Close() })
	return ctx, balancers
}

// TestIsolatedLeader checks that a leader that no backend can reach transfers leadership, after
// which LeaseSets are signed again.
func TestIsolatedLeader(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	ctx, balancers := startCluster(t, 3)
	m := join(ctx, t, balancers, "a")
	owned := await(ctx, t, "the backend owns the Destination", m.began)
	m.mu.Lock()
	m.unreachable = balancers.Leader().Address()
	m.mu.Unlock()
	m.disconnect(true)
	m.disconnect(false)
	_, err := m.sign(owned.Key)
	if !errors.Is(err, ownership.ErrNoLeader) {
		t.Errorf("Sign with an unreachable leader = %v, want ErrNoLeader", err)
	}
	for errors.Is(err, ownership.ErrNoLeader) && ctx.Err() == nil {
		_, err = m.sign(owned.Key)
	}
	if err != nil || len(m.ended) > 0 {
		t.Errorf("Sign through the new leader = %v, ownership ended %d times; want nil and 0", err, len(m.ended))
	}
}

// TestStandbyCannotChangeKeys checks that a standby that claims one key for all encryption types
// does not change the listed keys, which would make the site identifiable.
func TestStandbyCannotChangeKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 3)
		m := join(ctx, t, balancers, "a")
		owned := await(ctx, t, "the backend owns the Destination", m.began)
		if _, err := m.sign(owned.Key); err != nil {
			t.Fatal(err)
		}
		creds, err := balancers.Join(ctx, pki.Backend, "earlier")
		if err != nil {
			t.Fatal(err)
		}
		conn, err := dialer.Dialer{Dial: balancers.Dial, TLS: pki.ClientTLS(creds, pki.Balancer, "")}.Connect(balancers.Leader().Address())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		stream, err := clusterpb.NewClusterClient(conn).Serve(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Hello{Hello: &clusterpb.BackendHello{Version: 1}}}); err != nil {
			t.Fatal(err)
		}
		if reply, err := stream.Recv(); err != nil || reply.GetOwner().GetBackend() != "a" {
			t.Fatalf("leader's reply = %v, %v; want the owner's name", reply, err)
		}
		if _, err := m.sign(owned.Key); err != nil {
			t.Fatal(err)
		}
	})
}

// TestOwner checks that only the owner gets LeaseSets signed, across failures of owners and
// leaders, and that each is newer than all earlier ones.
func TestOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 3)

		a := join(ctx, t, balancers, "a")
		ownedByA := await(ctx, t, "a owns the Destination", a.began)
		first, err := a.sign(ownedByA.Key)
		if err != nil {
			t.Fatal(err)
		}
		// Kill the leader before b joins, so that no backend is waiting to take over.
		balancers.Leader().Kill()
		second, err := a.sign(ownedByA.Key)
		for errors.Is(err, ownership.ErrNoLeader) && ctx.Err() == nil {
			second, err = a.sign(ownedByA.Key)
		}
		if err != nil || !second.Published.After(first.Published) {
			t.Fatalf("LeaseSet after losing the leader = %+v, %v; want one later than %v", second, err, first.Published)
		}
		b := join(ctx, t, balancers, "b")
		b.checkRefused()

		a.disconnect(true)
		ownedByB := await(ctx, t, "b owns the Destination", b.began)
		third, err := b.sign(ownedByB.Key)
		if err != nil || !third.Published.After(second.Published) {
			t.Fatalf("LeaseSet after losing the owner = %+v, %v; want one later than %v", third, err, second.Published)
		}
		if bytes.Compare(ownedByB.Fence(), ownedByA.Fence()) <= 0 || !ownedByA.Key.Equal(ownedByB.Key) {
			t.Error("the successor's fencing token is not later or its session key differs; want a later token and the same key")
		}
		if len(a.ended) > 0 {
			t.Error("disconnected owner gave up the Destination without being notified")
		}
		a.disconnect(false)
		await(ctx, t, "a stands by", a.ended)
		a.checkRefused()

		b.Resign(ctx)
		await(ctx, t, "b stands by", b.ended)
		await(ctx, t, "a owns the Destination again", a.began)
	})
}
