package observer

import (
	"bytes"
	"math/bits"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A sample holds the features that an observer computes from one site's LeaseSets in one period.
// The name of a feature starts with the LeaseSet field that it mainly describes.
type sample map[string]float64

// Names of the features that tests refer to.
const (
	leaseSetRateFeature  = "Published: LeaseSets per hour"
	storeRateFeature     = "Published: stores per hour"
	earlyRemovalsFeature = "Crash: leases removed early"
	endGridFeature       = "End: multiple of 5 s apart"
)

// samples splits each history into periods, and computes a sample for each period.
func (n *network) samples(sites []history, period time.Duration) (g sampleGroup) {
	for _, h := range sites {
		var site []sample
		for from := n.start; from.Before(n.end); from = from.Add(period) {
			site = append(site, n.extractFeatures(slices.DeleteFunc(slices.Clone(h), func(ls *i2p.LeaseSet2) bool {
				return ls.Published.Before(from) || !ls.Published.Before(from.Add(period)) || len(ls.Leases) == 0
			}), period))
		}
		g = append(g, site)
	}
	return g
}

// A featureAccumulator collects observations by feature name. The value of a feature is the mean of
// its observations.
type featureAccumulator map[string]*stats

func (t featureAccumulator) add(name string, x float64) {
	if t[name] == nil {
		t[name] = &stats{}
	}
	t[name].add(x)
}

func (t featureAccumulator) addInt(name string, n int)                { t.add(name, float64(n)) }
func (t featureAccumulator) addDuration(name string, d time.Duration) { t.add(name, d.Seconds()) }

// addBool records true as 1 and false as 0, so that the mean is the fraction of true observations.
func (t featureAccumulator) addBool(name string, value bool) {
	if value {
		t.add(name, 1)
	} else {
		t.add(name, 0)
	}
}

// extractFeatures computes the features of h. It sorts h and removes duplicates in place.
func (n *network) extractFeatures(h history, period time.Duration) sample {
	s := sample{storeRateFeature: float64(len(h)) / period.Hours()}
	slices.SortStableFunc(h, func(a, b *i2p.LeaseSet2) int { return a.Published.Compare(b.Published) })
	h = slices.CompactFunc(h, func(a, b *i2p.LeaseSet2) bool { return a.Published.Equal(b.Published) })
	s[leaseSetRateFeature] = float64(len(h)) / period.Hours()
	t, seenGateways, seenTunnels := featureAccumulator{}, map[i2p.Hash]bool{}, map[uint32]bool{}
	for i, ls := range h {
		t.addHeaderFeatures(ls, h[0])
		t.addLeaseFeatures(ls)
		if i > 0 {
			t.addChangeFeatures(h[i-1], ls)
		}
		for _, l := range ls.Leases {
			if i > 0 && !slices.ContainsFunc(h[i-1].Leases, l.SameTunnel) {
				gatewayReused := slices.ContainsFunc(h[i-1].Leases, func(old i2p.Lease) bool { return old.Gateway == l.Gateway })
				t.addBool("Gateway: kept", gatewayReused)
				t.addBool("Gateway: returns", !gatewayReused && seenGateways[l.Gateway])
				t.addBool("Gateway: floodfill", strings.Contains(n.byHash[l.Gateway].Caps, "f"))
				t.addBool("Gateway: slow or congested", strings.ContainsAny(n.byHash[l.Gateway].Caps, "LDE"))
				t.addBool("Tunnel: returns", seenTunnels[l.Tunnel])
				t.addInt("Tunnel: bits set", bits.OnesCount32(l.Tunnel))
				t.addInt("Tunnel: top bit", int(l.Tunnel>>31))
			}
			seenGateways[l.Gateway], seenTunnels[l.Tunnel] = true, true
		}
	}
	for name, values := range t {
		s[name] = values.mean()
	}
	for _, name := range []string{"Leases: number", "Published: interval", "Published: age of a new lease"} {
		if values := t[name]; values != nil {
			s[name+", deviation"] = values.deviation()
		}
	}
	return s
}

// addHeaderFeatures records the features of the fields of ls other than its leases and times. first
// is the first LeaseSet of the period.
func (t featureAccumulator) addHeaderFeatures(ls, first *i2p.LeaseSet2) {
	destBytes, firstKey, lastKey := ls.Destination.Bytes(), ls.Keys[0], ls.Keys[len(ls.Keys)-1]
	t.addInt("Destination: signature type", int(ls.Destination.SigType()))
	t.addInt("Destination: encryption type", int(ls.Destination.CryptoType()))
	t.addBool("Destination: padding repeats", bytes.Equal(destBytes[:32], destBytes[32:64]))
	t.addInt("Flags: value", int(ls.Flags))
	t.addBool("Offline: present", ls.Offline != nil)
	t.addInt("Options: number", len(ls.Options))
	t.addInt("Keys: number", len(ls.Keys))
	t.addInt("Keys: first type", int(firstKey.Type))
	t.addInt("Keys: last type", int(lastKey.Type))
	t.addInt("Keys: top bit", int(firstKey.Key[31]|lastKey.Key[31])>>7)
	t.addBool("Keys: equal", bytes.Equal(firstKey.Key, lastKey.Key))
	t.addBool("Keys: changed", !bytes.Equal(firstKey.Key, first.Keys[0].Key))
	t.addInt("Signature: size", len(ls.Signature))
}

// addLeaseFeatures records the features of the leases and the expiry time of ls.
func (t featureAccumulator) addLeaseFeatures(ls *i2p.LeaseSet2) {
	newestEnd, oldestEnd := slices.MinFunc(ls.Leases, newestFirst).End, slices.MaxFunc(ls.Leases, newestFirst).End
	t.addDuration("Expires: after Published", ls.Expires.Sub(ls.Published))
	t.addDuration("Expires: after the last lease", ls.Expires.Sub(newestEnd))
	t.addInt("Leases: number", len(ls.Leases))
	t.addBool("Leases: more than five", len(ls.Leases) > tunnelQuantity)
	t.addBool("Leases: fewer than three", len(ls.Leases) < 3)
	t.addBool("Leases: newest first", slices.IsSortedFunc(ls.Leases, newestFirst))
	t.addDuration("End: first to last", newestEnd.Sub(oldestEnd))
	t.addDuration("End: first after Published", oldestEnd.Sub(ls.Published))
	for i, l := range ls.Leases[1:] {
		previous := ls.Leases[i]
		gapSeconds := previous.End.Unix() - l.End.Unix()
		t.addBool(endGridFeature, gapSeconds%poolCheckInterval == 0)
		t.addBool("End: multiple of 15 s apart", gapSeconds%maintenanceInterval == 0)
		t.addBool("Gateway: listed twice", slices.ContainsFunc(ls.Leases[:i+1], func(other i2p.Lease) bool { return other.Gateway == l.Gateway }))
		if t.addBool("End: tie", gapSeconds == 0); gapSeconds == 0 {
			t.addBool("Tunnel: ties rise", previous.Tunnel < l.Tunnel)
			t.addBool("Gateway: ties rise", bytes.Compare(previous.Gateway[:], l.Gateway[:]) < 0)
		}
	}
}

// addChangeFeatures records how ls differs from the preceding LeaseSet, prev.
func (t featureAccumulator) addChangeFeatures(prev, ls *i2p.LeaseSet2) {
	interval := ls.Published.Sub(prev.Published)
	t.addDuration("Published: interval", interval)
	t.addBool("Published: within 5 s", interval < 5*time.Second)
	t.addBool("Published: within 20 s", interval < minPublishInterval*time.Second)
	t.addBool("Published: within 60 s", interval < time.Minute)
	newest := slices.MinFunc(ls.Leases, newestFirst)
	hasNewLease := slices.ContainsFunc(ls.Leases, func(l i2p.Lease) bool { return !slices.ContainsFunc(prev.Leases, l.SameTunnel) })
	age := leaseLifetime*time.Second - newest.End.Sub(ls.Published)
	t.addBool("Leases: none is new", !hasNewLease)
	if hasNewLease {
		t.addDuration("Published: age of a new lease", min(age, maintenanceInterval*time.Second))
		t.addBool("Published: new lease is over 5 s old", age > 5*time.Second)
		t.addBool("Published: new lease is over 3 s old", age > 3*time.Second)
	}
	t.addBool("Published: removal between ticks", !hasNewLease && age%(poolCheckInterval*time.Second) > time.Second)
	t.addBool("Leases: one is removed early", slices.ContainsFunc(prev.Leases, func(l i2p.Lease) bool {
		return l.End.Sub(ls.Published) > (leaseLifetime-rebuildAge)*time.Second && !slices.ContainsFunc(ls.Leases, l.SameTunnel)
	}))
}

// TestEveryField checks that there is a feature for every field of a LeaseSet and of its leases.
func TestEveryField(t *testing.T) {
	n := newNetwork(time.Hour)
	names := n.samples(generateSites(1, n.i2pdSite), time.Hour).featureNames()
	for _, field := range slices.Concat(reflect.VisibleFields(reflect.TypeFor[i2p.LeaseSet2]()), reflect.VisibleFields(reflect.TypeFor[i2p.Lease]())) {
		if field.IsExported() && !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, field.Name+":") }) {
			t.Errorf("no feature for %s", field.Name)
		}
	}
}
