package observer

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/netsim"
)

var benchLosses = flag.Int("losses", 0, "lost machines in TestSoakLosses; make bench-observer sets 240")

const (
	// lossesPerSite are lossInterval apart, plus a random delay of up to lossJitter.
	lossesPerSite = 8
	lossInterval  = 13 * time.Minute
	lossJitter    = 4 * time.Minute
	// lossDowntime is how long a lost machine is off, and electionTime how long the site lacks a leader that was on it.
	lossDowntime = 150 * time.Second
	electionTime = 3 * time.Second
	// withdrawalWindow is how long an observer watches after leases have vanished. It includes the machine's return.
	withdrawalWindow = 5 * time.Minute
	// earliestRenewal bounds how long before its end the schedule replaces a lease.
	earliestRenewal = 100 * time.Second
	// lossPeers is the size of the network. The gateways, which need a large one, are not observed.
	lossPeers = 3000
)

// TestSoakLosses measures how well observers that see leases vanish distinguish the loss of one of three machines
// from the failed tunnels of a single router. The target applies to a reader of the netDB.
// balancer/fleet/DESIGN.md has the results.
func TestSoakLosses(t *testing.T) {
	if *benchLosses == 0 {
		t.Skip("takes 10 minutes: run make bench-observer")
	}
	rounds := max(folds, *benchLosses/lossesPerSite)
	n := newNetworkOf(lossPeers, lossesPerSite*(lossInterval+lossJitter/2))

	var failures, losses sampleGroup
	for round := 1; round <= rounds; round++ {
		failed, lost := n.observeWithdrawals(t)
		if len(failed) > 0 {
			failures = append(failures, failed)
		}
		if len(lost) > 0 {
			losses = append(losses, lost)
		}

		fmt.Printf("round %d of %d: %d failed tunnels and %d lost machines", round, rounds, len(slices.Concat(failures...)), len(slices.Concat(losses...)))
		if min(len(failures), len(losses)) >= folds {
			fmt.Printf("; reader %v, floodfill %v", classify(failures, losses, reader), classify(failures, losses, floodfill))
		}
		fmt.Println()
	}

	fmt.Printf("\n%-44s %-14s %s\n", "mean of", "failed tunnel", "lost machine")
	for _, name := range slices.Concat(failures, losses).featureNames() {
		fmt.Printf("%-44s %-14.2f %.2f\n", name, failures.featureStats(name).mean(), losses.featureStats(name).mean())
	}

	fmt.Println("\nA failed tunnel or a lost machine: accuracy (95 % interval)")
	byReader := classify(failures, losses, reader)
	byFloodfill := classify(failures, losses, floodfill)
	fmt.Printf("reader     %v\nfloodfill  %v\n\n", byReader, byFloodfill)
	if byReader.accuracy > targetScore {
		t.Errorf("a reader's score is %v, want at most %.2f", byReader, targetScore)
	}
}

// observeWithdrawals runs a site on one router, whose tunnels fail by themselves, beside a site on three machines, which
// are lost in turn. It returns a sample for each failure of the first, and for each loss that has withdrawn leases.
func (n *network) observeWithdrawals(t *testing.T) (failed, lost []sample) {
	single := testkit.Keys(t)
	cluster := testkit.Keys(t)
	stored := map[i2p.Destination][]netsim.Store{} // the network calls Stored under its lock
	var lossTimes []time.Time

	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(epoch))
		config := n.config
		config.Stored = func(s netsim.Store) { stored[s.Destination] = append(stored[s.Destination], s) }
		sim := netsim.New(t, config)
		sim.NewSiteWithKeys(single, sim.NewMachine().Start())
		lossTimes = n.loseMachines(t, sim, cluster)
	})

	stores := stored[single.Destination]
	last := lossTimes[len(lossTimes)-1]
	for i := nextWithdrawal(stores, n.start); i >= 0 && stores[i].At.Before(last); {
		failed = append(failed, withdrawalFeatures(stores, i))
		i = nextWithdrawal(stores, stores[i].At.Add(withdrawalWindow))
	}

	stores = stored[cluster.Destination]
	for _, at := range lossTimes {
		if i := nextWithdrawal(stores, at); i >= 0 && stores[i].Published.Sub(at) < 10*time.Second {
			lost = append(lost, withdrawalFeatures(stores, i))
		}
	}
	return failed, lost
}

// loseMachines runs a site on three machines, and returns when it has lost one. Every third loss includes the leader.
func (n *network) loseMachines(t *testing.T, sim *netsim.Network, keys *i2p.Keys) (times []time.Time) {
	var machines []*netsim.Machine
	var routers []*router.Router
	for i := range 3 {
		machines = append(machines, sim.NewMachine())
		routers = append(routers, machines[i].Start())
	}
	site := sim.NewSiteWithKeys(keys, routers...)
	time.Sleep(time.Until(n.start))

	for range lossesPerSite {
		time.Sleep(rand.N(lossJitter))
		at := time.Now()
		times = append(times, at)
		victim := rand.IntN(len(machines))
		leads := rand.IntN(len(machines)) == 0

		if leads {
			site.StopBalancer()
		}
		testkit.Check(t, routers[victim].Close())
		site.Detach(victim)
		if leads {
			time.Sleep(electionTime)
			site.StartBalancer()
		}

		time.Sleep(lossDowntime)
		routers[victim] = machines[victim].Start()
		site.Attach(victim, routers[victim])
		time.Sleep(time.Until(at.Add(lossInterval)))
	}
	return times
}

