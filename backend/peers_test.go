package backend

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/testkit"
)

func TestAnswersGoThroughThePeersFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4, nil)
		defer r.stop()
		conn := r.listen(Datagram, 7)
		for f := range r.frontends { // the choice for an unknown one is right for one of them at most
			remote := r.remote()
			r.hear(f, remote)
			payload, from := read(t, conn)
			if payload != "here" || from.Destination != remote.Destination || from.Port != remote.Port {
				t.Fatalf("read %q from %v", payload, from)
			}
			for range 3 {
				write(t, conn, from, "answer")
			}
			sent := r.sentBy()
			if len(sent[f]) != 3 || total(sent) != 3 {
				t.Fatalf("answers by frontend: %s, want all 3 by %d", counts(sent), f)
			}
			remote.Port++
			r.hear(f, remote)
			if _, again := read(t, conn); again.Port != remote.Port || from.Port == again.Port {
				t.Errorf("from port %d: %v, and the address before is %v", remote.Port, again, from)
			}
			remote.Port--
			if p := sent[f][0]; remote.Open(p) != "answer" || p.FromPort != 7 || p.ToPort != remote.Port {
				t.Errorf("answer %+v", p)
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
		conn := r.listen(Datagram, 7)
		remote := r.remote()
		for moves, f := range []int{2, 0, 1} {
			time.Sleep(settleDuration)
			r.hear(f, remote)
			_, from := read(t, conn)
			write(t, conn, from, "x")
			if sent := r.sentBy(); len(sent[f]) != 1 || total(sent) != 1 {
				t.Errorf("heard by %d, sent by %s", f, counts(sent))
			}
			if s := r.host.Stats(); s.Moved != uint64(moves) || s.Remotes != 1 || s.Frontends[f].Remotes != 1 {
				t.Errorf("heard by %d: %+v", f, s)
			}
		}
	})
}

// A peer that begins two streams at once begins a session for each, which may be with two
// routers. Only one of them may answer.
func TestANewcomerIsAnsweredByOneFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		conn := r.listen(Datagram, 7)
		remote := r.remote()
		for _, f := range []int{1, 0, 1, 0} {
			r.hear(f, remote)
			_, from := read(t, conn)
			write(t, conn, from, "x")
			if sent := r.sentBy(); len(sent[1]) != 1 || total(sent) != 1 {
				t.Errorf("heard by %d, sent by %s", f, counts(sent))
			}
		}
		r.frontends[1].Kill()
		time.Sleep(time.Second)
		r.hear(0, remote)
		_, from := read(t, conn)
		r.sentBy()
		write(t, conn, from, "x")
		if sent := r.sentBy(); len(sent[0]) != 1 {
			t.Errorf("the frontend is lost, sent by %s", counts(sent))
		}
	})
}

func TestUnknownPeersAreSpreadAndKeepTheirFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4, nil)
		defer r.stop()
		conn := r.listen(Raw, 0)
		spread := make([]int, len(r.frontends))
		for range 100 {
			to := i2p.NewAddr(testkit.Keys(t).Destination, 9)
			write(t, conn, to, "one")
			write(t, conn, to, "two")
			time.Sleep(minSearchTimeout) // the bubble's clock
			for f, sent := range r.sentBy() {
				if n := len(sent); n == 1 {
					t.Fatal("two packets to one unknown remote took two frontends")
				} else if n == 2 {
					spread[f]++
				}
			}
		}
		for f, n := range spread {
			if n < 10 || n > 45 { // 25 expected; beyond 10 or 45 is 3.5 sigma
				t.Errorf("frontend %d got %d of 100 remotes: %v", f, n, spread)
			}
		}
	})
}

