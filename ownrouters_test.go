package onelease

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
)

// visited is a Destination above a router that works, with a stream of one visitor.
type visited struct {
	visitor *i2p.LeaseSet2
	moved   atomic.Int32 // how often the visitor was told of a loss
}

func (v *visited) Receive(endpoint.Packet)                         {}
func (v *visited) Active(i2p.Hash) bool                            { return true }
func (v *visited) Moved(i2p.Hash, time.Time)                       { v.moved.Add(1) }
func (v *visited) Send(_ i2p.Lease, _ uint64, garlic []byte) error { return nil }
func (v *visited) FindLeaseSet(context.Context, i2p.Hash) (*i2p.LeaseSet2, error) {
	return v.visitor, nil
}

func newSessions(t *testing.T) *ratchet.Sessions {
	t.Helper()
	sessions, err := ratchet.New(ratchet.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return sessions
}

// visit makes the Node's part above own routers, without any.
func visit(t *testing.T) (*ownRouters, *visited) {
	t.Helper()
	keys := newKeys(t)
	end := time.Now().Add(9 * time.Minute)
	v := &visited{visitor: &i2p.LeaseSet2{Destination: keys.Destination, Published: time.Now(), Expires: end, Keys: newSessions(t).Keys(), Leases: []i2p.Lease{{Tunnel: 1, End: end}}}}
	e := endpoint.New(endpoint.Config{Sessions: newSessions(t)})
	e.Attach(v)
	e.Connect("works", v)
	if err := e.Find(t.Context(), keys.Destination.Hash()); err != nil {
		t.Fatal(err)
	}
	o := &ownRouters{
		cfg: Config{Logger: slog.New(slog.DiscardHandler)}, endpoint: e, publisher: endpoint.NewPublisher(endpoint.PublisherConfig{Endpoint: e}),
		routers: map[string]*ownRouter{"other": {}},
	}
	o.init()
	return o, v
}

// While a router hangs that takes connections, visitors of the others are left alone: each time that
// they are told of a loss their streams send again what is under way.
func TestHungRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, v := visit(t)
		var dials atomic.Int32
		o.Go(func() {
			o.keepLinked(Router{Name: "other", Own: &OwnRouter{Dial: func(context.Context) (net.Conn, error) {
				dials.Add(1)
				here, _ := net.Pipe()
				return here, nil
			}}}, [32]byte{})
		})
		time.Sleep(time.Minute)
		if n := v.moved.Load(); n > 0 || dials.Load() < 10 {
			t.Errorf("a visitor was told %d times of the loss of a router that was never used, in %d attempts to connect", n, dials.Load())
		}
		o.part.end()
	})
}

// A router is connected to soon after its machine is back, though the attempts before got no answer.
func TestDialHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _ := visit(t)
		var dials atomic.Int32
		o.Go(func() {
			o.keepLinked(Router{Name: "other", Own: &OwnRouter{Dial: func(ctx context.Context) (net.Conn, error) {
				dials.Add(1)
				<-ctx.Done()
				return nil, ctx.Err()
			}}}, [32]byte{})
		})
		time.Sleep(time.Minute)
		if dials.Load() < 6 {
			t.Errorf("%d attempts to connect in a minute", dials.Load())
		}
		o.part.end()
	})
}

// While a drain waits for its LeaseSet's signature, as in an election of the cluster's leader, routers
// can tell of their tunnels: visitors' messages come after that, and would wait too.
func TestDrainWaits(t *testing.T) {
	o, v := visit(t)
	signing, signed := make(chan struct{}), make(chan struct{})
	o.publisher = endpoint.NewPublisher(endpoint.PublisherConfig{Endpoint: o.endpoint, Sign: func(*i2p.LeaseSet2) ([]byte, error) {
		close(signing)
		<-signed
		return nil, i2p.ErrInvalid
	}})
	links := map[string]*endpoint.Link{}
	for _, name := range []string{"drained", "other"} {
		o.cfg.Routers = append(o.cfg.Routers, Router{Name: name})
		o.routers[name], links[name] = &ownRouter{}, o.endpoint.Connect(name, v)
		o.up(name, links[name], func(int) {})
		o.report(links[name], name, v.visitor.Leases, nil)
	}
	var drain sync.WaitGroup
	drain.Go(func() { _ = o.drain("drained", true) })
	<-signing
	told := make(chan struct{})
	go func() {
		o.report(links["other"], "other", v.visitor.Leases, nil)
		close(told)
	}()
	select {
	case <-told:
	case <-time.After(5 * time.Second):
		t.Error("a router's report of its tunnels waits for the signature")
	}
	close(signed)
	drain.Wait()
}

