package replication

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/test/testkit"
)

// A distantConn delays each write.
type distantConn struct {
	net.Conn
	delay time.Duration
}

func (c distantConn) Write(b []byte) (int, error) {
	time.Sleep(c.delay)
	return c.Conn.Write(b)
}

// startGroup runs the agents of some machines in virtual time, with a stand-in for the balancers that keeps the first chosen.
// It returns that machine's Agent once all have their votes.
func startGroup(t *testing.T, roundTrip time.Duration, names ...string) *Agent {
	agents := map[string]*Agent{}
	dial := func(_ context.Context, machine string) (net.Conn, error) {
		near, far := net.Pipe()
		go agents[machine].Accept(distantConn{far, roundTrip})
		return near, nil
	}
	t.Cleanup(func() { time.Sleep(roundTrip) }) // for the last writes
	for _, name := range names {
		agents[name] = New(Config{Dir: t.TempDir(), Dial: dial, Logger: slog.New(slog.DiscardHandler)})
		t.Cleanup(agents[name].Close)
	}

	state := controlpb.Group_STATE_FOUNDING
	isVoter := func(m *controlpb.GroupMember) bool { return m.GetVoter() }
	for range 1000 {
		group := &controlpb.Group{Number: 1, Id: 1, State: state, Service: "app", Hosts: names, Eligible: names[:1]}
		for i, name := range slices.Backward(names) {
			live := fence.LiveCopy{Place: fence.Elsewhere, Copy: 1, Group: group, Self: name, Backends: names, HasPermit: true}
			if i == 0 {
				live.Place = fence.Here
			}
			verdict, report := agents[name].Follow(Facts{LiveCopy: live, Wanted: "app", HasStopped: true, ShowsLiveCopy: true})
			if report.GetTerm() > 0 {
				state = controlpb.Group_STATE_FORMED
			}
			members := report.GetMembers()
			if verdict == Run && len(members) == len(names) && !slices.ContainsFunc(members, func(m *controlpb.GroupMember) bool { return !isVoter(m) }) {
				return agents[name]
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatal("the group has not formed")
	return nil
}

func TestReplyHidesTheDistance(t *testing.T) {
	for name, c := range map[string]struct {
		machines  []string
		roundTrip time.Duration
	}{
		"one machine":   {[]string{"east"}, 0},
		"three nearby":  {[]string{"east", "north", "west"}, time.Millisecond},
		"three at 30ms": {[]string{"east", "north", "west"}, 30 * time.Millisecond},
		"three at 90ms": {[]string{"east", "north", "west"}, 90 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := plugindata.Of(startGroup(t, c.roundTrip, c.machines...).config.Dir, "app")
				timeReply := func() time.Duration {
					began := time.Now()
					testkit.Check(t, store.Keeper().Await(t.Context()))
					return time.Since(began)
				}

				for i := range 5 {
					testkit.Check(t, os.WriteFile(filepath.Join(store.Data(), "book"), []byte{byte(i)}, 0o600))
					if got := timeReply(); got != replyStep {
						t.Errorf("a reply after a write has waited %v, want %v", got, replyStep)
					}
					if got := timeReply(); got != 0 {
						t.Errorf("a reply without a write has waited %v, want no time", got)
					}
				}
			})
		})
	}
}

// The key may return before the group is dissolved. An earlier sync then lacks the writes since.
func TestEachDissolutionSyncsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := startGroup(t, 0, "east")
		facts := a.currentFacts()
		for _, wanted := range []string{"app", "", "app", ""} {
			facts.Wanted = wanted
			if _, report := a.Follow(facts); wanted == "" && report.GetSynced() {
				t.Error("the checkout counts as synced before any sync, want false")
			}

			time.Sleep(time.Second)
			if _, report := a.Follow(facts); report.GetSynced() != (wanted == "") {
				t.Errorf("synced = %t while %q is wanted, want the opposite", report.GetSynced(), wanted)
			}
		}
	})
}
