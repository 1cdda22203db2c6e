package controlplane

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
)

func TestOutageLog(t *testing.T) {
	var out strings.Builder
	log, start := slog.New(slog.NewTextHandler(&out, nil)), time.Unix(1_800_000_000, 0)
	list := &nodepb.NodeList{Destinations: []*nodepb.Destination{{Name: "default", Expires: start.Unix() + 500}, {Name: "blog", Owner: "web", Expires: start.Unix() + 30}}}
	var outage outageLog
	for second := range 40 {
		outage.continues(log, func() *nodepb.NodeList { return list }, start.Add(time.Duration(second)*time.Second))
	}
	outage.end(log)
	outage.end(log)
	hint := fmt.Sprintf(" hint=%q", roster.RecoveryHint)
	want := []string{
		`site will expire by this time at the latest, unless the others have a majority" destination=blog expires=2027-01-15T08:00:30.000Z left=25s needs-backend=web` + hint,
		`the last known LeaseSet has expired, so the site is down unless the others have a majority" destination=blog expired=2027-01-15T08:00:30.000Z` + hint,
		`majority of the balancers restored"`,
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != len(want) {
		t.Fatalf("log = %q, want %d lines", lines, len(want))
	}
	for i, line := range lines {
		if !strings.HasSuffix(line, want[i]) {
			t.Errorf("line %d = %q, want the suffix %q", i, line, want[i])
		}
	}
}

func TestLeadersListReplacesALaggingState(t *testing.T) {
	leaders := &nodepb.Destination{Address: "a", Expires: 200, Exclusive: true, Owner: "north"}
	l := &nodeList{hadLeader: true, views: views{balancer: &nodepb.NodeList{Destinations: []*nodepb.Destination{leaders}}}}
	current := &nodepb.Destination{Address: "a", Expires: 200, Owner: "west"}
	unlisted := &nodepb.Destination{Address: "b", Expires: 100}

	for stored, want := range map[*nodepb.Destination]*nodepb.Destination{
		{Address: "a", Expires: 100, Owner: "east"}: leaders,
		proto.CloneOf(current):                      current,
		proto.CloneOf(unlisted):                     unlisted,
	} {
		l.dropOutdatedLocked(&nodepb.NodeList{Destinations: []*nodepb.Destination{stored}})
		if !proto.Equal(stored, want) {
			t.Errorf("Destination = %v, want %v", stored, want)
		}
	}
}
