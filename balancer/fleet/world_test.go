package fleet

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit"
)

// A world simulates the routers, the owner and the netDB around a succession of Fleets. It is cheap
// enough to run for hours with many seeds.
type world struct {
	t    *testing.T
	seed byte
	keys *i2p.Keys

	// sendMu is held while the Fleet is called, so that reports stay in order. It is taken before mu.
	sendMu  sync.Mutex
	fleet   *Fleet
	owner   *Owner
	stop    func()
	routers []*fakeRouter

	mu        sync.Mutex
	drained   map[string]bool
	published []publication
	lastDate  time.Time
	signErr   error            // if set, nothing can be signed
	key       byte             // the owner's encryption key
	announced []*i2p.LeaseSet2 // those with which an owner was ordered to announce a loss
}

// A publication is a LeaseSet in the netDB.
type publication struct {
	*leaseplan.Signed
	at time.Time
	by string
}

// String describes all that does not depend on chance: the second of the store, and the dates.
func (p publication) String() string {
	text := p.at.Format(time.TimeOnly) + " dated " + p.Published.Format(time.TimeOnly) + " ends"
	for _, l := range p.Leases {
		text += " " + l.End.Format(time.TimeOnly)
	}
	return text
}

// A fakeRouter builds each ordered tunnel in buildTime. world.sendMu guards it.
type fakeRouter struct {
	name     string
	conn     *Router
	peers    []i2p.Hash
	tunnels  []tunnel.Supplied
	orders   []tunnel.Order
	building map[uint64]bool
	// A refusing router builds nothing. A lying one confirms publications without making them.
	refusing, lying, down bool
	slow                  bool // it answers no request
	suspected             bool // the owner reports it as unresponsive
	stopping              bool // its machine has begun a stop
	edge, allowDirect     bool // as in its report
	// These delay each build further, and the confirmation of each publication.
	buildDelay, confirmDelay time.Duration
}

const buildTime = 100 * time.Millisecond

// runWorld runs test with routers named r00, r01 and so on, and returns what they published.
func runWorld(t *testing.T, seed byte, routers int, test func(*world)) []publication {
	w := &world{t: t, seed: seed, keys: testkit.Must(i2p.GenerateKeys()), drained: map[string]bool{}}
	synctest.Test(t, func(t *testing.T) {
		w.t = t
		for i := range routers {
			w.routers = append(w.routers, newFakeRouter(fmt.Sprintf("r%02d", i)))
		}
		w.elect()
		defer func() {
			w.stop()
			time.Sleep(time.Minute) // let all timers expire
		}()
		test(w)
	})
	return w.published
}

// newFakeRouter returns a router whose peers no other router knows.
func newFakeRouter(name string) *fakeRouter {
	r := &fakeRouter{name: name, building: map[uint64]bool{}}
	for i := range 200 {
		r.peers = append(r.peers, sha256.Sum256(fmt.Append(nil, name, i)))
	}
	return r
}

func (w *world) do(change func()) {
	w.sendMu.Lock()
	defer w.sendMu.Unlock()
	change()
}

// elect replaces the leader. The routers attach to it one at a time.
func (w *world) elect() {
	if w.stop != nil {
		w.stop()
	}
	wake := make(chan struct{}, 1)
	f := New(Config{
		Sign: w.sign, Now: time.Now, Removed: func(string) bool { return false }, Enrolled: func(string) bool { return false },
		Key: func(name string) [32]byte { return sha256.Sum256(append([]byte(name), w.seed)) },
		Drained: func(name string) bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.drained[name]
		},
		Wake: func() {
			select {
			case wake <- struct{}{}:
			default:
			}
		},
		TakeoverTime: 4 * time.Second, Log: slog.New(slog.DiscardHandler),
	})
	var running sync.WaitGroup
	running.Go(func() {
		for f.ctx.Err() == nil {
			select {
			case <-time.After(f.Step()):
			case <-wake:
			case <-f.ctx.Done():
			}
		}
	})
	w.stop = func() {
		f.Close()
		running.Wait()
	}
	w.do(func() { w.fleet = f })
	w.replaceOwner()
	for _, r := range slices.Backward(w.routers) {
		w.do(func() { w.attachLocked(r) })
		synctest.Wait()
	}
}

