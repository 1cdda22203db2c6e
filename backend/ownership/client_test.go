package ownership_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/testkit"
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

func join(ctx context.Context, t *testing.T, balancers *controlplane.Local, name string) *member {
	t.Helper()
	return joinWith(ctx, t, balancers, name, func(conn net.Conn, err error) (net.Conn, error) { return conn, err })
}

// joinWith is like join, but passes the backend's connections through wrap.
func joinWith(ctx context.Context, t *testing.T, balancers *controlplane.Local, name string, wrap func(net.Conn, error) (net.Conn, error)) *member {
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

// hasPlanner attaches the backend to the leader's planner, and reports whether that sends it orders.
func (m *member) hasPlanner() bool {
	ctx, cancel := context.WithTimeout(m.t.Context(), 5*time.Second)
	defer cancel()
	ordered := make(chan struct{}, 1)
	attached, send := m.Attach(ctx, func(*controlpb.ToOwner) { syncs.Signal(ordered) })
	if send == nil {
		return false
	}

	send(&controlpb.FromOwner{Attach: true, Report: &controlpb.OwnerReport{}})
	select {
	case <-ordered:
		return true
	case <-attached.Done():
		return false
	}
}

func (m *member) checkPlanner(want bool) {
	m.t.Helper()
	if got := m.hasPlanner(); got != want {
		m.t.Errorf("the backend gets the planner's orders: %t, want %t", got, want)
	}
}

// startCluster starts n balancers.
func startCluster(t *testing.T, n int) (context.Context, *controlplane.Local) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.HangLimit)
	t.Cleanup(cancel)
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	relaxed := raftstate.Preset{Heartbeat: 500 * time.Millisecond, LeaderLease: 500 * time.Millisecond, Commit: 50 * time.Millisecond}
	balancers, err := controlplane.StartLocal(ctx, controlplane.LocalConfig{
		Dir: t.TempDir(), Balancers: n, Keys: keys, Preset: relaxed, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { balancers.Close() })
	return ctx, balancers
}

// TestIsolatedLeader checks that a leader that no backend can reach transfers leadership, after
// which the owner has a planner again.
func TestIsolatedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 3)
		m := join(ctx, t, balancers, "a")
		await(ctx, t, "the backend owns the Destination", m.began)
		m.mu.Lock()
		m.unreachable = balancers.Leader().Address()
		m.mu.Unlock()
		m.disconnect(true)
		m.disconnect(false)
		testkit.Until(t, "the owner reaches another leader", m.hasPlanner)
		if leader := m.Status().Leader; leader == m.unreachable || len(m.ended) > 0 {
			t.Errorf("leader = %s, ownership ended %d times; want another leader and 0", leader, len(m.ended))
		}
	})
}

// TestOwner checks that only the owner gets the planner's orders, across failures of owners and leaders.
func TestOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, balancers := startCluster(t, 3)

		a := join(ctx, t, balancers, "a")
		ownedByA := await(ctx, t, "a owns the Destination", a.began)
		a.checkPlanner(true)
		// Kill the leader before b joins, so that no backend is waiting to take over.
		balancers.Leader().Kill()
		testkit.Until(t, "a has the next leader's planner", a.hasPlanner)
		b := join(ctx, t, balancers, "b")
		b.checkPlanner(false)

		a.disconnect(true)
		ownedByB := await(ctx, t, "b owns the Destination", b.began)
		b.checkPlanner(true)
		if bytes.Compare(ownedByB.Fence(), ownedByA.Fence()) <= 0 || !ownedByA.Key.Equal(ownedByB.Key) {
			t.Error("the successor's fencing token is not later or its session key differs; want a later token and the same key")
		}
		if len(a.ended) > 0 {
			t.Error("disconnected owner gave up the Destination without being notified")
		}
		a.disconnect(false)
		await(ctx, t, "a stands by", a.ended)
		a.checkPlanner(false)

		b.Resign(ctx)
		await(ctx, t, "b stands by", b.ended)
		await(ctx, t, "a owns the Destination again", a.began)
	})
}
