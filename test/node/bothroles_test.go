package node_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// loneRouters are members and publishers, like the only I2CP router of each machine in a cluster.
var loneRouters = []string{memberA, memberB, publish}

func (w *testNetwork) loneRoutersConfig() onelease.Config {
	cfg := w.config()
	for i := range cfg.Routers {
		cfg.Routers[i].Member, cfg.Routers[i].Publisher, cfg.Routers[i].DontPublish = true, true, quirkOf(w.profile)
	}
	return cfg
}

// TestMembersThatPublish checks that healthy routers with both roles lose no request while their
// tunnels are replaced, whether or not another member has only one role.
func TestMembersThatPublish(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, allPublish := range map[string]bool{"all publish": true, "one does not publish": false} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD259, func(w *testNetwork) {
				cfg := w.loneRoutersConfig()
				cfg.Routers[1].Publisher = allPublish
				defer w.start(cfg)()
				requests := w.startRequester(false)
				requests.checkNoneLost("with healthy routers", 25*time.Minute)
			})
		})
	}
}

// TestSpareTakesOver kills the active one of three routers with both roles. A spare must take over,
// and keep its visitors when the router returns and when the leader changes.
func TestSpareTakesOver(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, c := range []struct {
		name      string
		published bool
		recovery  time.Duration
	}{
		{"visitors with LeaseSets", true, 10 * time.Second},
		{"browsers", false, 150 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD259, func(w *testNetwork) {
				balancers := testkit.Must(controlplane.StartLocal(w.ctx, controlplane.LocalConfig{Dir: w.t.TempDir(), Balancers: 3, Keys: w.keys, Logger: w.logger()}))
				defer balancers.Close()
				cfg := w.loneRoutersConfig()
				cfg.Dir = ""
				defer w.startSpec(cfg, func(spec *assembly.Spec) { spec.Balancers = balancers })()
				requests := w.startRequester(c.published)
				requests.checkNoneLost("at first", 130*time.Second) // routers do not replace younger sessions

				lost := w.network.Router(w.onlyListedRouter())
				lost.Kill()
				time.Sleep(c.recovery)
				lost.Restart()
				requests.checkNoneLost("after the loss and the router's return", time.Minute)
				active := w.onlyListedRouter()
				balancers.Leader().Kill()
				requests.checkNoneLost("after the leader's loss", 90*time.Second)
				if got := w.onlyListedRouter(); got != active || got == lost.Name() {
					w.t.Errorf("the new leader lists router %s, want %s, which replaced %s", got, active, lost.Name())
				}
			})
		})
	}
}

// onlyListedRouter returns the one router whose tunnels are in the netDB.
func (w *testNetwork) onlyListedRouter() string {
	w.t.Helper()
	var listed []string
	for _, name := range loneRouters {
		if w.listedTunnels(name) > 0 {
			listed = append(listed, name)
		}
	}
	if len(listed) != 1 {
		w.t.Fatalf("listed routers = %q, want one", listed)
	}
	return listed[0]
}

// A requester makes each visitor open a stream to the echo service at regular intervals.
type requester struct{ w *testNetwork }

const (
	echoInterval = 5 * time.Second
	echoTimeout  = 20 * time.Second
)

// startRequester adds visitors, and returns once each has been served.
func (w *testNetwork) startRequester(published bool) requester {
	w.t.Helper()
	r := requester{w}
	w.addStreamRemotes(4, w.profile, published)
	time.Sleep(time.Minute) // all routers get their tunnels
	for _, visitor := range w.remotes {
		w.until(2*time.Minute, "a visitor is served", func() bool { return r.echo(visitor) == nil })
	}
	return r
}

// checkNoneLost sends requests for the given duration, and waits for their results.
func (r requester) checkNoneLost(when string, duration time.Duration) {
	r.w.t.Helper()
	var sent, lost atomic.Int64
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(echoInterval) {
		for _, visitor := range r.w.remotes {
			sent.Add(1)
			r.w.visitors.Go(func() {
				if r.echo(visitor) != nil {
					lost.Add(1)
				}
			})
		}
	}
	r.w.visitors.Wait()
	if lost.Load() > 0 {
		r.w.t.Errorf("%d of %d requests lost %s, want 0", lost.Load(), sent.Load(), when)
	}
}

func (r requester) echo(visitor *simnet.Remote) error {
	ctx, cancel := context.WithTimeout(r.w.ctx, echoTimeout)
	defer cancel()
	conn, err := visitor.Stack().Dial(ctx, streaming.NewRemote(r.w.keys.Destination), 0, 0)
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := conn.Write([]byte{1}); err != nil {
		return err
	}
	_, err = io.ReadFull(conn, make([]byte, 1))
	return err
}
