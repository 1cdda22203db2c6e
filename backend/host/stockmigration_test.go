package host

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
)

// pongTo returns the reply of a peer's streaming library to a ping, as i2pd builds it
// (libi2pd/Streaming.cpp, HandlePing).
func pongTo(ping sam.Packet) sam.Packet {
	b := ping.Data
	payload := b[streamHeader+int(binary.BigEndian.Uint16(b[streamOptions:])):]
	pong := make([]byte, streamHeader, streamHeader+len(payload))
	copy(pong[4:], b[:4])
	binary.BigEndian.PutUint16(pong[streamFlags:], streamEcho)
	return sam.Packet{Protocol: helloProtocol, Data: append(pong, payload...)}
}

// losses lists the ways in which a frontend can fail, with the maximum time to detect each.
var losses = []struct {
	name        string
	lose        func(*backendtest.Frontend)
	detectDelay time.Duration
}{
	{"killed", (*backendtest.Frontend).Kill, 0},
	{"session closed", (*backendtest.Frontend).SessionDown, 0},
	{"hung", (*backendtest.Frontend).Freeze, 2500 * time.Millisecond},
}

func TestPeersOfALostFrontendArePinged(t *testing.T) {
	for _, loss := range losses {
		t.Run(loss.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 3, nil)
				defer r.stop()
				conn := r.listen(backend.Datagram, 7)
				affected, other := r.remote(), r.remote()
				r.deliverFrom(0, affected)
				r.deliverFrom(1, other)
				_, from := read(t, conn)
				loss.lose(r.frontends[0])
				time.Sleep(loss.detectDelay + firstPingDelay)
				pings := slices.Concat(r.pingsBy()...)
				if len(pings) == 0 {
					t.Fatalf("no ping was sent after the frontend was lost; stats = %+v", r.host.Stats())
				}
				for _, p := range pings {
					if p.Peer != affected.Destination {
						t.Error("pinged a peer of a healthy frontend")
					}
				}
				if s := r.host.Stats(); s.Stranded != 1 || s.Lost != 1 || s.Frontends[0].State == LinkUp {
					t.Errorf("stats = %+v, want 1 lost and stranded peer, and frontend 0 down", s)
				}
				// Meanwhile, replies go through the frontend that pings.
				write(t, conn, from, "x")
				if sent := r.sentBy(); len(sent[0]) != 0 || total(sent) != 1 {
					t.Errorf("packets per frontend = %s, want one through a healthy frontend", counts(sent))
				}
			})
		})
	}
}

func TestPingSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		r.deliverFrom(0, r.remote())
		var at []time.Duration
		var packets [][]byte
		start := time.Now()
		r.frontends[1].OnSend(func(p sam.Packet) {
			at = append(at, time.Since(start))
			packets = append(packets, bytes.Clone(p.Data))
		})
		r.frontends[0].Kill()
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		want := []time.Duration{100, 200, 600, 1100, 2100, 4100, 8100}
		for i := range want {
			want[i] *= time.Millisecond
		}
		for last := want[len(want)-1] + maxPingInterval; last < migrationTimeout; last += maxPingInterval {
			want = append(want, last)
		}
		if !slices.Equal(at, want) {
			t.Errorf("pings at %v\nwant %v", at, want)
		}
		for _, p := range packets[1:] {
			if !bytes.Equal(p, packets[0]) {
				t.Error("pings differ, so a late pong would be ignored")
			}
		}
		if s := r.host.Stats(); s.Stalled != 1 || s.Stranded != 0 || s.Moved != 0 || s.Frontends[1].Hellos != uint64(len(want)) {
			t.Errorf("stats = %+v, want 1 stalled peer after %d pings", s, len(want))
		}
	})
}

