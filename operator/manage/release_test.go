package manage

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/test/testkit"
)

func TestRolloutReportsBackendsThatAreDown(t *testing.T) {
	steps := testkit.Must(planSteps(&nodepb.NodeList{Nodes: []*nodepb.Node{
		{Role: "backend", Name: "k2", Destination: "default", State: nodepb.Node_STATE_DOWN},
		{Role: "backend", Name: "k1", Destination: "default", State: nodepb.Node_STATE_UP},
	}}, ""))
	steps[0].Result = StepReloaded
	if err := (&Release{Service: "site", Backends: steps}).Err(); err == nil || !strings.Contains(err.Error(), "backend k2 is down") {
		t.Errorf("error = %v, want one that names k2 as down", err)
	}
}
