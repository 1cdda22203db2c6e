//go:build linux

package wan

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/test/wan/netem"
)

// This file maps netprofile.Public to a network of real routers. DESIGN.md explains the mapping.

const (
	// closeHopDelay makes a round trip without a detour about as short as the profile's shortest.
	closeHopDelay = 5 * ms
	// linkOverhead is the bytes on a link for each byte of a message, with the headers of tunnels, NTCP2 and TCP.
	linkOverhead = 1.1
	// fragmentsPerMessage is the number of tunnel messages that a full streaming packet fills.
	fragmentsPerMessage = 2
)

// buildPreload compiles the library that every i2pd of the public profile loads.
func (w *testNetwork) buildPreload() {
	library := w.path("public.so")
	if out, err := exec.Command("gcc", "-shared", "-fPIC", "-o", library, "testdata/public.c").CombinedOutput(); err != nil {
		w.tb.Fatalf("gcc: %v: %s", err, out)
	}
	w.i2pdEnv = []string{"LD_PRELOAD=" + library}
}

// makeLossy makes hops lose tunnel messages, so that two tunnels together lose the profile's share of full packets.
func (w *testNetwork) makeLossy(hops []*node) {
	loss := netprofile.Public().Loss / (2 * netprofile.HopsPerTunnel * fragmentsPerMessage)
	env := append([]string{fmt.Sprint("TUNNEL_LOSS=", loss)}, w.i2pdEnv...)
	for _, hop := range hops {
		hop.launch = func() error { return hop.router.StartWith(env) }
	}
}

// A circumstance is the distance and the speed of one visitor.
type circumstance struct {
	roundTrip time.Duration
	rate      float64 // of each tunnel, in bytes per second
}

// drawCircumstances returns n visitors of the public profile, in a random order.
func drawCircumstances(n int, random *rand.Rand) []circumstance {
	profile := netprofile.Public()
	roundTrips, rates := evenQuantiles(n, random, profile.DrawRoundTrip), evenQuantiles(n, random, profile.DrawRate)
	all := make([]circumstance, n)
	for i := range all {
		all[i] = circumstance{roundTrips[i], rates[i]}
	}
	return all
}

// evenQuantiles returns n evenly spaced quantiles of a distribution, shuffled. Unlike n draws, they
// always have its tails.
func evenQuantiles[T cmp.Ordered](n int, random *rand.Rand, draw func(*rand.Rand) T) []T {
	const drawsEach = 1000
	draws := make([]T, n*drawsEach)
	for i := range draws {
		draws[i] = draw(random)
	}
	slices.Sort(draws)
	var quantiles []T
	for _, i := range random.Perm(n) {
		quantiles = append(quantiles, draws[i*drawsEach+drawsEach/2])
	}
	return quantiles
}

// detour returns what lies between the visitor and each of its neighbours, which stand for its tunnels.
// Each has the visitor's speed, and its own jitter and pauses.
func (c circumstance) detour(seed uint64) netem.Detour {
	profile := netprofile.Public()
	profile.RoundTrip = c.roundTrip - netprofile.MinRoundTrip
	profile.Spread, profile.RedrawInterval = 0, 0
	// The hops lose messages. A Path with a rate would drop packets too, so the queues are kept here.
	profile.Loss, profile.Rate, profile.SlowShare = 0, 0, 0

	type neighbour struct {
		path            *netprofile.Path
		inFree, outFree time.Duration // when the queues will be empty
	}
	neighbours, epoch := map[netip.Addr]*neighbour{}, time.Unix(0, 0)
	return func(peer netip.Addr, inbound bool, now time.Duration, size int) time.Duration {
		n := neighbours[peer]
		if n == nil {
			n = &neighbour{path: profile.NewPath(seed<<8|uint64(peer.As4()[1]), epoch)}
			neighbours[peer] = n
		}
		free, pass := &n.outFree, n.path.ToSite
		if inbound {
			free, pass = &n.inFree, n.path.ToVisitor
		}
		*free = max(*free, now) + time.Duration(float64(size)/(c.rate*linkOverhead)*float64(time.Second))
		arrival, _ := pass(epoch.Add(*free), size) // this profile loses nothing
		return arrival.Sub(epoch)
	}
}

func TestFewVisitorsHaveTheProfile(t *testing.T) {
	const visitors = 30
	profile := netprofile.Public()
	var roundTrips []float64
	slow := 0
	for _, c := range drawCircumstances(visitors, rand.New(rand.NewPCG(1, 1))) {
		roundTrips = append(roundTrips, c.roundTrip.Seconds())
		if c.rate < profile.Rate {
			slow++
		}
	}
	slices.Sort(roundTrips)
	if got := quantile(roundTrips, 0.5); math.Abs(got-profile.RoundTrip.Seconds()) > 0.05 {
		t.Errorf("median round trip = %.2f s, want %v", got, profile.RoundTrip)
	}
	if got := math.Log(quantile(roundTrips, 0.84) / quantile(roundTrips, 0.5)); math.Abs(got-profile.Spread) > 0.05 {
		t.Errorf("spread = %.2f, want %v", got, profile.Spread)
	}
	if want := int(math.Round(visitors * profile.SlowShare)); slow != want {
		t.Errorf("%d slow visitors, want %d", slow, want)
	}
}

func TestDetourHasTheDistanceAndTheSpeed(t *testing.T) {
	c := circumstance{roundTrip: 3 * time.Second, rate: 10 * kB}
	var roundTrips, transfers []float64
	for seed := range uint64(101) {
		detour, peer := c.detour(seed), netip.MustParseAddr("30.1.0.1")
		roundTrips = append(roundTrips, detour(peer, true, detour(peer, false, 0, 0), 0).Seconds())
		transfers = append(transfers, (detour(peer, true, time.Hour, 100*kB*linkOverhead) - time.Hour).Seconds())
	}
	added := (c.roundTrip - netprofile.MinRoundTrip + netprofile.Public().Jitter).Seconds()
	if got := medianOf(roundTrips); math.Abs(got-added) > 0.1 {
		t.Errorf("median of the added round trip = %.2f s, want %.2f", got, added)
	}
	if got, want := medianOf(transfers), 10+added/2; math.Abs(got-want) > 0.1 {
		t.Errorf("median time of 100 kB = %.2f s, want %.2f", got, want)
	}
}
