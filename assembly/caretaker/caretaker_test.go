package caretaker

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// These tests check each rule by itself, with a netDB that answers as the test wishes. Package test/faults has whole machines.

// A scene is an outage that has just begun. The last leader has published five minutes ago.
type scene struct {
	*renewal
	t    *testing.T
	keys *i2p.Keys

	issued     ledger.Destination
	generation uint64
	hasLeader  bool
	clockError time.Duration // from a minute on, no router confirms the time

	entry       []byte // the netDB's answer; nil for none
	lookupDelay time.Duration
	lookups     int
}

func runScene(t *testing.T, name string, test func(*scene)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := &scene{t: t, keys: testkit.Keys(t), generation: 1}
			last := s.store(time.Now().Add(-5*time.Minute), 5*time.Minute)
			s.issued = ledger.Destination{Epoch: 7, LastPublished: uint32(last.Published.Unix())}
			s.issued.Merged.Expires = uint32(last.Expires.Unix())

			c := New(Config{
				Keys:      s.keys,
				State:     s.state,
				HasLeader: func() bool { return s.hasLeader },
				WallClock: func() time.Time { return time.Now().Add(s.clockError) },
				Log:       slog.New(slog.DiscardHandler),
			})
			s.begin(c, Tenure{Generation: 1, Number: 7})
			test(s)
		})
	})
}

// begin starts an outage, which replaces the scene's.
func (s *scene) begin(c *Caretaker, tenure Tenure) {
	o := newOutage(s.t.Context(), c, tenure)
	s.t.Cleanup(o.close)
	o.lookUp = s.answer
	o.isConfirmed = func(now time.Time) bool { return time.Until(now).Abs() < time.Minute }
	s.renewal = o.newRenewal(func() {})
}

func (s *scene) state() *ledger.State {
	return &ledger.State{Generation: s.generation, Destinations: map[i2p.Hash]ledger.Destination{s.keys.Destination.Hash(): s.issued}}
}

func (s *scene) answer(context.Context, i2p.Hash) ([]byte, error) {
	s.lookups++
	time.Sleep(s.lookupDelay)
	if s.entry == nil {
		return nil, i2p.ErrNotFound
	}
	return s.entry, nil
}

// draft returns a LeaseSet whose only lease has that long left.
func draft(tunnel uint32, left time.Duration) *i2p.LeaseSet2 {
	return &i2p.LeaseSet2{
		Keys:   []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}},
		Leases: []i2p.Lease{{Tunnel: tunnel, End: time.Now().Add(left)}},
	}
}

// store puts a leader's LeaseSet into the netDB.
func (s *scene) store(published time.Time, left time.Duration) *i2p.LeaseSet2 {
	ls := draft(1, left)
	ls.Destination = s.keys.Destination
	ls.Published = published
	ls.Expires = time.Now().Add(left)
	s.entry = testkit.Must(ls.Sign(s.keys))
	return ls
}

// renewLeaseSet signs a LeaseSet, and stores it.
func (s *scene) renewLeaseSet() (*i2p.LeaseSet2, error) {
	ls, err := s.sign(s.t.Context(), draft(2, 10*time.Minute))
	if err != nil {
		return nil, err
	}
	s.entry = ls.Bytes
	return ls.LeaseSet2, nil
}

func (s *scene) expect(want error) {
	s.t.Helper()
	if _, err := s.renewLeaseSet(); !errors.Is(err, want) {
		s.t.Fatalf("a signature returned %v, want %v", err, want)
	}
}

func TestEachSignatureNeedsALookup(t *testing.T) {
	runScene(t, "for an hour", func(s *scene) {
		for i := 1; i <= 30; i++ {
			s.expect(nil)
			if s.lookups != i {
				s.t.Fatalf("%d signatures took %d lookups, want one each", i, s.lookups)
			}
			time.Sleep(2 * time.Minute)
		}
		if n := len(s.history.own); n > 12 {
			s.t.Errorf("the history has %d LeaseSets, want only those that a floodfill may return", n)
		}
	})
}

func TestPassingObstacles(t *testing.T) {
	for name, c := range map[string]struct {
		apply func(*scene)
		want  error
	}{
		"no answer":        {func(s *scene) { s.entry = nil }, i2p.ErrNotFound},
		"an expired entry": {func(s *scene) { s.store(time.Now().Add(-9*time.Minute), -time.Second) }, errOnlyExpired},
		"a leader":         {func(s *scene) { s.hasLeader = true }, ErrLeader},
		"a clock ahead":    {func(s *scene) { s.clockError = time.Minute }, errWrongClock},
		"a clock behind":   {func(s *scene) { s.clockError = -time.Minute }, errWrongClock},
	} {
		runScene(t, name, func(s *scene) {
			entry := s.entry
			c.apply(s)
			s.expect(c.want)

			s.entry = entry
			s.hasLeader = false
			s.clockError = 5 * time.Second
			s.expect(nil)
		})
	}
}

func TestCorrectedClock(t *testing.T) {
	for _, clockError := range []time.Duration{-time.Hour, -90 * time.Second, 90 * time.Second, time.Hour} {
		runScene(t, clockError.String(), func(s *scene) {
			s.clockError = clockError
			s.begin(s.Caretaker, s.tenure)
			entry := s.entry
			s.entry = nil // the network rejects the routers
			if _, err := s.renewLeaseSet(); err == nil {
				s.t.Fatal("a LeaseSet was signed with the wrong clock")
			}

			time.Sleep(30 * time.Second)
			s.clockError = 0
			s.entry = entry
			ls, err := s.renewLeaseSet()
			if err != nil || !ls.Published.Equal(time.Now().Add(-dateLag)) {
				s.t.Errorf("LeaseSet after the correction = %+v, %v; want one dated by the corrected clock", ls, err)
			}
		})
	}

	runScene(t, "it shows that the LeaseSet has expired", func(s *scene) {
		s.clockError = -time.Hour
		s.begin(s.Caretaker, s.tenure)
		time.Sleep(6 * time.Minute)
		s.clockError = 0
		s.expect(errExpired)
	})
}

