package simnet_test

import (
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/testkit"
)

// ready returns remotes of that make that count received messages, ready to send.
func ready(n *simnet.Network, profile simnet.Profile, count int) ([]*simnet.Remote, []int) {
	got := make([]int, count)
	var remotes []*simnet.Remote
	for i := range count {
		remotes = append(remotes, n.NewRemote(simnet.RemoteConfig{Profile: profile, Published: true,
			OnMessage: func(i2cp.Payload) { got[i]++ }}))
	}
	time.Sleep(30 * time.Second)
	return remotes, got
}

func say(t *testing.T, from, to *simnet.Remote) {
	t.Helper()
	if err := from.Send(to.Destination().Hash(), 0, 0, i2cp.ProtocolRaw, []byte("x")); err != nil {
		t.Fatal(err)
	}
}

// TestNewSessionsTooOften begins many sessions with one Destination at once.
func TestNewSessionsTooOften(t *testing.T) {
	for _, c := range []struct {
		profile simnet.Profile
		want    int
	}{{simnet.I2PD245, 6}, {simnet.I2PD258, 1}} {
		t.Run(c.profile.Name, func(t *testing.T) {
			inNetwork(t, c.profile, func(t *testing.T, n *simnet.Network, _ *simnet.Router) {
				remotes, got := ready(n, c.profile, 7)
				for _, from := range remotes[1:] {
					say(t, from, remotes[0])
				}
				time.Sleep(time.Minute)
				synctest.Wait()
				if got[0] != c.want {
					t.Errorf("%d of 6 simultaneous new sessions got through, want %d", got[0], c.want)
				}
			})
		})
	}
}

// TestUntilReply sends five messages before the other side answers.
func TestUntilReply(t *testing.T) {
	for _, c := range []struct {
		profile     simnet.Profile
		before, all int
	}{{simnet.I2PD245, 5, 10}, {simnet.I2PD258, 1, 6}} {
		t.Run(c.profile.Name, func(t *testing.T) {
			inNetwork(t, c.profile, func(t *testing.T, n *simnet.Network, _ *simnet.Router) {
				remotes, got := ready(n, c.profile, 2)
				five := func() {
					for range 5 {
						say(t, remotes[0], remotes[1])
						time.Sleep(time.Second)
					}
					synctest.Wait()
				}
				if five(); got[1] != c.before {
					t.Errorf("%d of 5 came before the reply, want %d", got[1], c.before)
				}
				say(t, remotes[1], remotes[0])
				time.Sleep(time.Second)
				if five(); got[1] != c.all || got[0] != 1 {
					t.Errorf("%d of 10 came in all, want %d", got[1], c.all)
				}
			})
		})
	}
}

// TestOldKeyIsNotHeld rotates a service's key while a remote still has the old LeaseSet.
func TestOldKeyIsNotHeld(t *testing.T) {
	inNetwork(t, simnet.I2PD245, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		h := newHolder(t, r, i2p.Mapping{})
		came := 0
		h.onMessage = func(i2cp.Payload) { came++ }
		h.push(time.Now())
		remotes, _ := ready(n, simnet.I2PD245, 1)
		send := func() {
			remotes[0].Send(h.hash(), 0, 0, i2cp.ProtocolRaw, []byte("x"))
			time.Sleep(time.Second)
			synctest.Wait()
		}
		if send(); came != 1 {
			t.Fatalf("%d messages came with the first key", came)
		}
		h.push(time.Now())
		if send(); came != 1 || r.Stats().Lost[simnet.LostWrongKey] != 1 {
			t.Errorf("%d messages came, lost %v: want the new session for the old key to be dropped", came, r.Stats().Lost)
		}
	})
}

