package rolestatus

import (
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
)

// TestLostBackendsAdviceRemovesItsMachine guards against advice that leaves a lost machine's vote in the cluster.
func TestLostBackendsAdviceRemovesItsMachine(t *testing.T) {
	status := &controlpb.Status{Backends: []*controlpb.BackendStatus{{Name: "east"}}}
	const want = "onelease cluster remove east,"
	if got := backendsOf(status)[0].Error; !strings.Contains(got, want) {
		t.Errorf("advice for a lost backend = %q, want %q", got, want)
	}
}

func TestRemovalIsNoAdviceForTheOnlyCopy(t *testing.T) {
	status := &controlpb.Status{Backends: []*controlpb.BackendStatus{{Name: "east"}}, Data: &controlpb.Data{Chosen: "east"}}
	if got := backendsOf(status)[0].Error; strings.Contains(got, "remove") {
		t.Errorf("advice for the backend with the data = %q, want no removal", got)
	}
}