func TestPingsEndWhenThePeerIsHeard(t *testing.T) {
	for name, respond := range map[string]func(*rig, *backendtest.Remote, sam.Packet){
		"datagram":                        func(r *rig, remote *backendtest.Remote, _ sam.Packet) { r.deliverFrom(1, remote) },
		"pong":                            func(r *rig, _ *backendtest.Remote, ping sam.Packet) { r.frontends[1].Deliver(pongTo(ping)) },
		"through a third frontend":        func(r *rig, remote *backendtest.Remote, _ sam.Packet) { r.deliverFrom(2, remote) },
		"pong through another":            func(r *rig, _ *backendtest.Remote, ping sam.Packet) { r.frontends[2].Deliver(pongTo(ping)) },
		"the lost frontend returns first": func(r *rig, remote *backendtest.Remote, _ sam.Packet) { r.deliverFrom(0, remote) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 3, nil)
				defer r.stop()
				r.listen(backend.Datagram, 7)
				remote := r.remote()
				r.deliverFrom(0, remote)
				r.frontends[0].Kill()
				if early := r.pingsBy(); total(early) != 0 {
					t.Errorf("pings per frontend = %s, want none before the other routers can have a newer LeaseSet", counts(early))
				}
				time.Sleep(firstPingDelay)
				pings := slices.Concat(r.pingsBy()...)
				if len(pings) != 1 {
					t.Fatalf("%d pings after firstPingDelay, want 1", len(pings))
				}
				r.frontends[0].Up()
				time.Sleep(450 * time.Millisecond)
				r.pingsBy()
				respond(r, remote, pings[0])
				time.Sleep(5 * time.Minute)
				if late := r.pingsBy(); total(late) != 0 {
					t.Errorf("pings per frontend after the peer responded = %s, want none", counts(late))
				}
				want := uint64(1)
				if name == "the lost frontend returns first" {
					want = 0
				}
				if s := r.host.Stats(); s.Stranded != 0 || s.Moved != want || s.Stalled != 0 || s.Lost != 1 {
					t.Errorf("stats = %+v, want 1 lost, %d moved and none stranded or stalled", s, want)
				}
			})
		})
	}
}

func TestForeignPongsAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		r.deliverFrom(0, r.remote())
		r.frontends[0].Kill()
		time.Sleep(firstPingDelay)
		pong := pongTo(slices.Concat(r.pingsBy()...)[0])
		pong.Data[len(pong.Data)-1]++
		r.frontends[1].Deliver(pong)
		r.frontends[1].Deliver(sam.Packet{Protocol: helloProtocol, Data: pong.Data[:10]})
		synctest.Wait()
		if s := r.host.Stats(); s.Stranded != 1 {
			t.Errorf("stats after a forged pong = %+v, want the peer still stranded", s)
		}
	})
}

func TestManyMigrationsArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const remotes, rate = 300, 50
		r := newRig(t, 3, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		for range remotes {
			r.deliverFrom(0, r.remote())
		}
		r.frontends[0].Kill()
		time.Sleep(firstPingDelay)
		pinged := map[string]bool{}
		for second := range 5 {
			for f, pings := range r.pingsBy() {
				limit := rate
				if second == 0 {
					limit = pingBurst
				}
				if len(pings) > limit || (f > 0 && len(pings) < limit-2) {
					t.Errorf("second %d: %d pings through frontend %d, want %d", second, len(pings), f, limit)
				}
				for _, p := range pings {
					pinged[p.Peer.Base32()] = true
				}
			}
			time.Sleep(time.Second)
		}
		// Every peer's first ping precedes any second ping, at 50 per second on each of 2
		// frontends.
		if len(pinged) != remotes {
			t.Errorf("%d of %d peers were pinged after 4 s, want all", len(pinged), remotes)
		}
		// No peer keeps waiting for a frontend that has also been lost.
		r.frontends[1].Kill()
		r.pingsBy()
		time.Sleep(20 * time.Second)
		s := r.host.Stats()
		if s.Frontends[2].Stranded != remotes || s.Lost != remotes {
			t.Errorf("stats after a second loss = %+v, want all peers stranded on frontend 2", s)
		}
	})
}

func TestMigrationsWaitForAFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		remote := r.remote()
		r.deliverFrom(0, remote)
		r.frontends[1].Kill()
		r.frontends[0].Kill()
		time.Sleep(20 * time.Second)
		if n := total(r.pingsBy()); n != 0 {
			t.Fatalf("%d pings without a frontend, want 0", n)
		}
		r.frontends[1].Up()
		time.Sleep(maxRetryDelay * 3 / 2)
		if pings := r.pingsBy(); len(pings[1]) == 0 || pings[1][0].Peer != remote.Destination {
			t.Errorf("pings per frontend = %s, want one to the peer through frontend 1; stats = %+v", counts(pings), r.host.Stats())
		}
	})
}

func TestOnlyPeersHeardLatelyMigrate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		conn := r.listen(backend.Datagram, 7)
		silent := r.remote()
		r.deliverFrom(0, silent)
		_, from := read(t, conn)
		time.Sleep(6 * time.Minute)
		r.frontends[0].Kill()
		time.Sleep(time.Minute)
		if n := total(r.pingsBy()); n != 0 {
			t.Errorf("%d pings to a peer that was silent for 6 minutes, want 0", n)
		}
		write(t, conn, from, "x") // writing to it still works
		if sent := r.sentBy(); len(sent[1]) != 1 {
			t.Errorf("packets per frontend = %s, want one through frontend 1", counts(sent))
		}
	})
}

// TestAPingThatCrossesThePeersPacketIsTheLast checks that pings stop if a packet from the peer
// arrives just as a ping is being sent.
func TestAPingThatCrossesThePeersPacketIsTheLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		remote := r.remote()
		r.deliverFrom(0, remote)
		r.frontends[0].Kill()
		synctest.Wait()
		time.Sleep(firstPingDelay + 50*time.Millisecond) // the second ping is due 50 ms later
		ping, _ := frontendsOf(r.host).next(time.Now().Add(time.Second))
		if ping == nil {
			t.Fatal("no ping is due")
		}
		r.deliverFrom(1, remote)
		ping()
		r.pingsBy()
		time.Sleep(5 * time.Minute)
		if n := total(r.pingsBy()); n != 0 || len(frontendsOf(r.host).migrations) != 0 {
			t.Errorf("%d pings after the peer responded, want 0 and no migration left", n)
		}
	})
}

func TestStreamsSurviveTheLossOfTheirFrontend(t *testing.T) {
	for _, loss := range losses {
		for name, direction := range transfers {
			t.Run(name+" "+loss.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newStreamRig(t, 3, nil)
					defer r.stop()
					remote := r.net.NewRemote(0, false)
					near, far := r.open(remote, 80)
					time.Sleep(backendtest.SessionAge + time.Second)
					time.AfterFunc(time.Second, func() { loss.lose(r.frontends[0]) })
					from, to := direction(near, far)
					want := seeded(1 << 20)
					got, gap := transfer(from, to, want)
					if !bytes.Equal(got, want) {
						t.Errorf("received %d bytes that differ from the %d sent", len(got), len(want))
					}
					// The reply is triggered by the nudge, not by the peer's own timer.
					if limit := loss.detectDelay + firstPingDelay + 900*time.Millisecond; gap > limit {
						t.Errorf("stall = %v, want at most %v", gap, limit)
					}
					synctest.Wait()
					time.Sleep(time.Second)
					s := r.host.Stats()
					if s.Stalls.Resumed != 1 || s.Stalls.Max > firstPingDelay+500*time.Millisecond || s.Stranded != 0 || s.Streams.Open != 1 {
						t.Errorf("stats = %+v, want 1 short resumed stall, 1 open stream and no stranded peer", s)
					}
				})
			})
		}
	}
}