func (w *world) replaceOwner() {
	w.do(func() {
		w.owner = w.fleet.AttachOwner(Identity{Keys: func([]i2p.CryptoType) ([]i2p.EncryptionKey, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			return []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: slices.Repeat([]byte{w.key}, 32)}}, nil
		}}, w.newLossRecorder())
		w.reportRoutesLocked()
	})
}

func (w *world) reportRoutesLocked() {
	report := &controlpb.OwnerReport{Publish: true}
	for _, r := range w.routers {
		route := &controlpb.OwnerReport_Route{Name: r.name, Address: r.name + ":1", State: ctlwire.Up, Suspected: r.suspected}
		if r.down {
			route.State = ctlwire.Down
		}
		report.Routes = append(report.Routes, route)
	}
	w.owner.Handle(&controlpb.FromOwner{Report: report})
}

func (w *world) sign(_ context.Context, ls *i2p.LeaseSet2) (*leaseplan.Signed, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.signErr != nil {
		return nil, w.signErr
	}
	w.lastDate = later(time.Now().Truncate(time.Second), w.lastDate.Add(time.Second))
	ls.Destination, ls.Published, ls.Expires = w.keys.Destination, w.lastDate, ls.Leases[0].End
	signed, err := ls.Sign(w.keys)
	return &leaseplan.Signed{LeaseSet2: ls, Bytes: signed}, err
}

func (w *world) setSignError(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.signErr = err
}

// cutOff disconnects a router, which keeps its tunnels.
func (w *world) cutOff(i int) (comeBack func()) {
	var r *fakeRouter
	w.do(func() {
		r = w.routers[i]
		w.routers = slices.Delete(w.routers, i, i+1)
		r.conn.Detach()
		w.reportRoutesLocked()
	})
	return func() {
		w.do(func() {
			w.routers = slices.Insert(w.routers, i, r)
			w.attachLocked(r)
			w.reportRoutesLocked()
		})
	}
}

func (w *world) add(name string) {
	w.do(func() {
		r := newFakeRouter(name)
		w.routers = append(w.routers, r)
		w.attachLocked(r)
		w.reportRoutesLocked()
	})
}

func (w *world) drain(name string, on bool) {
	testkit.Check(w.t, w.fleet.Drain(name, on, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.drained[name] = on
		return nil
	}))
}

// setDown stops a router, or starts it again without tunnels.
func (w *world) setDown(i int, down bool) {
	w.do(func() {
		r := w.routers[i]
		r.down, r.tunnels, r.orders = down, nil, nil
		w.reportLocked(r)
		w.reportRoutesLocked()
	})
}

func (w *world) attachLocked(r *fakeRouter) {
	f := w.fleet
	r.conn = testkit.Must(f.AttachRouter(r.name, 0, func(m *controlpb.ToRouter) {
		w.do(func() {
			if f == w.fleet {
				w.handleLocked(r, m)
			}
		})
	}))
	w.reportLocked(r)
}

func (w *world) reportLocked(r *fakeRouter) {
	report := &controlpb.RouterReport{State: ctlwire.Up, Address: r.name + ":1", Sends: true, Supplied: ctlwire.SuppliedMessages(r.tunnels)}
	for _, t := range r.tunnels {
		report.Leases = append(report.Leases, ctlwire.LeaseMessages([]i2p.Lease{t.Lease})...)
	}
	if len(r.tunnels) == 0 { // a real router has a spare
		report.Leases = ctlwire.LeaseMessages([]i2p.Lease{{Tunnel: 1, End: time.Now().Add(time.Hour)}})
	}
	if r.down {
		report.State = ctlwire.Down
	}
	report.Stopping = r.stopping
	report.Edge = r.edge
	report.AllowDirect = r.allowDirect
	if err := r.conn.Handle(&controlpb.FromRouter{Report: report}); err != nil {
		w.t.Error(err)
	}
}

