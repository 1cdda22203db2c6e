package backend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/protocol/affinity"
	"github.com/onelease/onelease/internal/testkit"
)

// A pair is two Hosts behind the same frontends, which tell backends apart.
type pair struct {
	a, b      *rig
	frontends []*backendtest.Frontend
	stop      func()
}

func newSharedPair(t *testing.T, n int) *pair {
	t.Helper()
	keys := testkit.Keys(t)
	p := &pair{}
	for i := range n {
		name := fmt.Sprint("router-", i)
		p.frontends = append(p.frontends, backendtest.NewShared(keys.Destination, name, bytes.Repeat([]byte{3}, affinity.KeySize)))
	}
	start := func(name string) *rig {
		r := newRig(t, 0, func(cfg *Config) {
			cfg.Name, cfg.Signer, cfg.Destination = name, keys, keys.Destination
			for i, f := range p.frontends { // each calls them what it likes
				cfg.Frontends = append(cfg.Frontends, Frontend{Name: fmt.Sprint(name, i), Dial: f.Dial})
			}
		})
		r.keys = keys
		return r
	}
	p.a, p.b = start("a"), start("b")
	p.stop = func() {
		p.b.stop()
		p.a.stop()
		for _, f := range p.frontends {
			f.Close()
		}
	}
	return p
}

// sentBy counts the packets that want accepts, by frontend, since the last call.
func (p *pair) sentBy(want func(sam.Packet) bool) []int {
	synctest.Wait()
	n := make([]int, len(p.frontends))
	for i, f := range p.frontends {
		for _, packet := range f.Sent() {
			if want(packet) {
				n[i]++
			}
		}
	}
	return n
}

// heard has a packet of a peer's stream come in by one of the frontends.
func (r *rig) heard(link int, from *backendtest.Remote) {
	frontendsOf(r.host).noteStream(datagram.NewSender(from.Destination), frontendsOf(r.host).conns[link])
}

// answers returns the frontend by which a Host answers a peer.
func (r *rig) answers(remote *backendtest.Remote) int {
	synctest.Wait()
	frontendsOf(r.host).mu.Lock()
	defer frontendsOf(r.host).mu.Unlock()
	return frontendsOf(r.host).routeLocked(remote.Destination.Hash()).index
}

// When one backend hears a peer by another frontend, the other answers by that too.
func TestBackendsAgreeOnTheFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPair(t, 3)
		defer p.stop()
		remote := p.a.remote()
		expect := func(when string, want int) {
			t.Helper()
			if a, b := p.a.answers(remote), p.b.answers(remote); a != want || b != want {
				t.Errorf("%s: a answers by %d, b by %d, want %d", when, a, b, want)
			}
		}
		chosen := p.a.answers(remote)
		expect("for an unknown peer", chosen)
		other := (chosen + 1) % 3
		p.a.heard(other, remote)
		expect("when a has heard it", other)
		p.b.heard(chosen, remote)
		expect("while it settles", other)
		time.Sleep(settleDuration)
		p.b.heard(chosen, remote)
		expect("when b has heard it elsewhere", chosen)
		for range 3 { // it is news once
			p.b.heard(chosen, remote)
			p.a.heard(chosen, remote)
		}
		synctest.Wait()
		if s := p.b.host.Stats(); s.Remotes != 1 || s.Moved != 1 {
			t.Errorf("%+v", s)
		}
	})
}

// Two backends that first hear a peer at once, by two frontends, agree on one.
func TestBackendsHearAPeerAtOnce(t *testing.T) {
	for range 20 {
		synctest.Test(t, func(t *testing.T) {
			p := newSharedPair(t, 3)
			defer p.stop()
			remote := p.a.remote()
			p.a.heard(1, remote)
			p.b.heard(2, remote)
			if a, b := p.a.answers(remote), p.b.answers(remote); a != b || a == 0 {
				t.Errorf("a answers by %d, b by %d", a, b)
			}
		})
	}
}

// When a frontend is lost its peers, which both backends have heard, get one ping at a time,
// and each by one other frontend.
func TestBackendsSharePings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPair(t, 3)
		defer p.stop()
		for _, f := range p.frontends {
			f.Status(time.Second, nil) // LeaseSets have to be looked up
		}
		remotes := []*backendtest.Remote{p.a.remote(), p.a.remote(), p.a.remote(), p.a.remote()}
		for _, r := range remotes {
			p.a.heard(0, r)
			p.b.heard(0, r)
		}
		p.sentBy(isPing)
		p.frontends[0].Kill()
		time.Sleep(firstPingDelay + 10*time.Millisecond)
		pings := p.sentBy(isPing)
		if pings[1]+pings[2] != len(remotes) {
			t.Errorf("pings to %d peers: %v", len(remotes), pings)
		}
		p.a.heard(1, remotes[0])
		if got := p.b.answers(remotes[0]); got != 1 || p.b.host.Stats().Stranded != len(remotes)-1 {
			t.Errorf("b answers a peer by %d that was heard by 1: %+v", got, p.b.host.Stats())
		}
	})
}

