package replication

import (
	"testing"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/cluster/controlpb"
)

func TestHolderGivesWayOnlyForAReason(t *testing.T) {
	for _, c := range []struct {
		name                      string
		services, hosts, eligible []string
		givesWay                  bool
	}{
		{"eligible", []string{"notes"}, []string{"a", "b"}, []string{"a", "b"}, false},
		{"just reconnected", []string{"notes"}, []string{"b"}, []string{"b"}, false},
		{"drained", []string{"notes"}, []string{"b", "a"}, []string{"b"}, true},
		{"without the service", []string{"wiki"}, []string{"b"}, []string{"b"}, true},
	} {
		group := &controlpb.Group{Service: "notes", Hosts: c.hosts, Eligible: c.eligible}
		f := Facts{LiveCopy: fence.LiveCopy{Self: "a", Group: group}, OwnServices: c.services}
		if reason := f.whyIneligible(); (reason != "") != c.givesWay {
			t.Errorf("%s: reason = %q, want one: %t", c.name, reason, c.givesWay)
		}
	}
}
