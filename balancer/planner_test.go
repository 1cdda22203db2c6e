package balancer

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/stock"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
	"github.com/onelease/onelease/test/testkit"
)

// A hookedStore calls afterApply after each commit.
type hookedStore struct {
	Store
	afterApply func()
}

func (s *hookedStore) Apply(ctx context.Context, command *statepb.Command) (ledger.Result, error) {
	defer s.afterApply()
	return s.Store.Apply(ctx, command)
}

// TestStepDownDuringAttach ends the leadership between the commit of a frontend's roles and its attachment.
// The stream would otherwise stay open at a balancer that no longer leads.
func TestStepDownDuringAttach(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		w.stop()
		cfg := w.b.cfg
		cfg.Store = &hookedStore{Store: w.store, afterApply: func() { w.b.stepDown() }}
		w.start(cfg)

		_, err := w.tryAttach(&controlpb.Hello{Name: "m", Member: true})
		if !errors.Is(err, stock.ErrSteppedDown) {
			t.Errorf("attach = %v, want ErrSteppedDown", err)
		}
		if got := w.b.Status().GetFrontends(); len(got) > 0 {
			t.Errorf("frontends after stepping down = %v, want none", got)
		}
	})
}

// TestFirstFrontendSelectsThePlanner checks that each kind of router keeps the other out, and that an unused
// Fleet does not.
func TestFirstFrontendSelectsThePlanner(t *testing.T) {
	onStock := &controlpb.Hello{Name: "m", Member: true}
	onOnelease := &controlpb.Hello{Name: "r", Own: true}
	for first, second := range map[*controlpb.Hello]*controlpb.Hello{onStock: onOnelease, onOnelease: onStock} {
		inBubble(t, Policy{}, func(w *fixture) {
			testkit.Must(w.b.Fleet())
			c := w.attachWith(first)
			defer c.session.Detach()

			if _, err := w.tryAttach(second); status.Code(err) != codes.FailedPrecondition {
				t.Errorf("attach of %v after %v = %v, want FailedPrecondition", second, first, err)
			}
			if s := w.b.Status(); s.GetOwnRouters() != first.GetOwn() || len(s.GetFrontends()) != 1 || !s.GetLeader() {
				t.Errorf("status after %v = %v, want a leader with that frontend", first, s)
			}
		})
	}
}

// TestRetireFollowsTheRouters checks that a successor must leave a gap in the dates only while a router that
// cannot stop publishing is known.
func TestRetireFollowsTheRouters(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*fixture)
		wantGap bool
	}{
		"attached":             {func(*fixture) {}, true},
		"after an election":    {(*fixture).replaceLeader, true},
		"forgotten":            {func(w *fixture) { testkit.Check(w.t, w.b.Forget("a")) }, false},
		"no longer both":       {func(w *fixture) { w.attach("a", true, false) }, false},
		"after the leadership": {func(w *fixture) { w.stop() }, false},
	} {
		inBubble(t, Policy{}, func(w *fixture) {
			router := w.attach("a", true, true)
			router.report(1, 3, true)
			last := router.installed().Published

			c.change(w)
			gap := w.b.Retire(last).Sub(last)
			if hasGap := gap >= 30*time.Second; hasGap != c.wantGap {
				t.Errorf("%s: the successor's date is %v after the last, want a gap of 30s = %v", name, gap, c.wantGap)
			}
		})
	}
}

// TestDetachedClockDoesNotCount checks that only attached frontends vote on the time.
func TestDetachedClockDoesNotCount(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		attach := func(name string, offset time.Duration) *testFrontend {
			return w.attachWith(&controlpb.Hello{Name: name, Member: true, ClockMs: time.Now().Add(offset).UnixMilli()})
		}
		attach("a", 0).session.Detach()
		attach("b", time.Hour)

		if offset := time.Until(w.b.issuer.Date(time.Now())); offset.Round(time.Second) != time.Hour {
			t.Errorf("clock offset = %v, want that of the attached frontend, 1h", offset)
		}
	})
}
