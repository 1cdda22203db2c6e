package rollout

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/test/testkit"
)

// A countingMachine accepts every revision.
type countingMachine struct{ checks, adoptions atomic.Int32 }

func (h *countingMachine) Check(context.Context, *revision.Installed, bool) (Effects, error) {
	h.checks.Add(1)
	return Effects{}, nil
}

func (h *countingMachine) Adopt(context.Context, *revision.Installed, Terms) error {
	h.adoptions.Add(1)
	return nil
}

func (*countingMachine) Health() error      { return nil }
func (*countingMachine) Data() Data         { return Data{} }
func (*countingMachine) Withhold(error)     {}
func (*countingMachine) Settings() Settings { return nil }

// newAgent returns an Agent that has the files of a revision, but has never served it.
func newAgent(t *testing.T, follows bool) (*Agent, *countingMachine, Revision) {
	host, bundle := new(countingMachine), revision.NewBundle(`service = [{ builtin = "echo" }]`)
	a := testkit.Must(New(Config{Dir: t.TempDir(), Follows: follows, Machine: host, Log: slog.New(slog.DiscardHandler)}))
	digest := testkit.Must(bundle.Seal())
	testkit.Check(t, a.store.Fetch(t.Context(), digest, bundle.Send))
	return a, host, Revision{1, digest}
}

func TestOnlyFollowersAdopt(t *testing.T) {
	for follows, want := range map[bool]int32{false: 0, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			a, host, r := newAgent(t, follows)
			a.learn(Record{Seq: 2, Confirmed: r, LastNumber: 1})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			a.Run(ctx)
			if got := host.adoptions.Load(); got != want {
				t.Errorf("with Follows = %t, the Host has adopted %d revisions, want %d", follows, got, want)
			}
		})
	}
}

func TestOnlyFollowersCheck(t *testing.T) {
	for follows, want := range map[bool]int32{false: 0, true: 1} {
		a, host, r := newAgent(t, follows)
		_, err := a.check(t.Context(), checkRequest{Digest: r.Digest})
		if got := host.checks.Load(); got != want || (err == nil) != follows {
			t.Errorf("with Follows = %t, the Host has checked %d revisions, with error %v; want %d", follows, got, err, want)
		}
	}
}

func TestPlanHasOnlyFollowers(t *testing.T) {
	var p Plan
	testkit.Check(t, p.chooseMachines([]Report{{Name: "a", Follows: true}, {Name: "b"}}))
	if !slices.Equal(p.Trial.Machines, []string{"a"}) || len(p.Notes) != 1 {
		t.Errorf("machines = %q, notes = %q; want a, and a note about b", p.Trial.Machines, p.Notes)
	}
}

func TestLiveCopyComesLast(t *testing.T) {
	p := Plan{Trial: Trial{Machines: []string{"a", "b", "c"}}, Effects: []Effects{{PausesLiveCopy: true}, {}, {}}}
	p.orderMachines()
	if !slices.Equal(p.Trial.Machines, []string{"b", "c", "a"}) || !p.Effects[2].PausesLiveCopy || p.Trial.First != "a" {
		t.Errorf("plan = %+v, want a to come last, and still to add new sites", p)
	}
}

func TestLongFailureKeepsItsEnd(t *testing.T) {
	got := Record{}.revert("m1: %s; the restore failed", strings.Repeat("é", maxFailureLength)).Outcomes[0].Failure
	if len(got) > maxFailureLength || !strings.HasPrefix(got, "m1: ") || !strings.HasSuffix(got, "the restore failed") {
		t.Errorf("failure = %q, want its beginning and its end within %d bytes", got, maxFailureLength)
	}
}

func TestDataDecidesWhoBegins(t *testing.T) {
	p := Plan{Trial: Trial{Machines: []string{"a", "b", "c", "d"}}, Effects: []Effects{{}, {ListPlace: 2}, {ListPlace: 1}, {BringsData: true}}}
	p.orderMachines()
	if want := []string{"d", "c", "b", "a"}; !slices.Equal(p.Trial.Machines, want) {
		t.Errorf("order = %q, want %q", p.Trial.Machines, want)
	}
}

func TestRefusalNamesAnotherRelease(t *testing.T) {
	reports := []Report{{Name: "east", Release: release.Number}, {Name: "west"}}
	for name, want := range map[string]bool{"east": false, "west": true} {
		if err := blame(name, errors.New("unknown key"), reports); strings.Contains(err.Error(), "upgrade all machines") != want {
			t.Errorf("refusal of %s = %q, want advice to upgrade: %t", name, err, want)
		}
	}
}
