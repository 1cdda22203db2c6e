package frontend

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
)

func auto(cfg *Config) { cfg.DontPublish = Auto }

// unknownRouter is neither i2pd nor Java I2P, and has the version of i2pd 2.58.
func unknownRouter(inverted bool) simnet.Profile {
	p := simnet.I2PD258
	p.I2CP.Limits, p.I2CP.DontPublishInverted = i2cp.BandwidthLimits{}, inverted
	return p
}

// The router's version tells how it reads the option, whatever the setting is. A router that is
// neither i2pd nor Java I2P is tested.
func TestHowTheRouterReadsDontPublish(t *testing.T) {
	for _, test := range []struct {
		name    string
		profile simnet.Profile
		set     Quirk
		want    Quirk
		probed  bool
	}{
		{"old i2pd", simnet.I2PD245, Inverted, Normal, true},
		{"i2pd 2.58", simnet.I2PD258, Normal, Inverted, true},
		{"i2pd 2.59", simnet.I2PD259, Auto, Inverted, true},
		{"i2pd 2.60", simnet.I2PD260, Inverted, Normal, true},
		{"Java I2P 2.3", simnet.JavaI2P23, Auto, Normal, true},
		{"Java I2P", simnet.JavaI2P, Inverted, Normal, true},
		{"a stranger that is tested", unknownRouter(true), Auto, Inverted, true},
		{"another", unknownRouter(false), Auto, Normal, true},
		{"a stranger as set", unknownRouter(true), Inverted, Inverted, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, test.profile, func(cfg *Config) { cfg.DontPublish = test.set }, func(w *world) {
				start := time.Now()
				w.within(2*time.Minute, "a session is asked for", func() bool { return w.asked() > 0 })
				t.Logf("known after %v", time.Since(start))
				if s := w.frontend.Status(); s.Quirk != test.want || s.QuirkProbed != test.probed {
					t.Errorf("quirk %s, probed %v", s.Quirk, s.QuirkProbed)
				}
				var asked *controlpb.SessionRequest
				w.leader.set(func() { asked = w.leader.asked[0] })
				if asked.GetDontPublishInverted() != (test.want == Inverted) {
					t.Errorf("the session was asked for as %v", asked)
				}
				w.untilServing()
			})
		})
	}
}

// An upgrade of the router while the frontend runs changes how it reads the option.
func TestUpgradeOfTheRouter(t *testing.T) {
	for _, set := range []Quirk{Auto, Inverted} {
		inWorld(t, simnet.I2PD259, func(cfg *Config) { cfg.DontPublish = set }, func(w *world) {
			w.untilServing()
			asked := w.asked()
			w.router.Upgrade(simnet.I2PD260)
			w.until("another session is asked for", func() bool { return w.asked() > asked })
			var last *controlpb.SessionRequest
			w.leader.set(func() { last = w.leader.asked[asked] })
			if s := w.frontend.Status(); last.GetDontPublishInverted() || s.Quirk != Normal {
				t.Errorf("set to %s: asked for as %v, status %q", set, last, s.Quirk)
			}
			w.untilServing()
		})
	}
}

func TestAutoWaitsForTheRouter(t *testing.T) {
	inWorld(t, unknownRouter(true), auto, func(w *world) {
		w.router.Kill()
		time.Sleep(5 * time.Minute)
		if s := w.frontend.Status(); s.Quirk != Auto || s.RouterError == "" {
			t.Errorf("status %+v", s)
		}
		w.router.Restart()
		w.within(3*time.Minute, "it knows", func() bool { return w.frontend.Status().Quirk == Inverted })
	})
}

func TestAutoTakesNormalIfTheTestTellsNothing(t *testing.T) {
	inWorld(t, unknownRouter(true), auto, func(w *world) {
		for _, f := range w.network.Floodfills() {
			f.SetDown(true)
		}
		w.within(3*time.Minute, "it gives up", func() bool { return w.frontend.Status().Quirk == Normal })
		if s := w.frontend.Status(); s.QuirkProbed {
			t.Error("the status claims that the quirk is known")
		}
		if w.log.count("set DontPublish to") != 1 {
			t.Errorf("no advice in the log:\n%s", w.log)
		}
		w.untilServing()
	})
}

