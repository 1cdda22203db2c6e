package observer

import (
	"math"
	"math/rand/v2"
	"testing"
)

// An observer knows many sites on one i2pd, and sites of another kind. By a day's LeaseSets of
// each, how often does the observer put others into the right group? The figures are in
// docs/own-routers.md and docs/security.md.
func TestObserver(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	peers, sites, some := 1500, 300, 20
	if raceEnabled {
		peers, sites, some = 800, 50, 6
	}
	net := newNetwork(t, rand.New(rand.NewPCG(1, 2)), peers)
	many := func(n int, one func() []leaseSet) (all []site) {
		for range n {
			all = append(all, look(one()))
		}
		return all
	}
	stock := many(sites, net.i2pdSite)
	own := func(routers int) (all []site) {
		for len(all) < sites {
			for _, day := range net.ours(t, routers, 10) {
				all = append(all, look(day))
			}
		}
		return all
	}
	chance := 1.5 / math.Sqrt(float64(sites)) // how far from one half it may lead
	for _, test := range []struct {
		name  string
		sites []site
		// at least and at most, the share that is told apart
		least, most float64
	}{
		{"other sites on one i2pd", many(sites, net.i2pdSite), 0.5 - chance, 0.5 + chance}, // else the observer sees ghosts
		{"sites on one Java I2P", many(some, net.javaSite), 0.99, 1},
		{"sites above one router of Onelease", own(1), 0, 0.7 + chance},
		{"sites above four routers of Onelease", own(4), 0, 0.7 + chance},
		{"clusters on four i2pd", many(some, func() []leaseSet { return net.clusterSite(4) }), 0.99, 1},
	} {
		v := tellApart(stock, test.sites)
		share, by := v.best()
		t.Logf("%s are told apart from those on one i2pd in %.2f of all cases, by %s", test.name, share, by)
		for i, name := range features {
			var a, b numbers
			for _, s := range stock {
				a.addFloat(s[i])
			}
			for _, s := range test.sites {
				b.addFloat(s[i])
			}
			t.Logf("    %-30s %.2f   %9.3f ± %-8.3f i2pd %9.3f ± %.3f", name, v.by[i], b.mean(), b.deviation(), a.mean(), a.deviation())
		}
		t.Logf("    all together %.2f", v.together)
		if share < test.least || share > test.most {
			t.Errorf("%s: %.2f, want %v to %v", test.name, share, test.least, test.most)
		}
	}
}
