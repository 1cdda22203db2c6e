package host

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

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

// A pair is two Hosts behind the same frontends, which route by backend.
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
			for i, f := range p.frontends { // each backend uses its own names for the frontends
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

// sentBy returns, for each frontend, the number of packets matching want that were sent since the
// last call.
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

// noteStream records that a packet of a peer's stream arrived through the given frontend.
func (r *rig) noteStream(link int, from *backendtest.Remote) {
	frontendsOf(r.host).noteStream(datagram.NewSender(from.Destination), frontendsOf(r.host).conns[link])
}

// routeTo returns the index of the frontend through which the Host replies to remote.
func (r *rig) routeTo(remote *backendtest.Remote) int {
	synctest.Wait()
	frontendsOf(r.host).mu.Lock()
	defer frontendsOf(r.host).mu.Unlock()
	return frontendsOf(r.host).routeLocked(remote.Destination.Hash()).index
}

// TestBackendsAgreeOnTheFrontend checks that when one backend sees a peer at another frontend, the
// other backend replies through that frontend too.
func TestBackendsAgreeOnTheFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPair(t, 3)
		defer p.stop()
		remote := p.a.remote()
		expect := func(when string, want int) {
			t.Helper()
			if a, b := p.a.routeTo(remote), p.b.routeTo(remote); a != want || b != want {
				t.Errorf("%s: a replies through %d and b through %d, want %d", when, a, b, want)
			}
		}
		chosen := p.a.routeTo(remote)
		expect("for an unknown peer", chosen)
		other := (chosen + 1) % 3
		p.a.noteStream(other, remote)
		expect("after a saw the peer", other)
		p.b.noteStream(chosen, remote)
		expect("during the settling period", other)
		time.Sleep(settleDuration)
		p.b.noteStream(chosen, remote)
		expect("after b saw the peer elsewhere", chosen)
		for range 3 { // the move is announced only once
			p.b.noteStream(chosen, remote)
			p.a.noteStream(chosen, remote)
		}
		synctest.Wait()
		if s := p.b.host.Stats(); s.Remotes != 1 || s.Moved != 1 {
			t.Errorf("stats = %+v, want 1 peer that moved once", s)
		}
	})
}

// TestBackendsHearAPeerAtOnce checks that two backends that first see a peer concurrently, at
// different frontends, agree on one of them.
func TestBackendsHearAPeerAtOnce(t *testing.T) {
	for range 20 {
		synctest.Test(t, func(t *testing.T) {
			p := newSharedPair(t, 3)
			defer p.stop()
			remote := p.a.remote()
			p.a.noteStream(1, remote)
			p.b.noteStream(2, remote)
			if a, b := p.a.routeTo(remote), p.b.routeTo(remote); a != b || a == 0 {
				t.Errorf("a replies through %d and b through %d, want both through 1 or both through 2", a, b)
			}
		})
	}
}

// TestBackendsSharePings checks that when a frontend is lost, each peer known to both backends gets
// only one ping at a time, through one other frontend.
func TestBackendsSharePings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPair(t, 3)
		defer p.stop()
		for _, f := range p.frontends {
			f.Status(time.Second, nil) // LeaseSets have to be looked up
		}
		remotes := []*backendtest.Remote{p.a.remote(), p.a.remote(), p.a.remote(), p.a.remote()}
		for _, r := range remotes {
			p.a.noteStream(0, r)
			p.b.noteStream(0, r)
		}
		p.sentBy(isPing)
		p.frontends[0].Kill()
		time.Sleep(firstPingDelay + 10*time.Millisecond)
		pings := p.sentBy(isPing)
		if pings[1]+pings[2] != len(remotes) {
			t.Errorf("pings per frontend for %d peers = %v, want one per peer", len(remotes), pings)
		}
		p.a.noteStream(1, remotes[0])
		if got := p.b.routeTo(remotes[0]); got != 1 || p.b.host.Stats().Stranded != len(remotes)-1 {
			t.Errorf("b replies through %d to a peer seen at 1, want 1 and the peer no longer stranded; stats = %+v", got, p.b.host.Stats())
		}
	})
}

// TestFrontendWithAnotherKey checks that a frontend with a different affinity key is refused,
// because it would route our packets to other backends.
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
				time.Sleep(time.Second) // let the other frontend connect first
				return odd.Dial(ctx)
			}}}
		})
		defer r.stop()
		time.Sleep(2 * time.Second)
		if s := r.host.Stats().Frontends; s[0].State != LinkUp || s[1].State != LinkRefused {
			t.Errorf("frontends = %+v, want the first up and the second refused", s)
		}
		ids, _ := affinity.NewIDs(bytes.Repeat([]byte{3}, affinity.KeySize))
		if tag := ids.Tag(r.host.newID()); tag != affinity.Tag("a") {
			t.Errorf("stream ID tag = %x, want %x", tag, affinity.Tag("a"))
		}
	})
}

// TestWeightFollowsWhatListens checks that a Host has weight 0 until a port is open, and after a
// drain.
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
			t.Errorf("weights before any port is open = %s, want 0 0", got)
		}
		p.a.listen(backend.Datagram, 7)
		if got := weights(); got != "1 1 " || p.a.host.Stats().Weight != 1 {
			t.Errorf("weights with an open port = %s, want 1 1", got)
		}
		p.a.host.SetWeight(7)
		p.frontends[0].Kill()
		p.frontends[0].Up()
		time.Sleep(time.Second)
		if got := weights(); got != "7 7 " {
			t.Errorf("weights after a reconnect = %s, want 7 7", got)
		}
		if err := p.a.host.Drain(t.Context()); err != nil || weights() != "0 0 " {
			t.Errorf("Drain = %v, weights = %s; want nil and 0 0", err, weights())
		}
		p.a.listen(backend.Datagram, 8)
		if got := weights(); got != "0 0 " {
			t.Errorf("weights after opening a port while drained = %s, want 0 0", got)
		}
		for _, bad := range []int{-1, maxWeight + 1} {
			if err := p.a.host.SetWeight(bad); !errors.Is(err, backend.ErrConfig) {
				t.Errorf("SetWeight(%d) = %v, want ErrConfig", bad, err)
			}
		}
	})
}

func TestDrainNeedsAName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		if err := r.host.Drain(t.Context()); !errors.Is(err, backend.ErrConfig) {
			t.Errorf("Drain without a Name = %v, want ErrConfig", err)
		}
	})
}

// TestDrainWaitsForStreams checks that Drain waits only for the streams of its own Host.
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
			t.Errorf("Drain with an open stream = %v, want DeadlineExceeded", err)
		}
		if err := p.b.host.Drain(t.Context()); err != nil {
			t.Errorf("Drain without streams = %v, want nil", err)
		}
		go func() { near.Write([]byte("x")); near.Close() }()
		io.Copy(io.Discard, far)
		far.Close()
		began := time.Now()
		if err := p.a.host.Drain(t.Context()); err != nil || time.Since(began) > 5*time.Second {
			t.Errorf("Drain after the stream closed = %v after %v, want nil within 5s", err, time.Since(began))
		}
	})
}