// A frontend with another key would give our packets to other backends.
func TestFrontendWithAnotherKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keys := testkit.Keys(t)
		odd := backendtest.NewShared(keys.Destination, "odd", make([]byte, affinity.KeySize))
		good := backendtest.NewShared(keys.Destination, "good", bytes.Repeat([]byte{3}, affinity.KeySize))
		defer odd.Close()
		defer good.Close()
		r := newRig(t, 0, func(cfg *Config) {
			cfg.Name, cfg.Signer, cfg.Destination = "a", keys, keys.Destination
			cfg.Frontends = []Frontend{{Name: "good", Dial: good.Dial}, {Name: "odd", Dial: func(ctx context.Context) (net.Conn, error) {
				time.Sleep(time.Second) // the other is first
				return odd.Dial(ctx)
			}}}
		})
		defer r.stop()
		time.Sleep(2 * time.Second)
		if s := r.host.Stats().Frontends; !s[0].TellsApart || s[0].State != LinkUp || s[1].State != LinkRefused {
			t.Errorf("%+v", s)
		}
		ids, _ := affinity.NewIDs(bytes.Repeat([]byte{3}, affinity.KeySize))
		if tag := ids.Tag(r.host.newID()); tag != affinity.Tag("a") {
			t.Errorf("tag %x", tag)
		}
	})
}

// A Host has weight 0 before a port is open, and after a drain.
func TestWeightFollowsWhatListens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPair(t, 2)
		defer p.stop()
		weights := func() (all string) {
			synctest.Wait()
			for _, f := range p.frontends {
				for _, s := range f.Sessions() {
					if s.Backend.Name == "a" {
						all += fmt.Sprint(s.Backend.Weight, " ")
					}
				}
			}
			return all
		}
		if got := weights(); got != "0 0 " {
			t.Errorf("before anything listens: %s", got)
		}
		p.a.listen(Datagram, 7)
		if got := weights(); got != "1 1 " || p.a.host.Stats().Weight != 1 {
			t.Errorf("when something listens: %s", got)
		}
		p.a.host.SetWeight(7)
		p.frontends[0].Kill()
		p.frontends[0].Up()
		time.Sleep(time.Second)
		if got := weights(); got != "7 7 " {
			t.Errorf("after a reconnect: %s", got)
		}
		if err := p.a.host.Drain(t.Context()); err != nil || weights() != "0 0 " {
			t.Errorf("drained: %v, %s", err, weights())
		}
		p.a.listen(Datagram, 8)
		if got := weights(); got != "0 0 " {
			t.Errorf("drained, and something listens: %s", got)
		}
		for _, bad := range []int{-1, maxWeight + 1} {
			if err := p.a.host.SetWeight(bad); !errors.Is(err, ErrConfig) {
				t.Errorf("weight %d: %v", bad, err)
			}
		}
	})
}

func TestDrainNeedsAName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		if err := r.host.Drain(t.Context()); !errors.Is(err, ErrConfig) {
			t.Error(err)
		}
	})
}

// Drain waits for the streams of its Host, and not for those of others.
func TestDrainWaitsForStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPair(t, 1)
		defer p.stop()
		nets := backendtest.NewNet(t, p.frontends)
		defer nets.Close()
		ln, err := p.a.host.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		near, err := nets.NewRemote(0, false).Stack.Dial(t.Context(), streaming.NewRemote(p.a.keys.Destination), 0, 80)
		if err != nil {
			t.Fatal(err)
		}
		far, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		limited, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := p.a.host.Drain(limited); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with a stream: %v", err)
		}
		if err := p.b.host.Drain(t.Context()); err != nil {
			t.Errorf("without one: %v", err)
		}
		go func() { near.Write([]byte("x")); near.Close() }()
		io.Copy(io.Discard, far)
		far.Close()
		began := time.Now()
		if err := p.a.host.Drain(t.Context()); err != nil || time.Since(began) > 5*time.Second {
			t.Errorf("when it has ended: %v, after %v", err, time.Since(began))
		}
	})
}
