package fleet

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	"github.com/onelease/onelease/internal/protocol/leaseplan"
)

// A fixture is a Fleet whose owner and frontends are simulated by the test. The frontends are of an
// earlier release: they take no tunnel orders, and report leases of their own.
type fixture struct {
	*Fleet
	conns   map[string]*Router
	drained map[string]bool
}

func newFixture(t *testing.T, names ...string) *fixture {
	b := &fixture{conns: map[string]*Router{}, drained: map[string]bool{}}
	b.Fleet = New(Config{
		Sign: func(context.Context, *i2p.LeaseSet2) (*leaseplan.Signed, error) { return nil, io.EOF },
		Now:  time.Now, Wake: func() {}, Key: func(string) [32]byte { return [32]byte{} },
		Drained: func(name string) bool { return b.drained[name] }, Removed: func(string) bool { return false }, Log: slog.New(slog.DiscardHandler),
	})
	t.Cleanup(b.Close)
	b.AttachOwner(Identity{
		Keys: func([]i2p.CryptoType) ([]i2p.EncryptionKey, error) { return nil, nil }, Check: func() error { return nil },
	}, func(*controlpb.ToOwner) {})
	for _, name := range names {
		b.up(t, name)
	}
	return b
}

// up attaches a router that reports the maximum number of leases.
func (b *fixture) up(t *testing.T, name string) {
	var leases []i2p.Lease
	for i := range i2p.MaxLeases {
		leases = append(leases, i2p.Lease{Gateway: i2p.Hash{name[0]}, Tunnel: uint32(i + 1), End: time.Now().Add(9 * time.Minute)})
	}
	conn, err := b.AttachRouter(name, 0, func(*controlpb.ToRouter) {})
	if err == nil {
		err = conn.Handle(&controlpb.FromRouter{Report: &controlpb.RouterReport{State: ctlwire.Up, Address: name + ":1", Leases: ctlwire.LeaseMessages(leases)}})
	}
	if err != nil {
		t.Fatal(err)
	}
	b.conns[name] = conn
	b.update(func() { conn.router.setRoute(&controlpb.OwnerReport_Route{Name: name, State: ctlwire.Up}, time.Now()) })
}

// drain starts a fast drain, or ends it.
func (b *fixture) drain(name string, on bool) error {
	err := b.Drain(name, on, func() error { b.drained[name] = on; return nil })
	if err == nil && on {
		b.Unlist(name)
	}
	return err
}

// offered returns the number of leases that each router has in the next LeaseSet.
func (b *fixture) offered() map[string]int {
	counts := map[string]int{}
	for _, r := range b.routers {
		if len(r.offeredLeases) > 0 {
			counts[r.name] = len(r.offeredLeases)
		}
	}
	return counts
}

func (b *fixture) checkLeases(t *testing.T, counts string) {
	t.Helper()
	if got := fmt.Sprint(b.offered()); got != "map["+counts+"]" {
		t.Fatalf("got leases %s, want %s", got, counts)
	}
}

func TestLeasesAreCutToShare(t *testing.T) {
	newFixture(t, "a", "b", "c").checkLeases(t, "a:2 b:2 c:1")
}

func TestDrainedRouterStandsIn(t *testing.T) {
	b := newFixture(t, "a", "b")
	if err := b.drain("a", true); err != nil {
		t.Fatal(err)
	}
	b.checkLeases(t, "b:5")
	b.conns["b"].Detach()
	b.checkLeases(t, "a:5")
	b.up(t, "b")
	b.checkLeases(t, "b:5")
	if err := b.drain("a", false); err != nil {
		t.Fatal(err)
	}
	b.checkLeases(t, "a:3 b:2")
}

func TestDrainNotCommitted(t *testing.T) {
	b := newFixture(t, "a", "b")
	if err := b.Drain("a", true, func() error { return io.ErrShortWrite }); err != io.ErrShortWrite || b.Status().Frontends[0].Draining {
		t.Errorf("Drain = %v with status %v, want io.ErrShortWrite and no router draining", err, b.Status())
	}
	b.checkLeases(t, "a:3 b:2")
}

// TestRoutersInAnyOrder checks that after any sequence of events five leases are listed, and that
// they all belong to routers that are in service.
func TestRoutersInAnyOrder(t *testing.T) {
	names, random := strings.Fields("a b c d e f g"), rand.New(rand.NewPCG(1, 2))
	b, down := newFixture(t, names...), map[string]bool{}
	for step := range 2000 {
		name := names[random.IntN(len(names))]
		if random.IntN(2) == 0 {
			_ = b.drain(name, !b.drained[name]) // draining the last router is refused
		} else if down[name] = !down[name]; down[name] {
			b.conns[name].Detach()
		} else {
			b.up(t, name)
		}
		up := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return down[name] })
		others := slices.ContainsFunc(up, func(name string) bool { return !b.drained[name] })
		total := 0
		for name, leases := range b.offered() {
			if total += leases; down[name] || (b.drained[name] && others) {
				t.Fatalf("step %d: %s is listed but not in service; down: %v, drained: %v", step, name, down, b.drained)
			}
		}
		if len(up) > 0 && total != 5 {
			t.Fatalf("step %d: got leases %v, want 5 in total", step, b.offered())
		}
	}
}

// TestOwnerReportsBeforeFrontend checks that the owner keeps a route if it reports between a
// frontend's attachment and that frontend's first report, as can happen after an election. The
// owner would disconnect from a router that has no address.
func TestOwnerReportsBeforeFrontend(t *testing.T) {
	b := newFixture(t)
	if _, err := b.AttachRouter("a", 0, func(*controlpb.ToRouter) {}); err != nil {
		t.Fatal(err)
	}
	b.owner.Handle(&controlpb.FromOwner{Report: &controlpb.OwnerReport{Routes: []*controlpb.OwnerReport_Route{{Name: "a", Address: "a:1", State: ctlwire.Up}}}})
	b.Step()
	if routes := b.owner.orders.GetRoutes(); len(routes) != 1 || routes[0].GetAddress() != "a:1" {
		t.Errorf("routes sent to the owner = %v, want one with address a:1", routes)
	}
}
