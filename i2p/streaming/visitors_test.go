package streaming

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// answerOnce accepts streams, and sends one byte on those that send one.
func answerOnce(t *testing.T, site *end) {
	ln := testkit.Must(site.Listen(80))
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go io.CopyN(conn, conn, 1)
		}
	}()
}

func dialSite(from, site *end) (*Stream, error) {
	return from.Dial(context.Background(), site.self, 0, 80)
}

// visit returns a stream on which the site has answered, or nil.
func visit(from, site *end) *Stream {
	st, err := dialSite(from, site)
	if err != nil {
		return nil
	}
	st.Write([]byte{1})
	if _, err := st.Read(make([]byte, 1)); err != nil {
		return nil
	}
	return st
}

func TestFullStackServesKnownVisitorsFirst(t *testing.T) {
	for name, floodIsServed := range map[string]bool{"idle flood": false, "flood that was served": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const limit = 20
				w := newWire(1)
				site, regular := w.add(t, Config{Limits: Limits{Streams: limit}}), w.add(t, Config{})
				answerOnce(t, site)
				session := visit(regular, site)
				for range 2 * limit {
					if floodIsServed {
						visit(w.add(t, Config{}), site)
					} else {
						dialSite(w.add(t, Config{}), site)
					}
				}
				for n := range 6 {
					if visit(regular, site) == nil {
						t.Fatalf("stream %d of a known visitor failed, want it to displace another", n)
					}
				}
				time.Sleep(15 * time.Second)
				if served := visit(w.add(t, Config{}), site) != nil; served == floodIsServed {
					t.Errorf("a newcomer is served: %v, want %v", served, !floodIsServed)
				}
				if session.IsClosed() {
					t.Error("the known visitor's first stream was displaced")
				}
				if s := site.Stats(); s.Open != limit || s.Displaced < 6 || !s.Full {
					t.Errorf("stats = %+v, want %d open, at least 6 displaced, and Full", s, limit)
				}
			})
		})
	}
}

func TestOneVisitorCannotFillTheStack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(1)
		site, greedy := w.add(t, Config{Limits: Limits{Streams: 20}}), w.add(t, Config{})
		answerOnce(t, site)
		for range 25 {
			visit(greedy, site)
		}
		newcomer := w.add(t, Config{})
		if visit(newcomer, site) == nil {
			t.Error("a newcomer was refused while one visitor had all streams")
		}
		want := Usage{Peer: greedy.self.Hash, Streams: 19, Opened: 25, Refused: 5, BytesIn: 20, BytesOut: 20}
		if got := Busiest(site.Usage(), 1); len(got) != 1 || got[0] != want {
			t.Errorf("busiest = %+v, want %+v", got, want)
		}
		site.ResetPeer(newcomer.self.Hash)
		time.Sleep(2 * usagePeriod)
		want = Usage{Peer: greedy.self.Hash, Streams: 19}
		if got := site.Usage(); len(got) != 1 || got[0] != want {
			t.Errorf("usage ten minutes later = %+v, want only %+v", got, want)
		}
	})
}

func TestBlockedPeerDisplacesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(1)
		abuser := w.add(t, Config{})
		var blocked atomic.Bool
		site := w.add(t, Config{Limits: Limits{Streams: 1}, Blocked: func(peer i2p.Hash) bool { return blocked.Load() && peer == abuser.self.Hash }})
		answerOnce(t, site)
		held := visit(abuser, site)
		blocked.Store(true)
		site.ResetPeer(abuser.self.Hash)
		if _, err := held.Read(make([]byte, 1)); !errors.Is(err, ErrReset) {
			t.Errorf("Read after ResetPeer = %v, want ErrReset", err)
		}
		other := visit(w.add(t, Config{}), site)
		if _, err := dialSite(abuser, site); !errors.Is(err, ErrRefused) || other.IsClosed() {
			t.Errorf("Dial of a blocked peer = %v, and another's stream is closed: %v; want ErrRefused and false", err, other.IsClosed())
		}
	})
}

// TestBuffersShareABudget has streams that nobody reads, in both directions.
func TestBuffersShareABudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const budget, streams = 1 << 20, 10
		w := newWire(1)
		site, idler := w.add(t, Config{}), w.add(t, Config{ReceiveBuffer: 16 << 10})
		site.budget = budget
		for range streams {
			dialled, accepted := connect(t, idler, site)
			go io.Copy(dialled, noise(1, 2<<20))
			go io.Copy(accepted, noise(2, 2<<20))
		}
		time.Sleep(time.Minute)
		if got, limit := site.buffered.Load(), int64(budget+site.cfg.SendBuffer+2*streams*smallBuffer); got < budget || got > limit {
			t.Errorf("the buffers hold %d bytes, want %d to %d", got, budget, limit)
		}
		dialled, accepted := connect(t, w.add(t, Config{}), site)
		transfer(t, dialled, accepted, 3, 300<<10)
		dialled, accepted = connect(t, w.add(t, Config{}), site)
		transfer(t, accepted, dialled, 4, 300<<10)
		site.ResetAll()
		if got := site.buffered.Load(); got != 0 {
			t.Errorf("the buffers hold %d bytes without streams, want 0", got)
		}
	})
}