// siteOn is a site above routers of those names, whose state is in dir.
func siteOn(t *testing.T, keys *i2p.Keys, dir string, names ...string) *ownRouters {
	t.Helper()
	store, err := solo.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	e := endpoint.New(endpoint.Config{Sessions: newSessions(t)})
	o := &ownRouters{
		cfg:   Config{Keys: keys, Logger: slog.New(slog.DiscardHandler)},
		store: store, endpoint: e, publisher: endpoint.NewPublisher(endpoint.PublisherConfig{Keys: keys, Endpoint: e}),
	}
	for _, name := range names {
		o.cfg.Routers = append(o.cfg.Routers, Router{Name: name})
	}
	o.init()
	o.expectRouters()
	return o
}

// A router that was taken out of service stays so over a restart, unless no other is left.
func TestDrainIsKept(t *testing.T) {
	keys, dir := newKeys(t), t.TempDir()
	for _, step := range []struct {
		name   string
		on     bool
		before []string
	}{
		{"a", true, nil}, {"a", false, []string{"a"}}, {"b", true, nil}, {"a", true, []string{"b"}}, {"a", false, nil}, {"b", false, nil},
	} {
		o := siteOn(t, keys, dir, "a", "b")
		var drained []string
		for _, r := range o.cfg.Routers {
			if o.routers[r.Name].Draining {
				drained = append(drained, r.Name)
			}
		}
		if !slices.Equal(drained, step.before) {
			t.Errorf("drained are %v, want %v", drained, step.before)
		}
		if err := o.keepDrain(step.name, step.on); err != nil {
			t.Fatal(err)
		}
		o.store.Close()
	}
}

// A drain that can't be kept, since the disk is full for a moment, is done or undone: the LeaseSet does
// not go on to list a router that the status shows as drained.
func TestDrainNotKept(t *testing.T) {
	keys, dir := newKeys(t), t.TempDir()
	o := siteOn(t, keys, dir, "a", "b")
	for i, name := range []string{"a", "b"} {
		o.connect(name, uint32(i+1), func(int) {})
	}
	if err := os.Rename(dir, dir+"-away"); err != nil {
		t.Fatal(err)
	}
	err := o.drain("a", true)
	if err := os.Rename(dir+"-away", dir); err != nil {
		t.Fatal(err)
	}
	if err == nil {
		t.Fatal("the drain was kept nowhere")
	}
	_ = o.publisher.Forget("another") // has a LeaseSet signed
	if s := o.status(); s.Routers[0].Draining && s.LeaseSet.Leases != 1 {
		t.Errorf("after %q router a is shown as drained, and the LeaseSet lists %d tunnels of %d routers", err, s.LeaseSet.Leases, s.LeaseSet.Routers)
	}
}

// A router that was drained when the site started has a share of the tunnels when it is put back, not
// all of them: link.Config.Listed is all if 0.
func TestShareOfDrained(t *testing.T) {
	keys, dir := newKeys(t), t.TempDir()
	o := siteOn(t, keys, dir, "a", "b")
	if err := o.keepDrain("a", true); err != nil {
		t.Fatal(err)
	}
	o.store.Close()
	if n := siteOn(t, keys, dir, "a", "b").share("a"); n == 0 {
		t.Error("router a is asked to list 0 tunnels, which means all that it has")
	}
}

// A router that was drained, and then served alone since the other was taken out of the configuration,
// goes on to serve when another one is added.
func TestDrainLongAgo(t *testing.T) {
	keys, dir := newKeys(t), t.TempDir()
	o := siteOn(t, keys, dir, "a", "b")
	if err := o.keepDrain("a", true); err != nil {
		t.Fatal(err)
	}
	o.store.Close()
	siteOn(t, keys, dir, "a").store.Close()
	if siteOn(t, keys, dir, "a", "c").routers["a"].Draining {
		t.Error("router a served alone, and is out of service since router c was added")
	}
}

// A site whose only router that can be reached was drained is served by that one after a restart.
func TestOnlyDrainedLeft(t *testing.T) {
	keys, dir := newKeys(t), t.TempDir()
	o := siteOn(t, keys, dir, "a", "b")
	if err := o.keepDrain("a", true); err != nil {
		t.Fatal(err)
	}
	o.store.Close()
	o = siteOn(t, keys, dir, "a", "b")
	o.lost("b", i2p.ErrNotFound)
	o.connect("a", 1, func(int) {})
	_ = o.publisher.Forget("another") // has a LeaseSet signed
	if o.status().LeaseSet.Leases == 0 {
		t.Error("router b is lost, and a works, but the site has no LeaseSet")
	}
}

