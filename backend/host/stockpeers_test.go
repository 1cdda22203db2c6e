package host

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

func TestAnswersGoThroughThePeersFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4, nil)
		defer r.stop()
		conn := r.listen(backend.Datagram, 7)
		for f := range r.frontends { // the default choice for an unknown peer matches at most one of them
			remote := r.remote()
			r.deliverFrom(f, remote)
			payload, from := read(t, conn)
			if payload != "here" || from.Destination != remote.Destination || from.Port != remote.Port {
				t.Fatalf("read %q from %v, want the peer's datagram", payload, from)
			}
			for range 3 {
				write(t, conn, from, "answer")
			}
			sent := r.sentBy()
			if len(sent[f]) != 3 || total(sent) != 3 {
				t.Fatalf("replies per frontend = %s, want all 3 through %d", counts(sent), f)
			}
			remote.Port++
			r.deliverFrom(f, remote)
			if _, next := read(t, conn); next.Port != remote.Port || from.Port == next.Port {
				t.Errorf("sender from port %d = %v, earlier sender = %v; want distinct addresses", remote.Port, next, from)
			}
			remote.Port--
			if p := sent[f][0]; remote.Open(p) != "answer" || p.FromPort != 7 || p.ToPort != remote.Port {
				t.Errorf("reply = %+v, want the payload from port 7 to the peer's port", p)
			}
		}
	})
}

func total[T any](lists [][]T) (n int) {
	for _, l := range lists {
		n += len(l)
	}
	return n
}

func TestTheNewerFrontendIsFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 3, nil)
		defer r.stop()
		conn := r.listen(backend.Datagram, 7)
		remote := r.remote()
		for moves, f := range []int{2, 0, 1} {
			time.Sleep(settleDuration)
			r.deliverFrom(f, remote)
			_, from := read(t, conn)
			write(t, conn, from, "x")
			if sent := r.sentBy(); len(sent[f]) != 1 || total(sent) != 1 {
				t.Errorf("received through %d, replies per frontend = %s; want one through the same", f, counts(sent))
			}
			if s := r.host.Stats(); s.Moved != uint64(moves) || s.Remotes != 1 || s.Frontends[f].Remotes != 1 {
				t.Errorf("received through %d: stats = %+v, want the peer there after %d moves", f, s, moves)
			}
		}
	})
}

// TestANewcomerIsAnsweredByOneFrontend checks that only one router answers a new peer that opens
// two streams concurrently, and so starts sessions with two routers.
func TestANewcomerIsAnsweredByOneFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		conn := r.listen(backend.Datagram, 7)
		remote := r.remote()
		for _, f := range []int{1, 0, 1, 0} {
			r.deliverFrom(f, remote)
			_, from := read(t, conn)
			write(t, conn, from, "x")
			if sent := r.sentBy(); len(sent[1]) != 1 || total(sent) != 1 {
				t.Errorf("received through %d, replies per frontend = %s; want one through 1", f, counts(sent))
			}
		}
		r.frontends[1].Kill()
		time.Sleep(time.Second)
		r.deliverFrom(0, remote)
		_, from := read(t, conn)
		r.sentBy()
		write(t, conn, from, "x")
		if sent := r.sentBy(); len(sent[0]) != 1 {
			t.Errorf("after losing frontend 1, replies per frontend = %s; want one through 0", counts(sent))
		}
	})
}

func TestUnknownPeersAreSpreadAndKeepTheirFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4, nil)
		defer r.stop()
		conn := r.listen(backend.Raw, 0)
		spread := make([]int, len(r.frontends))
		for range 100 {
			to := i2p.NewAddr(testkit.Keys(t).Destination, 9)
			write(t, conn, to, "one")
			write(t, conn, to, "two")
			time.Sleep(minSearchTimeout) // virtual time
			for f, sent := range r.sentBy() {
				if n := len(sent); n == 1 {
					t.Fatal("two packets to one unknown peer used different frontends")
				} else if n == 2 {
					spread[f]++
				}
			}
		}
		for f, n := range spread {
			if n < 10 || n > 45 { // 25 expected; beyond 10 or 45 is 3.5 sigma
				t.Errorf("frontend %d got %d of 100 peers, want 10 to 45: %v", f, n, spread)
			}
		}
	})
}

// TestUnsignedDatagramsMoveNoPeer checks that a datagram that merely claims a peer's hash cannot
// move that peer.
func TestUnsignedDatagramsMoveNoPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		conn, unsigned := r.listen(backend.Datagram, 7), r.listen(backend.Datagram3, 7)
		remote := r.remote()
		r.deliverFrom(0, remote)
		_, from := read(t, conn)
		r.frontends[1].Deliver(remote.Datagram3(7, "it's me"))
		synctest.Wait()
		if payload, claimed := read(t, unsigned); payload != "it's me" || claimed.Hash != from.Hash {
			t.Fatalf("read %q from %v, want the unsigned datagram with the peer's hash", payload, claimed)
		}
		forged := remote.Datagram(7, "forged")
		forged.Data[len(forged.Data)-1]++
		r.frontends[1].Deliver(forged)
		synctest.Wait()
		write(t, conn, from, "x")
		if sent := r.sentBy(); len(sent[0]) != 1 {
			t.Errorf("replies per frontend = %s, want one through the first", counts(sent))
		}
		if s := r.host.Stats(); s.Invalid != 1 || s.Moved != 0 {
			t.Errorf("stats = %+v, want 1 invalid packet and no move", s)
		}
	})
}

func TestIdlePeersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, func(c *Config) { c.MaxRemotes = 3 })
		defer r.stop()
		r.listen(backend.Datagram, 7)
		remotes := make([]*backendtest.Remote, 4)
		for i := range remotes {
			remotes[i] = r.remote()
			r.deliverFrom(0, remotes[i])
		}
		known := func(i int) bool { return r.host.transport.sender(remotes[i].Destination.Hash(), false) != nil }
		if known(0) || !known(1) || !known(3) {
			t.Error("with four peers and MaxRemotes 3, the wrong peers are known; want only the oldest evicted")
		}
		r.deliverFrom(0, remotes[1]) // makes 2 the oldest
		r.deliverFrom(0, remotes[0])
		if known(2) || !known(1) {
			t.Error("after a peer returned, the wrong peers are known; want the least recently seen one evicted")
		}
		time.Sleep(9 * time.Minute)
		r.deliverFrom(0, remotes[1])
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if s := r.host.Stats(); s.Remotes != 1 || !known(1) {
			t.Errorf("after 12 min: %d peers, want only the one seen at 9 min", s.Remotes)
		}
	})
}

// newStandbyRig is newRig with a standby router ("refuge") behind the last frontend.
func newStandbyRig(t *testing.T, n int) *rig {
	t.Helper()
	var refuge *backendtest.Frontend
	r := newRig(t, n-1, func(c *Config) {
		refuge = backendtest.NewRefuge(c.Destination)
		c.Frontends = append(c.Frontends, Frontend{Name: "refuge", Dial: refuge.Dial})
	})
	r.frontends = append(r.frontends, refuge)
	return r
}

// TestStandbyRouterServesOnlyPeersThatCome checks that a standby router serves peers that arrive
// through it, but is not chosen for unknown peers or for pings.
func TestStandbyRouterServesOnlyPeersThatCome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 3)
		defer r.stop()
		conn := r.listen(backend.Datagram, 7)
		for range 20 { // each peer is equally likely to rank any frontend first
			write(t, conn, &backend.Addr{Destination: r.remote().Destination, Port: 1}, "x")
		}
		if sent := r.sentBy(); len(sent[2]) != 0 || total(sent) != 20 {
			t.Errorf("packets to unknown peers per frontend = %s, want 20 and none through the standby", counts(sent))
		}
		visitor := r.remote()
		r.deliverFrom(2, visitor)
		_, from := read(t, conn)
		write(t, conn, from, "answer")
		if sent := r.sentBy(); len(sent[2]) != 1 {
			t.Errorf("replies per frontend = %s, want one through the standby", counts(sent))
		}
		for range 5 {
			r.deliverFrom(0, r.remote())
		}
		r.frontends[0].Kill()
		time.Sleep(migrationTimeout)
		if pings := r.pingsBy(); len(pings[2]) != 0 || len(pings[1]) < 5 {
			t.Errorf("pings per frontend = %s, want at least 5 through frontend 1 and none through the standby", counts(pings))
		}
	})
}

// TestStandbyRouterIsTheLastResort checks that a standby router is chosen only if no other is up,
// not even a draining one.
func TestStandbyRouterIsTheLastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 3)
		defer r.stop()
		conn := r.listen(backend.Datagram, 7)
		r.frontends[0].Kill()
		r.frontends[1].SetDraining(true)
		synctest.Wait()
		to := &backend.Addr{Destination: r.remote().Destination, Port: 1}
		write(t, conn, to, "x")
		if sent := counts(r.sentBy()); sent != "0 1 0" {
			t.Errorf("packets per frontend with a draining one up = %s, want 0 1 0", sent)
		}
		r.frontends[1].Kill()
		synctest.Wait()
		write(t, conn, to, "x")
		if sent := counts(r.sentBy()); sent != "0 0 1" {
			t.Errorf("packets per frontend with only the standby up = %s, want 0 0 1", sent)
		}
	})
}

// TestPeersOfALostStandbyRouterMigrate checks that the other routers ping the peers of a lost
// standby router.
func TestPeersOfALostStandbyRouterMigrate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 2)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		r.deliverFrom(1, r.remote())
		r.frontends[1].Kill()
		time.Sleep(2 * firstPingDelay)
		if pings := r.pingsBy(); len(pings[0]) == 0 {
			t.Error("no ping was sent through the serving router after the standby router was lost")
		}
	})
}