// A change describes how a LeaseSet differs from the one before.
type change struct {
	withdrawn int // ahead of any schedule
	kept      int // unexpired ones
	added     int
}

func compare(before, after *i2p.LeaseSet2) (c change) {
	for _, l := range before.Leases {
		left := l.End.Sub(after.Published)
		isListed := slices.ContainsFunc(after.Leases, l.SameTunnel)
		if isListed && left > 0 {
			c.kept++
		}
		if !isListed && left > earliestRenewal {
			c.withdrawn++
		}
	}
	for _, l := range after.Leases {
		if !slices.ContainsFunc(before.Leases, l.SameTunnel) {
			c.added++
		}
	}
	return c
}

// nextWithdrawal returns the index of the first store from a time on that withdraws a lease, or -1.
func nextWithdrawal(stores []netsim.Store, from time.Time) int {
	for i := 1; i < len(stores); i++ {
		if !stores[i].At.Before(from) && compare(stores[i-1].LeaseSet2, stores[i].LeaseSet2).withdrawn > 0 {
			return i
		}
	}
	return -1
}

// withdrawalFeatures describes a store that withdraws leases, and the withdrawalWindow that follows.
func withdrawalFeatures(stores []netsim.Store, first int) sample {
	t := featureAccumulator{}
	before, s := stores[first-1], stores[first]
	c := compare(before.LeaseSet2, s.LeaseSet2)
	t.addBool("Withdrawn: one lease", c.withdrawn == 1)
	t.addBool("Withdrawn: two leases", c.withdrawn == 2)
	t.addBool("Withdrawn: more leases", c.withdrawn > 2)
	t.addInt("Withdrawn: leases kept", c.kept)
	t.addBool("Withdrawn: replaced at once", c.added > 0)

	end := first + 1
	for end < len(stores) && stores[end].At.Sub(s.At) < withdrawalWindow {
		end++
	}
	t.addSequelFeatures(stores[:end], first)
	t.addStoreFeatures(stores[:end], first)

	features := sample{}
	for name, values := range t {
		features[name] = values.mean()
	}
	return features
}

// addSequelFeatures records what the LeaseSets after stores[first] show.
func (t featureAccumulator) addSequelFeatures(stores []netsim.Store, first int) {
	var withdrawn, moved, relisted, redated bool
	refill := withdrawalWindow
	for i := first + 1; i < len(stores); i++ {
		before, s := stores[i-1], stores[i]
		if !s.Published.After(before.Published) {
			continue
		}

		c := compare(before.LeaseSet2, s.LeaseSet2)
		withdrawn = withdrawn || c.withdrawn > c.added
		moved = moved || (c.withdrawn > 0 && c.added >= c.withdrawn)
		redated = redated || (c.added == 0 && c.kept == len(before.Leases))
		relisted = relisted || relists(stores[:i], s)
		if c.added > 0 {
			refill = min(refill, s.Published.Sub(stores[first].Published))
		}
	}

	t.addBool("Later: another withdrawal", withdrawn)
	t.addBool("Later: leases replaced without a gap", moved)
	t.addBool("Later: a withdrawn lease returns", relisted)
	t.addBool("Later: only a new date", redated)
	t.addDuration("Later: seconds until a new lease", min(refill, time.Minute))
}

// relists reports whether s has a lease that an earlier store had, and the last one lacks.
func relists(earlier []netsim.Store, s netsim.Store) bool {
	return slices.ContainsFunc(s.Leases, func(l i2p.Lease) bool {
		has := func(s netsim.Store) bool { return slices.ContainsFunc(s.Leases, l.SameTunnel) }
		return !has(earlier[len(earlier)-1]) && slices.ContainsFunc(earlier, has)
	})
}

// addStoreFeatures records what only a floodfill sees of stores[first] and its successors.
func (t featureAccumulator) addStoreFeatures(stores []netsim.Store, first int) {
	before, s := stores[first-1], stores[first]
	newSender := s.From != before.From
	newReply := !s.Reply.SameTunnel(before.Reply)
	t.addBool("Store: new sender", newSender)
	t.addBool("Store: new reply tunnel", newReply)
	t.addBool("Store: new sender and reply tunnel", newSender && newReply)
	t.addBool("Store: both are new within two minutes", newSender && newReply && s.At.Sub(before.At) < 2*time.Minute)
	t.addBool("Store: new floodfill", s.Floodfill != before.Floodfill)
	t.addBool("Store: reply tunnel is listed", slices.ContainsFunc(s.Leases, s.Reply.SameTunnel))
	t.addDuration("Store: delay", min(s.At.Sub(s.Published), 10*time.Second))

	isNext := func(next netsim.Store) bool { return next.Published.After(s.Published) }
	next := slices.IndexFunc(stores, isNext)
	t.addBool("Store: the next has another sender", next >= 0 && stores[next].From != s.From)
	t.addBool("Store: the next has another reply tunnel", next >= 0 && !stores[next].Reply.SameTunnel(s.Reply))
}