// TestBundledOnlyIfNewer bundles a LeaseSet that is older than the remote's copy.
func TestBundledOnlyIfNewer(t *testing.T) {
	inNetwork(t, simnet.I2PD245, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		h := newHolder(t, r, i2p.Mapping{})
		published := h.push(time.Now())
		remotes, got := ready(n, simnet.I2PD245, 1)
		remotes[0].Send(h.hash(), 0, 0, i2cp.ProtocolRaw, []byte("x"))
		time.Sleep(time.Second)
		for _, c := range []struct {
			at    time.Time
			taken bool
		}{{time.Now().Add(-5 * time.Minute), false}, {time.Now(), true}} {
			key := newX25519()
			raw := signLeases(t, h.keys, key, c.at, capped(h.leases, 5*time.Minute))
			h.install(raw, key)
			for range 2 { // the first is a reply to the new session, which brings no LeaseSet unless it is due
				h.send(remotes[0].Destination(), []byte("y"), 0)
				time.Sleep(time.Second)
			}
			want := published
			if c.taken {
				want = raw
			}
			if known, _ := remotes[0].LeaseSet(h.hash()); string(known) != string(want) {
				t.Errorf("published at %v: taken %v, want %v", c.at, !c.taken, c.taken)
			}
		}
		synctest.Wait()
		if got[0] != 4 {
			t.Errorf("%d of 4 messages came", got[0])
		}
	})
}

// TestSendErrors sends when a remote cannot.
func TestSendErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := simnet.New(simnet.Config{})
		r := n.NewRemote(simnet.RemoteConfig{})
		for _, c := range []struct {
			change func()
			size   int
			want   error
		}{
			{func() {}, 1, simnet.ErrNotReady},
			{func() { time.Sleep(time.Minute) }, 1, nil},
			{func() {}, i2cp.MaxData + 1, i2cp.ErrTooBig},
			{func() { r.Router().Freeze() }, 1, simnet.ErrRouterDown},
			{func() { r.Router().Kill() }, 1, simnet.ErrRouterDown},
			{func() { r.Router().Restart(); time.Sleep(time.Minute) }, 1, nil},
			{func() { r.Close() }, 1, simnet.ErrClosed},
			{func() { n.Close() }, 1, simnet.ErrClosed},
		} {
			c.change()
			if err := r.Send(i2p.Hash{1}, 0, 0, 18, make([]byte, c.size)); !is(err, c.want) {
				t.Errorf("%v, want %v", err, c.want)
			}
		}
	})
}

// A keeping is a holder and a remote with an established session.
type keeping struct {
	t      *testing.T
	h      *holder
	remote *simnet.Remote
	came   atomic.Int64 // at the holder
}

func newKeeping(t *testing.T, n *simnet.Network, r *simnet.Router, keeps bool) *keeping {
	k := &keeping{t: t, h: newHolder(t, r, i2p.Mapping{})}
	k.h.onMessage = func(i2cp.Payload) { k.came.Add(1) }
	k.h.push(time.Now())
	k.remote = n.NewRemote(simnet.RemoteConfig{Profile: r.Profile(), Published: true, KeepsSession: keeps})
	time.Sleep(30 * time.Second)
	for range 2 {
		k.ask()
		k.answer(i2cp.ProtocolRaw, []byte("x"))
	}
	return k
}

// ask reports whether a message of the remote arrives.
func (k *keeping) ask() bool {
	k.t.Helper()
	before := k.came.Load()
	if err := k.remote.Send(k.h.hash(), 0, 0, i2cp.ProtocolRaw, []byte("x")); err != nil {
		k.t.Fatal(err)
	}
	time.Sleep(250 * time.Millisecond)
	synctest.Wait()
	return k.came.Load() > before
}

func (k *keeping) answer(protocol uint8, data []byte) {
	payload := i2cp.AppendPayload(nil, 0, 0, protocol, data)
	k.h.write(i2cp.SendMessage{Session: k.h.session(), To: k.remote.Destination(), Payload: payload}.AppendFrame(nil))
	time.Sleep(250 * time.Millisecond)
}

// begun returns how many sessions the remote has begun.
func (k *keeping) begun() uint64 { return k.remote.Router().Stats().NewSessions }