// TestIdleStreamsSurvive checks that idle streams survive a loss. Neither end sends anything, so
// only the nudge shows the peer the new frontend.
func TestIdleStreamsSurvive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		near, far := r.open(remote, 80)
		near2, far2 := r.open(remote, 81)
		time.Sleep(8 * time.Minute) // beyond StrandWindow
		r.frontends[0].Kill()
		time.Sleep(5 * time.Second)
		for i, ends := range [][2]net.Conn{{near, far}, {far, near}, {near2, far2}, {far2, near2}} {
			start := time.Now()
			ends[0].Write([]byte("still here"))
			b := make([]byte, 10)
			if _, err := io.ReadFull(ends[1], b); err != nil || time.Since(start) > time.Second {
				t.Errorf("write %d: read %q, %v after %v; want the data within 1s", i, b, err, time.Since(start))
			}
		}
		if s := r.host.Stats(); s.Stalls.Resumed != 1 || s.Stalls.Max > time.Second || len(frontendsOf(r.host).migrations) != 0 {
			t.Errorf("stats = %+v, want 1 resumed stall of at most 1s and no migration left", s)
		}
	})
}

func TestYoungSessionsResumeWhenTheyAreOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		near, far := r.open(r.net.NewRemote(0, false), 80)
		time.Sleep(10 * time.Second)
		time.AfterFunc(time.Second, r.frontends[0].Kill)
		want := seeded(1 << 20)
		got, gap := transfer(near, far, want)
		if !bytes.Equal(got, want) || gap < 100*time.Second || gap > 120*time.Second {
			t.Errorf("received %d bytes with a stall of %v, want all with about 109 s", len(got), gap)
		}
	})
}

func TestUnreachablePeersAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		near, _ := r.open(r.net.NewRemote(0, true), 80)
		time.Sleep(backendtest.SessionAge + time.Second)
		r.frontends[1].Status(3*time.Second, sam.ResultCantReachPeer)
		r.frontends[0].Kill()
		near.Write([]byte("hello?"))
		time.Sleep(streamMigrationTimeout + time.Second)
		if s := r.host.Stats(); s.Stalls != (StallStats{Unreachable: 1}) || s.Stalled != 1 {
			t.Errorf("stats = %+v, want 1 unreachable, stalled peer", s)
		}
		_, err := near.Read(make([]byte, 1))
		if !errors.Is(err, streaming.ErrTimeout) {
			t.Errorf("Read from an unreachable peer = %v, want ErrTimeout", err)
		}
	})
}

// TestStreamsSurviveTwoLosses checks that a second loss during a migration restarts it.
func TestStreamsSurviveTwoLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 3, nil)
		defer r.stop()
		remote := r.net.NewRemote(0, false)
		near, far := r.open(remote, 80)
		time.Sleep(backendtest.SessionAge + time.Second)
		time.AfterFunc(time.Second, func() {
			r.frontends[0].Kill()
			time.Sleep(firstPingDelay / 2)
			for i, f := range r.host.Stats().Frontends {
				if f.Stranded > 0 {
					r.frontends[i].Kill() // before its ping
				}
			}
		})
		want := seeded(1 << 20)
		if got, gap := transfer(near, far, want); !bytes.Equal(got, want) || gap > time.Second {
			t.Errorf("received %d of %d bytes with a stall of %v, want all with at most 1s", len(got), len(want), gap)
		}
		if s := r.host.Stats(); s.Stalls.Resumed != 1 || s.Lost != 1 {
			t.Errorf("stats = %+v, want 1 lost peer and 1 resumed stall", s)
		}
	})
}

// TestNothingIsSentBeforeThePing checks that the first packet through another frontend is the ping,
// however much data is queued.
func TestNothingIsSentBeforeThePing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		near, _ := r.open(r.net.NewRemote(0, true), 80) // unpublished, so that it never answers
		type sent struct {
			after time.Duration
			ping  bool
		}
		var lostAt time.Time
		first := make(chan sent, 3)
		r.frontends[1].OnSend(func(p sam.Packet) {
			var packet streaming.Packet
			packet.Parse(p.Data)
			select {
			case first <- sent{time.Since(lostAt), packet.Flags&streaming.FlagEcho != 0}:
			default:
			}
		})
		go near.Write(seeded(1 << 20))
		time.Sleep(time.Second)
		lostAt = time.Now()
		r.frontends[0].Kill()
		for _, want := range []sent{{firstPingDelay, true}, {firstPingDelay + pingIntervals[0], true}, {firstPingDelay + pingIntervals[0], false}} {
			if got := <-first; got != want {
				t.Errorf("packet through the other frontend after the loss = %+v, want %+v", got, want)
			}
		}
	})
}

