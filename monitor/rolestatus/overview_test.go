package rolestatus

import (
	"testing"

	"github.com/onelease/onelease/monitor/admin"
)

func TestToleranceOfOneVoter(t *testing.T) {
	list, nodes := machines("a", "b")
	nodes["balancer b"].Voter = false
	want := "no further failure: only a votes, so the cluster depends on that machine"
	if got := AddCluster(&admin.Snapshot{}, list, now).Tolerance(); got != want {
		t.Errorf("tolerance = %q, want %q", got, want)
	}
}