func newKeys(t *testing.T) *i2p.Keys {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func leaseOf(tunnel uint32) []i2p.Lease {
	return []i2p.Lease{{Tunnel: tunnel, End: time.Now().Add(9 * time.Minute)}}
}

// connect has a router reached that has a tunnel.
func (o *ownRouters) connect(name string, tunnel uint32, list func(int)) *endpoint.Link {
	l := o.endpoint.Connect(name, &visited{})
	o.up(name, l, list)
	o.report(l, name, leaseOf(tunnel), nil)
	return l
}

// disconnect is what linkOnce and keepLinked do when a router is lost.
func (o *ownRouters) disconnect(name string, l *endpoint.Link) {
	_ = o.publisher.Forget(l)
	l.Close()
	o.lost(name, i2p.ErrNotFound)
}

// A drained router that stands in for all others has all tunnels of the LeaseSet.
func TestShareOfStandIn(t *testing.T) {
	names := []string{"a", "b", "c", "d", "e"}
	o := siteOn(t, newKeys(t), t.TempDir(), names...)
	listed, links := 0, map[string]*endpoint.Link{}
	for i, name := range names {
		links[name] = o.connect(name, uint32(i+1), func(n int) {
			if name == "a" {
				listed = n
			}
		})
	}
	if err := o.drain("a", true); err != nil {
		t.Fatal(err)
	}
	for _, name := range names[1:] {
		o.disconnect(name, links[name])
	}
	if listed != 5 {
		t.Errorf("router a stands in with %d tunnels for the LeaseSet, want 5", listed)
	}
}

// A router may tell of its tunnels before it is said to be up: a kept session has them at once.
func TestReportBeforeUp(t *testing.T) {
	o := siteOn(t, newKeys(t), t.TempDir(), "a")
	l := o.endpoint.Connect("a", &visited{})
	o.report(l, "a", leaseOf(1), nil)
	o.up("a", l, func(int) {})
	_ = o.publisher.Forget("another") // has a LeaseSet signed
	if o.status().LeaseSet.Leases == 0 {
		t.Error("router a works, but the site has no LeaseSet")
	}
}

// Routers come and go while others are drained and put back: in the end the LeaseSet has the tunnels of the
// routers that are there and in service.
func TestOwnRoutersInAnyOrder(t *testing.T) { synctest.Test(t, routersInAnyOrder) }

func routersInAnyOrder(t *testing.T) {
	names := []string{"a", "b", "c"}
	for range 20 {
		o := siteOn(t, newKeys(t), t.TempDir(), names...)
		end := time.Now().Add(50 * time.Millisecond)
		var running sync.WaitGroup
		for i, name := range names {
			running.Go(func() {
				for {
					l := o.connect(name, uint32(i+1), func(int) {})
					if time.Now().After(end) {
						return
					}
					time.Sleep(rand.N(8 * time.Millisecond))
					o.disconnect(name, l)
					time.Sleep(rand.N(8 * time.Millisecond))
				}
			})
		}
		for time.Now().Before(end) {
			_ = o.drain(names[rand.IntN(3)], rand.IntN(2) == 0) // refused for the last one
			time.Sleep(rand.N(4 * time.Millisecond))
		}
		running.Wait()
		time.Sleep(2 * time.Second)       // the signing rate is limited
		_ = o.publisher.Forget("another") // has a LeaseSet signed
		want := 0
		for _, r := range o.status().Routers {
			want += count(!r.Draining)
		}
		if got := o.status().LeaseSet.Leases; want > 0 && got != want {
			t.Fatalf("the LeaseSet has %d tunnels, and %d routers are in service", got, want)
		}
		o.part.end()
	}
}

func TestLeasesAreCutToShare(t *testing.T) {
	o := siteOn(t, newKeys(t), t.TempDir(), "a", "b", "faulty")
	o.connect("a", 1, func(int) {})
	o.connect("b", 2, func(int) {})
	o.report(o.connect("faulty", 3, func(int) {}), "faulty", slices.Concat(leaseOf(3), leaseOf(4), leaseOf(5)), nil)
	_ = o.publisher.Forget("another") // has a LeaseSet signed
	if n := o.status().LeaseSet.Leases; n != 3 {
		t.Errorf("%d leases are listed, want one of each router", n)
	}
}

// A date that was committed while the clock was ahead does not keep the site out of the netDB.
func TestFutureDateIsRewound(t *testing.T) {
	keys := newKeys(t)
	o, future := siteOn(t, keys, t.TempDir(), "a"), time.Now().Add(2*time.Hour)
	err := o.commit(&i2p.LeaseSet2{Destination: keys.Destination, Published: future, Expires: future.Add(time.Minute), Keys: o.endpoint.Keys(), Leases: leaseOf(1)})
	if err != nil {
		t.Fatal(err)
	}
	o.connect("a", 1, func(int) {})
	err = o.publisher.Forget("another") // has a LeaseSet signed
	if off := time.Until(o.status().LeaseSet.Published); err != nil || off.Abs() > time.Minute {
		t.Errorf("the LeaseSet is dated %v from now: %v", off, err)
	}
}