// TestNothingIsSentWhileThePingWaits checks that nothing is sent while the router looks up the
// peer's LeaseSet. Each such packet would start a session, which i2pd 2.58 cannot handle.
func TestNothingIsSentWhileThePingWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		near, _ := r.open(r.net.NewRemote(0, true), 80)
		go near.Write(seeded(100_000))
		conn := r.listen(backend.Raw, 1)
		to := near.(*streaming.Stream).Remote().Destination
		const lookup = 5 * time.Second
		r.frontends[1].Status(lookup, nil)
		before := r.host.Stats().Frontends[1]
		r.frontends[0].Kill()
		time.Sleep(lookup)
		if _, err := conn.WriteTo([]byte("x"), i2p.NewAddr(to, 1)); !errors.Is(err, backend.ErrNoFrontend) {
			t.Errorf("WriteTo during the lookup = %v, want ErrNoFrontend", err)
		}
		if f := r.host.Stats().Frontends[1]; f.Out != before.Out || f.Hellos != 0 {
			t.Errorf("frontend during the lookup = %+v, want no packets or pings sent", f)
		}
		time.Sleep(firstPingDelay + pingIntervals[0])
		write(t, conn, i2p.NewAddr(to, 1), "x")
		if f := r.host.Stats().Frontends[1]; f.Hellos != 1 || f.Out == before.Out {
			t.Errorf("frontend after the lookup = %+v, want 1 ping and some packets sent", f)
		}
	})
}

// TestPingsTryAnotherFrontend checks that another router is tried if one cannot find the peer's
// LeaseSet.
func TestPingsTryAnotherFrontend(t *testing.T) {
	for name, status := range map[string]error{"no LeaseSet": sam.ResultCantReachPeer, "lost": nil} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newStreamRig(t, 3, nil)
				defer r.stop()
				remote := r.net.NewRemote(0, false)
				near, far := r.open(remote, 80)
				time.Sleep(backendtest.SessionAge + time.Second)
				next := 1
				if frontendsOf(r.host).conns[2].rank(remote.Destination.Hash()) > frontendsOf(r.host).conns[1].rank(remote.Destination.Hash()) {
					next = 2
				}
				r.frontends[next].OnSend(func(sam.Packet) {})
				r.frontends[next].Status(time.Millisecond, status)
				time.AfterFunc(time.Second, r.frontends[0].Kill)
				want := seeded(1 << 20)
				got, gap := transfer(near, far, want)
				if !bytes.Equal(got, want) || gap > 10*time.Second {
					t.Errorf("received %d of %d bytes with a stall of %v, want all with at most 10s", len(got), len(want), gap)
				}
				if remote.Frontend() != 3-next {
					t.Errorf("peer uses frontend %d after the migration, want %d", remote.Frontend(), 3-next)
				}
			})
		})
	}
}

// TestYoungSessionsArePingedWhenTheyAreOld checks that a peer whose session is known to be young is
// not pinged until the session is old enough. An earlier ping would waste the only one that i2pd
// 2.58 sends.
func TestYoungSessionsArePingedWhenTheyAreOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		time.Sleep(5 * time.Minute)
		near, far := r.open(r.net.NewRemote(0, false), 80)
		began := time.Now()
		time.Sleep(60 * time.Second)
		r.frontends[0].Kill()
		time.Sleep(60 * time.Second)
		if s := r.host.Stats(); s.Frontends[1].Out+s.Frontends[1].Hellos != 0 || s.Stranded != 1 {
			t.Errorf("stats while the session is young = %+v, want 1 stranded peer and nothing sent", s)
		}
		near.Write([]byte("word"))
		io.ReadFull(far, make([]byte, 4))
		if age := time.Since(began); age < minSessionAge || age > minSessionAge+time.Second {
			t.Errorf("stream resumed at session age %v, want %v", age, minSessionAge)
		}
		if s := r.host.Stats(); s.Frontends[1].Hellos != 1 {
			t.Errorf("stats = %+v, want 1 ping through frontend 1", s)
		}
	})
}