func TestProbeForABalancer(t *testing.T) {
	for name, published := range map[string]bool{"published": true, "not published": false} {
		t.Run(name, func(t *testing.T) {
			var open atomic.Int64
			inPreparedWorld(t, simnet.I2PD245, func(w *world, cfg *Config) {
				w.publishes(cfg, published)
				cfg.Router.Dial = counted(cfg.Router.Dial, &open)
			}, func(w *world) {
				w.untilPublished(published)
				w.leader.send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Probe{Probe: &controlpb.Probe{Id: 3}}})
				w.within(2*time.Minute, "it replies", func() bool { return w.leader.count(func() int { return len(w.leader.probes) }) == 1 })
				var got *controlpb.ProbeReply
				w.leader.set(func() { got = w.leader.probes[0] })
				if got.GetId() != 3 || got.GetError() != "" || got.GetDontPublishInverted() || got.GetDestinationFound() != published {
					t.Errorf("reply %v", got)
				}
				if n := open.Load(); n != 1 {
					t.Errorf("%d connections to the router are open, want that of the session only", n)
				}
			})
		})
	}
}

// publishes makes a serving router a publisher too, or not.
func (w *world) publishes(cfg *Config, published bool) {
	cfg.Member, cfg.Publisher = true, published
	w.leader.set(func() {
		w.leader.options = i2p.Mapping{"inbound.quantity": "3", "i2cp.dontPublishLeaseSet": strconv.FormatBool(!published)}
	})
}

// untilPublished waits until the frontend serves, and the netDB has its Destination or not.
func (w *world) untilPublished(published bool) {
	w.t.Helper()
	w.untilServing()
	w.until("the netDB is as it should be", func() bool {
		_, found := w.network.Lookup(w.keys.Destination.Hash())
		return found == published
	})
}

// counted returns dial with a count of the open connections.
func counted(dial func(context.Context) (net.Conn, error), open *atomic.Int64) func(context.Context) (net.Conn, error) {
	return func(ctx context.Context) (net.Conn, error) {
		conn, err := dial(ctx)
		if err == nil {
			open.Add(1)
			conn = &countedConn{Conn: conn, open: open}
		}
		return conn, err
	}
}

type countedConn struct {
	net.Conn
	open   *atomic.Int64
	closed atomic.Bool
}

func (c *countedConn) Close() error {
	if !c.closed.Swap(true) {
		c.open.Add(-1)
	}
	return c.Conn.Close()
}

// Whether a router reads post-quantum encryption depends on its build, so it is tested.
func TestReadsHybrid(t *testing.T) {
	without := simnet.I2PD260
	without.Ratchet.Hybrid = false
	faulty := simnet.I2PD260
	faulty.Ratchet.OneHybridReply = true
	for _, test := range []struct {
		name    string
		profile simnet.Profile
		want    error
	}{
		{"i2pd 2.60", simnet.I2PD260, nil}, {"built with an old OpenSSL", without, errNoHybrid}, {"i2pd 2.45", simnet.I2PD245, errNoHybrid},
		{"only its first reply is readable", faulty, errHybridReplies},
		{"Java I2P, which needs no tunnel between the two", simnet.JavaI2P, errLoopback},
	} {
		t.Run(test.name, func(t *testing.T) {
			inWorld(t, test.profile, nil, func(w *world) {
				began := time.Now()
				err := ReadsHybrid(w.t.Context(), RouterConfig{Dial: w.router.DialI2CP}, nil, w.frontend.log)
				if !errors.Is(err, test.want) {
					t.Errorf("said %v, want %v", err, test.want)
				}
				t.Logf("after %v: %v", time.Since(began), err)
			})
		})
	}
}

