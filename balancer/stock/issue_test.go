package stock

import (
	"context"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/leasesigning"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
	"github.com/onelease/onelease/test/testkit"
)

// An idleStore is an empty state that ignores commands.
type idleStore struct {
	state ledger.State
}

func (s *idleStore) State() *ledger.State { return &s.state }

func (*idleStore) Apply(context.Context, *statepb.Command) (ledger.Result, error) {
	return ledger.Result{Term: 1}, nil
}

// BenchmarkMergeAndSign measures creating a published LeaseSet, without the commit. It chooses 16
// leases from 100 routers with 16 tunnels each, builds the LeaseSet and signs it.
func BenchmarkMergeAndSign(b *testing.B) {
	keys := testkit.Keys(b)
	signer := leasesigning.New(leasesigning.Config{Keys: keys, Store: &idleStore{}}, epochStart)
	leader := New(Config{Keys: keys, Issuer: signer}, Policy{Timing: defaultTiming})

	var pools []pool
	for router := range 100 {
		pools = append(pools, poolOf(router, i2p.MaxLeases, 5*time.Minute))
	}

	for turn := 0; b.Loop(); turn++ {
		d := pendingLeaseSet{
			leases:   chooseLeases(pools, epochStart, minLeaseLifetime, turn),
			lifetime: leader.policy.MergedLife,
			types:    leader.typesOf(false),
		}
		if _, err := leader.issue(b.Context(), []pendingLeaseSet{d}, epochStart); err != nil {
			b.Fatal(err)
		}
	}
}