func (w *world) handleLocked(r *fakeRouter, m *controlpb.ToRouter) {
	if orders := m.GetOrders().GetTunnelOrders(); orders != nil && !r.down {
		r.orders = ctlwire.ParseOrders(orders)
		r.tunnels = slices.DeleteFunc(r.tunnels, func(t tunnel.Supplied) bool { return t.Order != 0 && !r.wants(t.Order) })
		w.reportLocked(r)
		for _, o := range r.orders {
			if o.Within > 0 && !r.building[o.ID] && !r.refusing {
				r.building[o.ID] = true
				time.AfterFunc(buildTime+r.buildDelay, func() { w.do(func() { w.buildLocked(r, o) }) })
			}
		}
	}
	if r.slow {
		return
	}
	reply := &controlpb.RouterReply{Id: m.GetRequest().GetId()}
	w.mu.Lock()
	switch m.GetRequest().GetMethod() {
	case controlpb.RouterRequest_METHOD_GET_GATEWAYS:
		for _, i := range rand.Perm(len(r.peers)) {
			reply.Peers = append(reply.Peers, r.peers[i][:])
		}
	case controlpb.RouterRequest_METHOD_PUBLISH_LEASE_SET:
		if !r.lying {
			w.published = append(w.published, publication{testkit.Must(leaseplan.Parse(m.GetRequest().GetInstall().GetLeaseSet())), time.Now(), r.name})
		}
	case controlpb.RouterRequest_METHOD_FIND_LEASE_SET:
		reply.NotFound = len(w.published) == 0
		if r.lying {
			reply.Error = "timeout"
		} else if !reply.NotFound {
			reply.LeaseSet = w.published[len(w.published)-1].Bytes
		}
	}
	w.mu.Unlock()

	conn := r.conn
	send := func() { _ = conn.Handle(&controlpb.FromRouter{Reply: reply}) } // only a report can be invalid
	if r.confirmDelay > 0 && m.GetRequest().GetMethod() == controlpb.RouterRequest_METHOD_PUBLISH_LEASE_SET {
		time.AfterFunc(r.confirmDelay, send)
	} else {
		send()
	}
}

func (r *fakeRouter) wants(id uint64) bool {
	return slices.ContainsFunc(r.orders, func(o tunnel.Order) bool { return o.ID == id })
}

func (w *world) buildLocked(r *fakeRouter, o tunnel.Order) {
	delete(r.building, o.ID)
	if !r.wants(o.ID) || slices.ContainsFunc(r.tunnels, func(t tunnel.Supplied) bool { return t.Order == o.ID }) {
		return
	}
	gateway := append(o.Gateways, r.peers[rand.IntN(len(r.peers))])[0]
	r.tunnels = slices.Insert(r.tunnels, 0, tunnel.Supplied{Order: o.ID, Lease: i2p.Lease{Gateway: gateway, Tunnel: rand.Uint32(), End: time.Now().Add(10 * time.Minute)}})
	w.reportLocked(r)
}

// last returns the LeaseSet in the netDB.
func (w *world) last() publication {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.published[len(w.published)-1]
}

// holders counts the unexpired leases in the netDB by router. Those without a tunnel count as "dead".
func (w *world) holders() map[string]int {
	counts, ls := map[string]int{}, w.last()
	w.do(func() {
		for _, l := range ls.Leases {
			holder := "dead"
			for _, r := range w.routers {
				if slices.ContainsFunc(r.tunnels, func(t tunnel.Supplied) bool { return t.Lease.SameTunnel(l) }) {
					holder = r.name
				}
			}
			if l.End.After(time.Now()) {
				counts[holder]++
			}
		}
	})
	return counts
}

// awaitQuiet waits until the netDB has had the current LeaseSet for a while, and no change is near.
// A leader that is replaced within seconds of a publication cannot know whether it was made.
func (w *world) awaitQuiet() {
	for ; ; time.Sleep(time.Second) {
		last, f := w.last(), w.fleet
		f.mu.Lock()
		near := f.pool.count(func(l *lane) bool { return l.next != nil && time.Until(l.next.ListAt) < 3*time.Second })
		f.mu.Unlock()
		if near == 0 && time.Since(last.at) > 20*time.Second && f.plan.Status().Stored == f.plan.Status().Current {
			return
		}
	}
}
