package host

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit/tcptest"
)

func TestRetransmissionsDoNotLoseAFrontend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := &tcptest.Path{RoundTrip: 300 * time.Millisecond}
		r := newRig(t, 1, func(cfg *Config) {
			dial := cfg.Frontends[0].Dial
			cfg.Frontends[0].Dial = func(ctx context.Context) (net.Conn, error) { return path.Connect(dial(ctx)) }
		})
		defer r.stop()
		time.Sleep(10 * time.Second)
		for _, step := range []struct{ lost, connections int }{{3, 1}, {4, 2}} {
			path.Lose(step.lost)
			time.Sleep(20 * time.Second)
			if got := path.Connections(); got != step.connections {
				t.Errorf("%d connections after %d retransmissions, want %d", got, step.lost, step.connections)
			}
		}
	})
}

// TestSearchFollowsRoundTrips checks that after one late pong, datagrams wait long enough for the
// next.
func TestSearchFollowsRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		for i, want := range []int{1, 0, 0} {
			m, _ := toUnknown(t)
			r.send(m, SendOptions{})
			via, ping := r.searchedBy()
			time.Sleep(3 * time.Second)
			early := total(r.sentBy())
			r.frontends[via].Deliver(pongOf(t, ping))
			if late := total(r.sentBy()); early != want || early+late != 1 {
				t.Errorf("search %d: %d sent before the pong and %d after, want %d before", i, early, late, want)
			}
		}
	})
}

// TestReturningPeerSettlesAgain checks that only one router answers a visitor that returns with
// parallel requests and starts sessions with several routers, even if it is the router of the last
// visit.
func TestReturningPeerSettlesAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		conn, remote := r.listen(backend.Datagram, 7), r.remote()
		r.deliverFrom(0, remote)
		_, from := read(t, conn)
		time.Sleep(150 * time.Second)
		r.sentBy()
		r.deliverFrom(0, remote)
		r.deliverFrom(1, remote)
		write(t, conn, from, "x")
		if sent := r.sentBy(); len(sent[0]) != 1 || len(sent[1]) != 0 {
			t.Errorf("packets per frontend = %s, want only the first", counts(sent))
		}
	})
}

func TestMigrationPingsOncePerRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := &tcptest.Path{RoundTrip: time.Second}
		r := newStreamRig(t, 2, func(cfg *Config) {
			dial := cfg.Frontends[0].Dial
			cfg.Frontends[0].Dial = func(ctx context.Context) (net.Conn, error) { return path.Connect(dial(ctx)) }
		})
		defer r.stop()
		time.Sleep(5 * time.Second)
		near, far := r.open(r.net.NewRemote(0, true), 80) // unpublished, so that it never answers
		go near.Write(seeded(10_000))
		if _, err := io.CopyN(io.Discard, far, 10_000); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		pings := make(chan struct{}, 100)
		r.frontends[1].OnSend(func(p sam.Packet) {
			var packet streaming.Packet
			if packet.Parse(p.Data) == nil && packet.Flags&streaming.FlagEcho != 0 {
				pings <- struct{}{}
			}
		})
		r.frontends[0].Kill()
		time.Sleep(2 * time.Second)
		if len(pings) != 2 {
			t.Errorf("%d pings in two round trips, want 2", len(pings))
		}
	})
}
