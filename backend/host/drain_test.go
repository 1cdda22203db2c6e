package host

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// keepEchoing periodically sends a word in each direction for the given duration, and fails the
// test if one takes longer than a round trip.
func keepEchoing(t *testing.T, near, far net.Conn, duration time.Duration) {
	t.Helper()
	for start := time.Now(); time.Since(start) < duration; time.Sleep(100 * time.Millisecond) {
		for _, ends := range [][2]net.Conn{{near, far}, {far, near}} {
			at := time.Now()
			ends[0].Write([]byte("word"))
			b := make([]byte, 4)
			if _, err := io.ReadFull(ends[1], b); err != nil || time.Since(at) > 5*backendtest.Latency {
				t.Fatalf("after %v: read %q, %v in %v; want the word within a round trip", time.Since(start), b, err, time.Since(at))
			}
		}
	}
}

func TestDrainMovesStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 3, nil)
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		near, far := r.open(remote, 80)
		idleNear, idleFar := r.open(remote, 81)
		keepEchoing(t, near, far, 20*time.Second)
		r.frontends[0].SetDraining(true)
		keepEchoing(t, near, far, 90*time.Second)
		if remote.Frontend() != 0 || r.host.Stats().Frontends[0].Remotes != 1 {
			t.Fatal("peer migrated before its session was old enough")
		}
		if s := r.host.Stats(); !s.Frontends[0].Draining || s.Frontends[1].Hellos+s.Frontends[2].Hellos != 0 {
			t.Errorf("stats = %+v, want frontend 0 draining and no pings yet", s)
		}
		keepEchoing(t, near, far, 20*time.Second)
		if remote.Frontend() == 0 {
			t.Fatal("peer did not migrate although its session is old enough")
		}
		if s := r.host.Stats(); s.Moved != 1 || s.Frontends[0].Remotes != 0 || s.Lost+s.Stalled != 0 || len(frontendsOf(r.host).migrations) != 0 {
			t.Errorf("stats after the migration = %+v, want 1 peer moved and none lost or stalled", s)
		}
		r.frontends[0].Kill()
		keepEchoing(t, near, far, 10*time.Second)
		keepEchoing(t, idleNear, idleFar, time.Second)
		if s := r.host.Stats(); s.Lost != 0 || s.Stalls != (StallStats{}) || s.Streams.Resets != 0 {
			t.Errorf("stats after killing the drained frontend = %+v, want no losses, stalls or resets", s)
		}
	})
}

// TestDrainBeforeAnotherIsUp checks that a peer is not pinged before its session is old enough,
// even if the other frontend comes up only after the drain started, as in a rolling drain.
func TestDrainBeforeAnotherIsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		r.frontends[1].Kill()
		remote := r.net.NewRemote(0, false)
		near, far := r.open(remote, 80)
		keepEchoing(t, near, far, 20*time.Second)
		r.frontends[0].SetDraining(true)
		keepEchoing(t, near, far, time.Second)
		r.frontends[1].Up()
		keepEchoing(t, near, far, 90*time.Second)
		if s := r.host.Stats(); s.Frontends[1].State != LinkUp || s.Frontends[1].Hellos != 0 || remote.Frontend() != 0 {
			t.Errorf("stats while the session is young = %+v, want frontend 1 up, no pings and no migration", s)
		}
		keepEchoing(t, near, far, 30*time.Second)
		if s := r.host.Stats(); remote.Frontend() != 1 || s.Lost+s.Stalled != 0 {
			t.Errorf("stats once the session is old = %+v, want the peer migrated without loss", s)
		}
	})
}

func TestDrainServesUnpublishedPeersToTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		near, far := r.open(r.net.NewRemote(0, true), 80)
		time.Sleep(3 * time.Minute)
		r.frontends[0].SetDraining(true)
		keepEchoing(t, near, far, 5*time.Minute)
		pings := r.host.Stats().Frontends[1].Hellos
		if pings < 20 || pings > 38 { // one every 8 to 15 s
			t.Errorf("%d pings in 5 minutes, want 20 to 38", pings)
		}
		r.frontends[0].SetDraining(false)
		keepEchoing(t, near, far, time.Minute)
		if s := r.host.Stats(); s.Frontends[0].Draining || s.Frontends[1].Hellos != pings || s.Frontends[0].Remotes != 1 {
			t.Errorf("stats after the drain was canceled = %+v, want no more pings and the peer on frontend 0", s)
		}
	})
}

func TestDrainingFrontendsGetNoNewPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 3, nil)
		defer r.stop()
		conn := r.listen(backend.Raw, 0)
		r.frontends[1].SetDraining(true)
		synctest.Wait()
		sendAll := func() string {
			for range 30 {
				write(t, conn, i2p.NewAddr(testkit.Keys(t).Destination, 9), "x")
			}
			time.Sleep(minSearchTimeout) // virtual time
			sent := r.sentBy()
			if n := total(sent); n != 30 {
				t.Errorf("sent %d packets, want 30", n)
			}
			return map[bool]string{true: "draining", false: "others"}[len(sent[1]) > 0]
		}
		if got := sendAll(); got != "others" {
			t.Errorf("frontend for packets to unknown peers = %s, want others", got)
		}
		r.frontends[0].Kill()
		r.frontends[2].Kill()
		synctest.Wait()
		if got := sendAll(); got != "draining" {
			t.Errorf("frontend for packets to unknown peers with no other up = %s, want draining", got)
		}
	})
}

// TestLossesDuringADrain checks that losing the draining frontend, or the one that was to take over
// its peers, is handled like any other loss.
func TestLossesDuringADrain(t *testing.T) {
	for name, lose := range map[string]func(*streamRig){
		"draining frontend": func(r *streamRig) { r.frontends[0].Kill() },
		"target frontend":   func(r *streamRig) { r.frontends[1].Kill(); time.Sleep(30 * time.Second); r.frontends[1].Up() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newStreamRig(t, 2, nil)
				defer r.stop()
				remote := r.net.NewRemote(0, false)
				near, far := r.open(remote, 80)
				time.Sleep(2 * time.Minute)
				r.frontends[0].SetDraining(true)
				time.AfterFunc(time.Second, func() { lose(r) })
				want := seeded(1 << 20)
				if got, gap := transfer(near, far, want); !bytes.Equal(got, want) || gap > time.Second {
					t.Errorf("received %d of %d bytes with a stall of %v, want all with at most 1s", len(got), len(want), gap)
				}
				time.Sleep(time.Minute)
				if remote.Frontend() != 1 {
					t.Errorf("peer uses frontend %d after the loss, want 1", remote.Frontend())
				}
			})
		})
	}
}

// TestDrainPingsLater checks that pings are delayed after a drain starts, because the other routers
// get newer LeaseSets only some time later. A peer pinged earlier would keep its current LeaseSet,
// and send to the draining router through the ping's session.
func TestDrainPingsLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		near, far := r.open(remote, 80)
		keepEchoing(t, near, far, 3*time.Minute)
		for range 3 {
			r.frontends[0].SetDraining(true)
			keepEchoing(t, near, far, drainPingDelay-2*time.Second)
			r.frontends[0].SetDraining(false)
			keepEchoing(t, near, far, time.Second)
		}
		if s := r.host.Stats(); s.Frontends[1].Hellos != 0 || remote.Frontend() != 0 {
			t.Errorf("after short, canceled drains: %d pings, peer on frontend %d; want 0 and 0", s.Frontends[1].Hellos, remote.Frontend())
		}
	})
}

// TestStragglersDoNotMoveAPeerBack checks that packets a peer sent through the draining frontend
// before it migrated do not move it back, whereas a new session there does, temporarily.
func TestStragglersDoNotMoveAPeerBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		near, far := r.open(remote, 80)
		time.Sleep(3 * time.Minute)
		r.frontends[0].SetDraining(true)
		time.Sleep(drainPingDelay + 3*backendtest.Latency)
		servingFrontend := func() int {
			for i, f := range r.host.Stats().Frontends {
				if f.Remotes > 0 {
					return i
				}
			}
			return -1
		}
		if servingFrontend() != 1 {
			t.Fatal("peer did not migrate to frontend 1")
		}
		sendWord := func() {
			far.Write([]byte("word"))
			io.ReadFull(near, make([]byte, 4))
		}
		remote.Use(0)
		sendWord()
		if servingFrontend() != 1 {
			t.Error("a late packet moved the peer back to the draining frontend")
		}
		time.Sleep(settleDuration)
		sendWord()
		if servingFrontend() != 0 {
			t.Error("peer with a new session at the draining frontend is still served by the other")
		}
		keepEchoing(t, near, far, minSessionAge+15*time.Second)
		if servingFrontend() != 1 {
			t.Error("peer did not migrate to frontend 1 again")
		}
	})
}