// TestKeptSession rotates the key and sends the remote the new LeaseSet. A remote that keeps
// its session begins another only for the answer to a ping. Others begin one with each message,
// since the holder answers on its old session.
func TestKeptSession(t *testing.T) {
	for keeps, want := range map[bool][3]uint64{false: {1, 2, 3}, true: {0, 1, 1}} {
		inNetwork(t, simnet.I2PD245, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
			k := newKeeping(t, n, r, keeps)
			before := k.begun()
			k.h.push(time.Now())
			k.answer(i2cp.ProtocolRaw, []byte("x")) // brings the LeaseSet
			var got [3]uint64
			arrived := k.ask()
			got[0] = k.begun() - before
			k.answer(i2cp.ProtocolStreaming, newPing(t, k.h.keys))
			got[1] = k.begun() - before
			k.answer(i2cp.ProtocolRaw, []byte("x"))
			arrived = k.ask() && arrived
			got[2] = k.begun() - before
			if got != want || !arrived {
				t.Errorf("keeps %v: begun %v sessions after a message, a ping and a message, want %v; arrived %v", keeps, got, want, arrived)
			}
		})
	}
}

// TestKeptLease leaves the remote's messages unanswered and measures when it changes its lease,
// for one of many that lead nowhere.
func TestKeptLease(t *testing.T) {
	for _, c := range []struct {
		profile     simnet.Profile
		keeps       bool
		least, most time.Duration
	}{
		{simnet.I2PD245, false, 24 * time.Second, 30 * time.Second},
		{simnet.I2PD245, true, 9 * time.Second, 11 * time.Second},
		{simnet.I2PD258, false, 23 * time.Second, 26 * time.Second},
		{simnet.I2PD258, true, 16 * time.Second, 19 * time.Second},
	} {
		inNetwork(t, c.profile, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
			k := newKeeping(t, n, r, c.keeps)
			for i := range i2p.MaxLeases - 1 {
				k.h.leases = append(k.h.leases, i2p.Lease{Gateway: i2p.Hash{byte(i)}, Tunnel: 1, End: k.h.leases[0].End})
			}
			k.h.install(signLeases(t, k.h.keys, k.h.key, time.Now(), k.h.leases), k.h.key)
			k.answer(i2cp.ProtocolRaw, []byte("x"))
			begin := time.Now()
			for k.ask() && time.Since(begin) < time.Minute {
			}
			after := time.Since(begin)
			t.Logf("%s, keeps %v: another lease after %v", c.profile.Name, c.keeps, after)
			if after < c.least || after > c.most {
				t.Errorf("%s, keeps %v: another lease after %v, want %v to %v", c.profile.Name, c.keeps, after, c.least, c.most)
			}
		})
	}
}

// A run is a service with remotes that talk to it for a while.
type run struct {
	*service
	n     *simnet.Network
	begin time.Time
	end   time.Time
}

// A plan configures a run.
type plan struct {
	sticky  bool
	ownLife time.Duration // 90 s if 0
	seed    uint64
	profile simnet.Profile // of all routers
	remotes int
	keeps   bool          // RemoteConfig.KeepsSession
	life    time.Duration // of the talk
}

// startRun starts all clients, and lets them send after a minute.
func startRun(t *testing.T, p plan) *run {
	if p.ownLife == 0 {
		p.ownLife = 90 * time.Second
	}
	n := simnet.New(simnet.Config{Seed: p.seed, Link: simnet.Link{Latency: 3 * time.Millisecond, Jitter: 2 * time.Millisecond}})
	s := newService(t, n, p.sticky, p.ownLife, p.profile)
	for range p.remotes {
		s.newTestRemote(n, p.profile, p.keeps)
	}
	end := time.Now().Add(time.Minute + p.life)
	if p.sticky {
		go s.refresh(end)
	}
	time.Sleep(time.Minute)
	r := &run{service: s, n: n, begin: time.Now(), end: end}
	for i, remote := range s.remotes {
		go func() {
			time.Sleep(time.Duration(i) * 700 * time.Millisecond)
			remote.talk(byte(i), s.keys.Destination.Hash(), end)
		}()
	}
	return r
}

// finish waits for the end and for answers in transit.
func (r *run) finish() {
	time.Sleep(time.Until(r.end) + 2*ownEvery)
	r.n.Close()
	synctest.Wait()
}