// A frontend tests it for each session, and reports the result to the balancers.
func TestHybridIsReported(t *testing.T) {
	var asked atomic.Int64
	inWorld(t, simnet.I2PD260, func(cfg *Config) {
		cfg.Hybrid = func(context.Context) bool { return asked.Add(1) == 1 }
	}, func(w *world) {
		reported := func() (hybrid bool) {
			w.leader.set(func() { hybrid = len(w.leader.pools) > 0 && w.leader.pools[len(w.leader.pools)-1].GetHybrid() })
			return hybrid
		}
		w.until("it is told", reported)
		w.router.Kill()
		w.router.Restart()
		w.until("it asks again", func() bool { return asked.Load() == 2 })
		w.untilServing()
		if reported() || w.frontend.Status().Hybrid {
			t.Error("the result from before the restart still counts")
		}
	})
}

// look returns the answer to a balancer's request for a lookup.
func (w *world) look(id uint64) *controlpb.LookReply {
	w.t.Helper()
	before := w.leader.count(func() int { return len(w.leader.looks) })
	w.leader.send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Look{Look: &controlpb.Look{Id: id}}})
	w.within(lookupTimeout+time.Second, "it answers", func() bool { return w.leader.count(func() int { return len(w.leader.looks) }) > before })
	var got *controlpb.LookReply
	w.leader.set(func() { got = w.leader.looks[before] })
	if got.GetId() != id {
		w.t.Errorf("the answer is to question %d, want %d", got.GetId(), id)
	}
	return got
}

// The lookup is in the netDB and not in the router's own store: an unpublished LeaseSet is not
// found, also by Java I2P.
func TestLookupInTheNetDB(t *testing.T) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.JavaI2P} {
		for _, published := range []bool{true, false} {
			inPreparedWorld(t, profile, func(w *world, cfg *Config) {
				w.publishes(cfg, published)
			}, func(w *world) {
				w.untilPublished(published)
				if got := w.look(3); got.GetFound() != published || got.GetError() != "" {
					t.Errorf("%s, published %v: %v", profile.Name, published, got)
				}
			})
		}
	}
}

// Java I2P up to 2.3 also finds the LeaseSets of its own clients, so its lookups prove nothing.
func TestLookupByARouterThatSharesItsStore(t *testing.T) {
	inPreparedWorld(t, simnet.JavaI2P23, func(w *world, cfg *Config) {
		w.publishes(cfg, false)
	}, func(w *world) {
		w.untilServing()
		if got := w.look(3); got.GetFound() || got.GetError() == "" {
			t.Errorf("it looked: %v", got)
		}
		w.leader.send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Probe{Probe: &controlpb.Probe{Id: 4}}})
		w.within(2*time.Minute, "it replies", func() bool { return w.leader.count(func() int { return len(w.leader.probes) }) == 1 })
		w.leader.set(func() {
			if got := w.leader.probes[0]; got.GetDontPublishInverted() || got.GetError() == "" {
				t.Errorf("the probe says %v", got)
			}
		})
	})
}

// A lookup that was not possible does not count as a failed one.
func TestLookupWithoutARouter(t *testing.T) {
	var hangs atomic.Bool
	inPreparedWorld(t, simnet.I2PD245, func(w *world, cfg *Config) {
		dial := cfg.Router.Dial
		cfg.Router.Dial = func(ctx context.Context) (net.Conn, error) {
			if hangs.Load() {
				<-ctx.Done()
				return nil, context.Cause(ctx)
			}
			return dial(ctx)
		}
	}, func(w *world) {
		w.untilServing()
		w.router.Kill()
		if got := w.look(4); got.GetFound() || got.GetError() == "" {
			t.Errorf("without a router: %v", got)
		}
		w.router.Restart()
		w.untilServing()
		hangs.Store(true)
		if got := w.look(5); got.GetFound() || got.GetError() == "" || strings.Contains(got.GetError(), w.keys.Destination.Base32()) {
			t.Errorf("of a router that hangs: %v", got)
		}
	})
}
