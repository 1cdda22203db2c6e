package released_test

import (
	"testing"

	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router/link"
)

// TestErrorCodes checks the errors whose text is their code in a protocol between processes. The
// releases compare these texts, so they cannot be reworded.
func TestErrorCodes(t *testing.T) {
	for err, want := range map[error]string{
		i2p.ErrUnsupported:   "unsupported",
		host.ErrRecovered:    "a service has recovered from repeated failures",
		link.ErrNotNeeded:    "no tunnel was needed",
		link.ErrTakenOver:    "another client has taken over the Destination's tunnels",
		leaseplan.ErrPending: "the netDB has not confirmed the current LeaseSet yet",
		revoke.ErrRemoved:    "was removed from the cluster: it can join again with a new invitation",
		ctlwire.ErrDirect: "the router connects to the network directly, which exposes a site that otherwise hides behind edges: " +
			"give it an edge, or confirm it with --allow-direct or AllowDirect",
	} {
		if got := err.Error(); got != want {
			t.Errorf("error code = %q, want %q", got, want)
		}
	}
}
