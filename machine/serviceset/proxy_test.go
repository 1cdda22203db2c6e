package serviceset

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
)

func TestStatusShowsWaitingRequests(t *testing.T) {
	set := testkit.Must(New(Config{Services: []Service{{Name: "web", Builtin: "echo"}}, Logger: slog.New(slog.DiscardHandler)}))
	defer set.Close()
	for _, waiting := range []int{0, 7} {
		unitNode{unit: set.current()[0]}.WatchQueue(func() int { return waiting })
		var snap admin.Snapshot
		set.Watch(&snap, nil)
		warns := slices.ContainsFunc(snap.Checks, func(c admin.Check) bool { return c.Name == "queue web" && !c.OK })
		if warns != (waiting > 0) {
			t.Errorf("checks with %d waiting requests = %+v, want a warning only if there are any", waiting, snap.Checks)
		}
	}
}