// pings makes the frontends record all subsequent pings. The result may be read after
// synctest.Wait.
func (r *rig) pings() *[]sentPing {
	var mu sync.Mutex
	var all []sentPing
	began := time.Now()
	for i, f := range r.frontends {
		f.OnSend(func(p sam.Packet) {
			var ping streaming.Packet
			if isPing(p) && ping.Parse(p.Data) == nil && ping.Flags&streaming.FlagEcho != 0 {
				mu.Lock()
				all = append(all, sentPing{i, time.Since(began)})
				mu.Unlock()
			}
		})
	}
	return &all
}

// A sentPing records a ping's frontend and its time since the call to pings.
type sentPing struct {
	frontend int
	at       time.Duration
}

// byRank returns all frontends except the first, in the order of preference for remote.
func (r *rig) byRank(remote *backendtest.Remote) []int {
	hash := remote.Destination.Hash()
	order := []int{}
	for i := 1; i < len(r.frontends); i++ {
		order = append(order, i)
	}
	slices.SortFunc(order, func(a, b int) int {
		if frontendsOf(r.host).conns[a].rank(hash) > frontendsOf(r.host).conns[b].rank(hash) {
			return -1
		}
		return 1
	})
	return order
}

// TestAPingWaitsForANewerLeaseSet checks that a ping waits until its router has a newer LeaseSet
// than the lost router, because a peer does not accept an older one.
func TestAPingWaitsForANewerLeaseSet(t *testing.T) {
	for name, test := range map[string]struct {
		renewed int           // which of the other two routers gets a newer LeaseSet; -1 for none
		after   time.Duration // time from the loss to the renewal
		sender  int           // which of them sends the first ping
		at      time.Duration
	}{
		"preferred router is renewed":         {0, 450 * time.Millisecond, 0, 450 * time.Millisecond},
		"other router is renewed immediately": {1, 0, 1, firstPingDelay + leaseSetSwitchDelay},
		"other router is renewed later":       {1, 3 * time.Second, 1, 3 * time.Second},
		"no router is renewed":                {-1, 0, 0, firstPingDelay + leaseSetTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 3, nil)
				defer r.stop()
				r.listen(backend.Datagram, 7)
				remote := r.remote()
				r.deliverFrom(0, remote)
				order := r.byRank(remote)
				for i, published := range []uint32{100, 90, 91} {
					r.frontends[i].SetPublished(published)
				}
				synctest.Wait()
				pings := r.pings()
				r.frontends[0].Kill()
				time.Sleep(test.after)
				if test.renewed >= 0 {
					r.frontends[order[test.renewed]].SetPublished(101)
				}
				time.Sleep(15 * time.Second)
				synctest.Wait()
				if len(*pings) == 0 {
					t.Fatal("no ping was sent within 15 s of the loss")
				}
				first := (*pings)[0]
				if first.frontend != order[test.sender] || first.at < test.at || first.at > test.at+2*firstPingDelay {
					t.Errorf("first ping through frontend %d after %v, want %d after %v", first.frontend, first.at, order[test.sender], test.at)
				}
			})
		})
	}
}

// TestEachPingBringsANewerLeaseSet checks that each ping carries a newer LeaseSet than the previous
// one.
func TestEachPingBringsANewerLeaseSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 3, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		remote := r.remote()
		r.deliverFrom(0, remote)
		order := r.byRank(remote)
		r.frontends[0].SetPublished(100)
		r.frontends[order[0]].SetPublished(102)
		r.frontends[order[1]].SetPublished(101)
		synctest.Wait()
		pings := r.pings()
		r.frontends[0].Kill()
		const renewed = 20 * time.Second
		time.Sleep(renewed)
		r.frontends[order[1]].SetPublished(103)
		time.Sleep(time.Minute)
		synctest.Wait()
		at := slices.IndexFunc(*pings, func(s sentPing) bool { return s.frontend == order[1] })
		if at < 0 {
			t.Fatalf("pings = %v, want one through the second router", *pings)
		}
		if when := (*pings)[at].at; when < renewed || when > renewed+maxPingInterval {
			t.Errorf("second router pinged after %v, want soon after its renewal at %v", when, renewed)
		}
	})
}