// A peer cannot be moved by a datagram that only claims its hash.
func TestUnsignedDatagramsMoveNoPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		conn, unsigned := r.listen(Datagram, 7), r.listen(Datagram3, 7)
		remote := r.remote()
		r.hear(0, remote)
		_, from := read(t, conn)
		r.frontends[1].Deliver(remote.Datagram3(7, "it's me"))
		synctest.Wait()
		if payload, claimed := read(t, unsigned); payload != "it's me" || claimed.Hash != from.Hash {
			t.Fatalf("read %q from %v", payload, claimed)
		}
		forged := remote.Datagram(7, "forged")
		forged.Data[len(forged.Data)-1]++
		r.frontends[1].Deliver(forged)
		synctest.Wait()
		write(t, conn, from, "x")
		if sent := r.sentBy(); len(sent[0]) != 1 {
			t.Errorf("sent by %s, want the first", counts(sent))
		}
		if s := r.host.Stats(); s.Invalid != 1 || s.Moved != 0 {
			t.Errorf("%+v", s)
		}
	})
}

func TestIdlePeersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, func(c *Config) { c.MaxRemotes = 3 })
		defer r.stop()
		r.listen(Datagram, 7)
		remotes := make([]*backendtest.Remote, 4)
		for i := range remotes {
			remotes[i] = r.remote()
			r.hear(0, remotes[i])
		}
		known := func(i int) bool { return r.host.transport.sender(remotes[i].Destination.Hash(), false) != nil }
		if known(0) || !known(1) || !known(3) {
			t.Error("want the oldest of four removed, and only it")
		}
		r.hear(0, remotes[1]) // 2 is the oldest now
		r.hear(0, remotes[0])
		if known(2) || !known(1) {
			t.Error("want the one removed that was heard least recently")
		}
		time.Sleep(9 * time.Minute)
		r.hear(0, remotes[1])
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if s := r.host.Stats(); s.Remotes != 1 || !known(1) {
			t.Errorf("after 12 min: %d remotes, want the one that was heard after 9", s.Remotes)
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

// A standby router serves the peers that come to it, and is chosen neither for peers that
// were not heard, nor for pings.
func TestStandbyRouterServesOnlyPeersThatCome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 3)
		defer r.stop()
		conn := r.listen(Datagram, 7)
		for range 20 { // each is for another frontend with the same chance
			write(t, conn, &Addr{Destination: r.remote().Destination, Port: 1}, "x")
		}
		if sent := r.sentBy(); len(sent[2]) != 0 || total(sent) != 20 {
			t.Errorf("to unknown peers by %s", counts(sent))
		}
		comes := r.remote()
		r.hear(2, comes)
		_, from := read(t, conn)
		write(t, conn, from, "answer")
		if sent := r.sentBy(); len(sent[2]) != 1 {
			t.Errorf("the answer went by %s", counts(sent))
		}
		for range 5 {
			r.hear(0, r.remote())
		}
		r.frontends[0].Kill()
		time.Sleep(migrationTimeout)
		if pings := r.pingsBy(); len(pings[2]) != 0 || len(pings[1]) < 5 {
			t.Errorf("pings by %s", counts(pings))
		}
	})
}

// A standby router is chosen if there is no other; draining ones come first.
func TestStandbyRouterIsTheLastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 3)
		defer r.stop()
		conn := r.listen(Datagram, 7)
		r.frontends[0].Kill()
		r.frontends[1].SetDraining(true)
		synctest.Wait()
		to := &Addr{Destination: r.remote().Destination, Port: 1}
		write(t, conn, to, "x")
		if sent := counts(r.sentBy()); sent != "0 1 0" {
			t.Errorf("sent by %s while a draining frontend is up", sent)
		}
		r.frontends[1].Kill()
		synctest.Wait()
		write(t, conn, to, "x")
		if sent := counts(r.sentBy()); sent != "0 0 1" {
			t.Errorf("sent by %s with the standby router alone", sent)
		}
	})
}

// The peers of a lost standby router are pinged by the others.
func TestPeersOfALostStandbyRouterMigrate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 2)
		defer r.stop()
		r.listen(Datagram, 7)
		r.hear(1, r.remote())
		r.frontends[1].Kill()
		time.Sleep(2 * firstPingDelay)
		if pings := r.pingsBy(); len(pings[0]) == 0 {
			t.Error("no ping")
		}
	})
}
