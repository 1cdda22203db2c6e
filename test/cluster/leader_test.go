package cluster_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/test/switches"
)

// TestLeaderKilled repeatedly kills the leader of three balancers with SIGKILL, and then repeatedly
// transfers leadership. It measures the time until a frontend receives a LeaseSet from the next
// leader, and checks that requests and streams are unaffected.
func TestLeaderKilled(t *testing.T) {
	switches.SkipUnlessLong(t)
	rounds, maxMedian := 5, 10*time.Second
	if soak() {
		rounds, maxMedian = 20, 700*time.Millisecond
	}
	w := newWorld(t, newLoopback(t, balancers), 2)
	w.startTraffic()
	kills, transfers := w.measureFailovers(rounds, w.killLeader), w.measureFailovers(rounds, w.transfer)
	t.Logf("failover times after kill: %v, after transfer: %v", kills, transfers)
	sum := w.traffic.finishLossless()
	w.verifyHistory()
	t.Logf("SUMMARY leader killed: next leader's first LeaseSet after p50 %v, max %v in %d rounds; leadership transferred: p50 %v, max %v; %d requests, %d lost, %d streams broken, longest echo %v",
		median(kills), slices.Max(kills), rounds, median(transfers), slices.Max(transfers), sum.Sent, sum.Lost, sum.Broken, sum.Gap.Round(time.Millisecond))
	if median(kills) > maxMedian {
		t.Errorf("median time until the next leader signs = %v, want at most %v", median(kills), maxMedian)
	}
}

// measureFailovers applies depose to the leader count times, waiting for the cluster to settle
// before each round. It returns the time until the next leader signed a LeaseSet in each round.
func (w *world) measureFailovers(count int, depose func(leader *process) time.Time) (durations []time.Duration) {
	w.t.Helper()
	for range count {
		w.settle()
		w.awaitCurrentDates()
		lastToken, leader := w.history.highestToken(), w.leader()
		deposeTime := depose(leader)
		o := w.history.awaitTerm(w.t, lastToken, time.Minute)
		durations = append(durations, o.at.Sub(deposeTime).Round(time.Millisecond))
		if !leader.running() {
			leader.start()
		}
	}
	return durations
}

// maxDateLead is how far ahead of the clock LeaseSets may be dated when a leader is deposed. Each
// LeaseSet advances the date by a second, a new leader signs many in a burst, and non-urgent
// LeaseSets are delayed while the lead exceeds 30 s.
const maxDateLead = 20 * time.Second

// awaitCurrentDates waits until LeaseSet dates are close enough to the clock that the next leader
// can sign immediately.
func (w *world) awaitCurrentDates() {
	w.t.Helper()
	w.until(2*time.Minute, "LeaseSets are dated near the clock", func() bool {
		a, err := w.leader().queryState(false, queryTimeout)
		return err == nil && time.Until(time.Unix(int64(a.LastPublished), 0)) < maxDateLead
	})
}

func (w *world) killLeader(leader *process) time.Time {
	at := time.Now()
	leader.kill()
	return at
}

// transfer transfers leadership as an operator would. On a busy machine the reply may be that the
// outcome is unknown, in which case measureFailovers waits for the outcome.
func (w *world) transfer(leader *process) time.Time {
	w.t.Helper()
	at := time.Now()
	err := w.withBalancer(leader, func(ctx context.Context, b *controlplane.Conn) error {
		at = time.Now()
		_, err := b.Change(ctx, &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER})
		return err
	})
	if status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), "outcome unknown") {
		w.t.Log(err)
	} else if err != nil {
		w.t.Errorf("cannot transfer leadership: %v", err)
	}
	return at
}

// handOver transfers leadership to the given balancer.
func (w *world) handOver(to *process) error {
	return w.withLeader(func(ctx context.Context, leader *controlplane.Conn) error {
		_, err := leader.Change(ctx, &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER, Id: to.name})
		return err
	})
}

// settle waits until all balancers are running and follow one leader, and all frontends are
// attached to that leader.
func (w *world) settle() {
	w.t.Helper()
	w.until(2*time.Minute, "all balancers and frontends follow one leader", func() bool {
		leader := w.currentLeader()
		return leader != nil && w.allBalancersFollow(leader) && w.allFrontendsAttached(leader)
	})
}

func (w *world) allBalancersFollow(leader *process) bool {
	last, err := leader.queryState(true, queryTimeout)
	for _, p := range w.balancers {
		a, queryErr := p.queryState(false, queryTimeout)
		if err != nil || queryErr != nil || a.Leader != leader.name || a.LastSeq < last.LastSeq {
			return false
		}
	}
	return true
}

func (w *world) allFrontendsAttached(leader *process) bool {
	for _, name := range w.frontendNames() {
		if assembly.SiteOf(w.node).Frontend(name).Status().Balancer != leader.network.address(leader.number) {
			return false
		}
	}
	return true
}

func median(d []time.Duration) time.Duration {
	sorted := slices.Sorted(slices.Values(d))
	return sorted[len(sorted)/2]
}