// TestAllFrontendsPingInTurn checks that the routers take turns, because i2pd 2.58 sends nothing
// for two minutes after an unanswered ping.
func TestAllFrontendsPingInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 5, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		remote := r.remote()
		r.deliverFrom(0, remote)
		pings := r.pings()
		r.frontends[0].Kill()
		time.Sleep(migrationTimeout)
		synctest.Wait()
		var order []int
		for _, s := range (*pings)[len(pingIntervals)-1:] {
			order = append(order, s.frontend)
		}
		want := r.byRank(remote)
		for i, frontend := range order {
			if frontend != want[i%len(want)] {
				t.Fatalf("ping order = %v, want %v repeated", order, want)
			}
		}
		if len(order) < 2*len(want) {
			t.Errorf("%d pings, want at least %d", len(order), 2*len(want))
		}
	})
}

// TestASessionWithAFrontendThatCameBackIsYoung checks that a peer that answers a ping through its
// recovered frontend is treated as having a new, young session.
func TestASessionWithAFrontendThatCameBackIsYoung(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		remote := r.remote()
		r.deliverFrom(0, remote)
		time.Sleep(5 * time.Minute)
		r.deliverFrom(0, remote)
		r.frontends[1].Kill()
		r.frontends[0].Kill()
		r.frontends[0].Up()
		time.Sleep(time.Second)
		first := slices.Concat(r.pingsBy()...)
		if len(first) == 0 {
			t.Fatal("no ping was sent through the recovered frontend")
		}
		r.frontends[0].Deliver(pongTo(first[0]))
		r.frontends[1].Up()
		time.Sleep(time.Minute)
		pings := r.pings()
		r.frontends[0].Kill()
		time.Sleep(migrationTimeout)
		synctest.Wait()
		// The pong was a minute ago.
		if want := minSessionAge - time.Minute; len(*pings) == 0 || (*pings)[0].at < want-time.Second || (*pings)[0].at > want+time.Second {
			t.Errorf("pings = %v, want the first after %v", *pings, want)
		}
	})
}

// TestPingsLastAsLongAsStreams checks that a peer is pinged for as long as its streams wait, since
// it may become reachable.
func TestPingsLastAsLongAsStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		near, _ := r.open(r.net.NewRemote(0, true), 80)
		pings := r.pings()
		r.frontends[0].Kill()
		near.Write([]byte("word"))
		time.Sleep(streamMigrationTimeout + time.Minute)
		synctest.Wait()
		last := (*pings)[len(*pings)-1].at
		if last < streamMigrationTimeout-maxPingInterval || last > streamMigrationTimeout {
			t.Errorf("last ping after %v, want about %v", last, streamMigrationTimeout)
		}
		if s := r.host.Stats(); s.Stalls.Unreachable != 1 || s.Stranded != 0 {
			t.Errorf("stats = %+v, want 1 unreachable peer and none stranded", s)
		}
	})
}

// TestStreamsWaitAnewAfterEachLoss checks that a second loss restarts a stream's migration timeout.
func TestStreamsWaitAnewAfterEachLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		near, _ := r.open(r.net.NewRemote(0, true), 80)
		r.frontends[0].Kill()
		near.Write([]byte("word"))
		time.Sleep(4 * time.Minute)
		r.frontends[1].Kill()
		r.frontends[1].Up()
		time.Sleep(streamMigrationTimeout - time.Second)
		if s := r.host.Stats(); s.Streams.Timeouts != 0 || s.Stranded != 1 {
			t.Errorf("stats before the second timeout = %+v, want 1 stranded peer and no timeouts", s)
		}
		time.Sleep(2 * time.Second)
		if s := r.host.Stats(); s.Streams.Timeouts != 1 || s.Stranded != 0 {
			t.Errorf("stats after the second timeout = %+v, want 1 timeout and no stranded peer", s)
		}
	})
}