func TestLastingObstacles(t *testing.T) {
	for name, c := range map[string]struct {
		apply func(*scene)
		want  error
	}{
		"a successor's LeaseSet": {func(s *scene) { s.store(time.Now(), 10*time.Minute) }, errSuperseded},
		"another owner":          {func(s *scene) { s.issued.Epoch++ }, errNotOwner},
		"a state that lags":      {func(s *scene) { s.issued.Epoch-- }, errNotOwner},
		"a restore":              {func(s *scene) { s.generation++ }, errNotOwner},
		"privacy":                {func(s *scene) { s.issued.Privacy.Revision = 1 }, ErrPrivate},
		"one-at-a-time":          {func(s *scene) { s.issued.Choice.Machines = []string{"m1"} }, ErrOneAtATime},
		"a pause in the lookup":  {func(s *scene) { s.lookupDelay = 15 * time.Minute }, errExpired},
	} {
		runScene(t, name, func(s *scene) {
			before := *s
			c.apply(s)
			s.expect(c.want)

			*s = before
			s.expect(c.want)
			if s.wait() {
				s.t.Error("the outage allows a further renewal")
			}
			s.forward(nil, func(*controlpb.ToRouter) { s.t.Error("a message of the planner has reached a router") })
		})
	}
}

func TestStoppedRenewalSignsNothing(t *testing.T) {
	runScene(t, "a leader has taken a router during the lookup", func(s *scene) {
		s.lookupDelay = 2 * time.Second
		time.AfterFunc(time.Second, func() { s.stop(ErrLeader) })
		s.expect(ErrLeader)
		if s.ServesAlone() {
			s.t.Error("the Caretaker serves alone after its renewal has stopped")
		}
	})
}

func TestOwnersLeaseSetIsKnown(t *testing.T) {
	runScene(t, "although the state lags", func(s *scene) {
		s.store(time.Now().Add(-time.Second), 10*time.Minute)
		tenure := s.tenure
		tenure.LeaseSet = s.entry
		s.begin(s.Caretaker, tenure)
		s.expect(nil)
	})
}

// TestOlderSuccessorIsNoticed has a floodfill that has missed the Caretaker's LeaseSets, but not a successor's.
func TestOlderSuccessorIsNoticed(t *testing.T) {
	for name, lag := range map[string]time.Duration{"with an earlier date": time.Second, "with the same date": 0} {
		runScene(t, name, func(s *scene) {
			time.Sleep(time.Minute)
			own := testkit.Must(s.renewLeaseSet())
			s.store(own.Published.Add(-lag), 9*time.Minute)
			s.expect(errSuperseded)
		})
	}
}

func TestDates(t *testing.T) {
	runScene(t, "they lag, and rise", func(s *scene) {
		for i := range time.Duration(3) {
			want := time.Now().Add(-dateLag + i*time.Second)
			if ls := testkit.Must(s.renewLeaseSet()); !ls.Published.Equal(want) || time.Until(ls.Expires) != 10*time.Minute {
				s.t.Errorf("LeaseSet %d lasts from %v to %v, want from %v for ten more minutes", i, ls.Published, ls.Expires, want)
			}
		}
	})
	runScene(t, "none is ahead", func(s *scene) {
		s.issued.LastPublished = uint32(time.Now().Unix())
		s.expect(errAhead)
		time.Sleep(time.Second)
		s.expect(nil)
	})
	runScene(t, "none lasts too long", func(s *scene) {
		ls := testkit.Must(s.sign(s.t.Context(), draft(2, i2p.MaxLeaseSetLife)))
		if lifetime := ls.Expires.Sub(ls.Published); lifetime != i2p.MaxLeaseSetLife {
			s.t.Errorf("the LeaseSet lasts %v, want %v", lifetime, i2p.MaxLeaseSetLife)
		}
	})
}

func TestShortLeaseSetKeepsTheWitness(t *testing.T) {
	runScene(t, "unless it is the longer one", func(s *scene) {
		if _, err := s.sign(s.t.Context(), draft(2, time.Minute)); err != errShortLeases {
			s.t.Errorf("a LeaseSet that floodfills would delete: %v, want %v", err, errShortLeases)
		}
		time.Sleep(270 * time.Second)
		if _, err := s.sign(s.t.Context(), draft(2, time.Minute)); err != nil {
			s.t.Errorf("a LeaseSet that outlasts the site's: %v, want a signature", err)
		}
	})
}

func TestWait(t *testing.T) {
	for name, c := range map[string]struct {
		disturb func(s *scene, on bool)
		want    time.Duration
	}{
		"undisturbed":           {func(*scene, bool) {}, waitTime},
		"failures do not count": {func(s *scene, on bool) { s.clockError = map[bool]time.Duration{true: time.Hour}[on] }, waitTime + 2*lookupInterval},
		"a leader restarts it":  {func(s *scene, on bool) { s.hasLeader = on }, waitTime + 4*lookupInterval},
	} {
		runScene(t, name, func(s *scene) {
			start := time.Now()
			s.lookUp = func(ctx context.Context, key i2p.Hash) ([]byte, error) {
				c.disturb(s, s.lookups == 2 || s.lookups == 3)
				return s.answer(ctx, key)
			}
			if !s.wait() || time.Since(start) != c.want {
				s.t.Errorf("the wait ended after %v, want a permission after %v", time.Since(start), c.want)
			}
		})
	}
}