// loss returns the share of round trips begun in [from, to) that failed.
func (r *run) loss(from, to time.Time) float64 {
	var lost, sent int
	for _, remote := range r.remotes {
		l, s, _ := remote.lost(from, to)
		lost, sent = lost+l, sent+s
	}
	return float64(lost) / float64(sent)
}

// TestPlainMergedLoses shows the losses of a merged LeaseSet on stock routers without any
// failure. 53 to 73 % of two-way traffic is lost with i2pd 2.45.1, as measured. i2pd 2.58 was
// not measured; by its source it loses less, since it notices unacknowledged messages after
// some 20 s and chooses another lease.
func TestPlainMergedLoses(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, c := range []struct {
		profile     simnet.Profile
		least, most float64
	}{{simnet.I2PD245, 0.40, 0.85}, {simnet.I2PD258, 0.10, 0.85}} {
		t.Run(c.profile.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := startRun(t, plan{seed: 1, profile: c.profile, remotes: 6, life: 12 * time.Minute})
				r.finish()
				loss := r.loss(r.begin.Add(2*time.Minute), r.end)
				t.Logf("%s: lost %.0f %%; %v", c.profile.Name, 100*loss, lossTable(r.n.Stats()))
				if loss < c.least || loss > c.most {
					t.Errorf("lost %.0f %%, want %.0f to %.0f", 100*loss, 100*c.least, 100*c.most)
				}
			})
		})
	}
}

// TestStickyLosesNothing shows the scheme that works: members install LeaseSets of only their
// own leases, and packets are answered by the router by which they came.
func TestStickyLosesNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	lives := []time.Duration{90 * time.Second}
	if os.Getenv("ONELEASE_SOAK") != "" {
		lives = append(lives, 60*time.Second)
	}
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258, simnet.JavaI2P} {
		for _, life := range lives {
			t.Run(fmt.Sprint(profile.Name, " ", life), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := startRun(t, plan{sticky: true, ownLife: life, seed: 1, profile: profile, remotes: 6, life: 12 * time.Minute})
					r.finish()
					loss := r.loss(r.begin.Add(time.Minute), r.end)
					t.Logf("%s, own leases of %v: lost %.2f %%; %v", profile.Name, life, 100*loss, lossTable(r.n.Stats()))
					if loss > 0 {
						t.Errorf("lost %.2f %%, want none", 100*loss)
					}
				})
			})
		}
	}
}

func lossTable(s simnet.Stats) string {
	text := fmt.Sprintf("sent %d, delivered %d, publishes %d, refused %d", s.Sent, s.Delivered, s.Publishes, s.Refused)
	for why, count := range s.Lost {
		if count > 0 {
			text += fmt.Sprintf(", %v %d", simnet.Loss(why), count)
		}
	}
	return text
}

// TestOpening checks that only the first pool of a Destination on a router is ready at once:
// after a lost session, or a restart of the router, it takes its usual time.
func TestOpening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := simnet.New(simnet.Config{Seed: 1, Tunnels: simnet.TunnelTimes{Opening: 200 * time.Millisecond}})
		defer n.Close()
		r, keys := n.NewRouter(simnet.RouterConfig{Name: "r"}), testkit.Keys(t)
		pools := func() int { // how many lease requests in a second
			c := dial(t, r, keys)
			c.answerAlone(newX25519())
			c.start()
			c.create(i2p.Mapping{"inbound.quantity": "3"})
			time.Sleep(time.Second)
			requests := 0
			c.seen(func() { requests = len(c.requests) })
			c.conn.Close()
			synctest.Wait()
			return requests
		}
		if got := pools(); got != 3 {
			t.Errorf("%d tunnels in the first second, want 3", got)
		}
		if got := pools(); got != 0 {
			t.Errorf("%d tunnels in the first second of a second session, want none", got)
		}
		r.Kill()
		r.Restart()
		if got := pools(); got != 0 {
			t.Errorf("%d tunnels in the first second after a restart, want none", got)
		}
	})
}
