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

// Features that tests refer to.
const (
	leaseSetRate = "Published: LeaseSets per hour"
	storeRate    = "Published: stores per hour"
	onGrid       = "End: multiple of 5 s apart"
)

// samples splits each history into periods, and computes a sample for each period.
func (n *network) samples(sites []history, period time.Duration) (g group) {
	for _, h := range sites {
		var site []sample
		for from := n.begin; from.Before(n.end); from = from.Add(period) {
			site = append(site, n.extractFeatures(slices.DeleteFunc(slices.Clone(h), func(ls *i2p.LeaseSet2) bool {
				return ls.Published.Before(from) || !ls.Published.Before(from.Add(period)) || len(ls.Leases) == 0
			}), period))
		}
		g = append(g, site)
	}
	return g
}

// A tally collects the values whose means become features.
type tally map[string]*stats

func (t tally) add(name string, x float64) {
	if t[name] == nil {
		t[name] = &stats{}
	}
	t[name].add(x)
}

func (t tally) count(name string, n int)          { t.add(name, float64(n)) }
func (t tally) time(name string, d time.Duration) { t.add(name, d.Seconds()) }

func (t tally) share(name string, holds bool) {
	if holds {
		t.add(name, 1)
	} else {
		t.add(name, 0)
	}
}

// extractFeatures computes the features of h. It modifies h.
func (n *network) extractFeatures(h history, period time.Duration) sample {
	s := sample{storeRate: float64(len(h)) / period.Hours()}
	slices.SortStableFunc(h, func(a, b *i2p.LeaseSet2) int { return a.Published.Compare(b.Published) })
	h = slices.CompactFunc(h, func(a, b *i2p.LeaseSet2) bool { return a.Published.Equal(b.Published) })
	s[leaseSetRate] = float64(len(h)) / period.Hours()
	t, gateways, tunnels := tally{}, map[i2p.Hash]bool{}, map[uint32]bool{}
	for i, ls := range h {
		t.header(ls, h[0])
		t.leases(ls)
		if i > 0 {
			t.change(h[i-1], ls)
		}
		for _, l := range ls.Leases {
			if i > 0 && !slices.ContainsFunc(h[i-1].Leases, l.SameTunnel) {
				kept := slices.ContainsFunc(h[i-1].Leases, func(old i2p.Lease) bool { return old.Gateway == l.Gateway })
				t.share("Gateway: kept", kept)
				t.share("Gateway: returns", !kept && gateways[l.Gateway])
				t.share("Gateway: floodfill", strings.Contains(n.byHash[l.Gateway].Caps, "f"))
				t.share("Gateway: slow or congested", strings.ContainsAny(n.byHash[l.Gateway].Caps, "LDE"))
				t.share("Tunnel: returns", tunnels[l.Tunnel])
				t.count("Tunnel: bits set", bits.OnesCount32(l.Tunnel))
				t.count("Tunnel: top bit", int(l.Tunnel>>31))
			}
			gateways[l.Gateway], tunnels[l.Tunnel] = true, true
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

func (t tally) header(ls, first *i2p.LeaseSet2) {
	raw, key, last := ls.Destination.Bytes(), ls.Keys[0], ls.Keys[len(ls.Keys)-1]
	t.count("Destination: signature type", int(ls.Destination.SigType()))
	t.count("Destination: encryption type", int(ls.Destination.CryptoType()))
	t.share("Destination: padding repeats", bytes.Equal(raw[:32], raw[32:64]))
	t.count("Flags: value", int(ls.Flags))
	t.share("Offline: present", ls.Offline != nil)
	t.count("Options: number", len(ls.Options))
	t.count("Keys: number", len(ls.Keys))
	t.count("Keys: first type", int(key.Type))
	t.count("Keys: last type", int(last.Type))
	t.count("Keys: top bit", int(key.Key[31]|last.Key[31])>>7)
	t.share("Keys: equal", bytes.Equal(key.Key, last.Key))
	t.share("Keys: changed", !bytes.Equal(key.Key, first.Keys[0].Key))
	t.count("Signature: size", len(ls.Signature))
}

func (t tally) leases(ls *i2p.LeaseSet2) {
	newest, oldest := slices.MinFunc(ls.Leases, newestFirst).End, slices.MaxFunc(ls.Leases, newestFirst).End
	t.time("Expires: after Published", ls.Expires.Sub(ls.Published))
	t.time("Expires: after the last lease", ls.Expires.Sub(newest))
	t.count("Leases: number", len(ls.Leases))
	t.share("Leases: more than five", len(ls.Leases) > quantity)
	t.share("Leases: fewer than three", len(ls.Leases) < 3)
	t.share("Leases: newest first", slices.IsSortedFunc(ls.Leases, newestFirst))
	t.time("End: first to last", newest.Sub(oldest))
	t.time("End: first after Published", oldest.Sub(ls.Published))
	for i, l := range ls.Leases[1:] {
		previous := ls.Leases[i]
		apart := previous.End.Unix() - l.End.Unix()
		t.share(onGrid, apart%poolTick == 0)
		t.share("End: multiple of 15 s apart", apart%tick == 0)
		t.share("Gateway: listed twice", slices.ContainsFunc(ls.Leases[:i+1], func(other i2p.Lease) bool { return other.Gateway == l.Gateway }))
		if t.share("End: tie", apart == 0); apart == 0 {
			t.share("Tunnel: ties rise", previous.Tunnel < l.Tunnel)
			t.share("Gateway: ties rise", bytes.Compare(previous.Gateway[:], l.Gateway[:]) < 0)
		}
	}
}

func (t tally) change(before, ls *i2p.LeaseSet2) {
	interval := ls.Published.Sub(before.Published)
	t.time("Published: interval", interval)
	t.share("Published: within 5 s", interval < 5*time.Second)
	t.share("Published: within 20 s", interval < minPublishInterval*time.Second)
	t.share("Published: within 60 s", interval < time.Minute)
	newest := slices.MinFunc(ls.Leases, newestFirst)
	added := slices.ContainsFunc(ls.Leases, func(l i2p.Lease) bool { return !slices.ContainsFunc(before.Leases, l.SameTunnel) })
	age := leaseLifetime*time.Second - newest.End.Sub(ls.Published)
	t.share("Leases: none is new", !added)
	if added {
		t.time("Published: age of a new lease", min(age, tick*time.Second))
		t.share("Published: new lease is over 3 s old", age > 3*time.Second)
	}
	t.share("Published: removal between ticks", !added && age%(poolTick*time.Second) > time.Second)
	t.share("Leases: one is removed early", slices.ContainsFunc(before.Leases, func(l i2p.Lease) bool {
		return l.End.Sub(ls.Published) > (leaseLifetime-rebuildAge)*time.Second && !slices.ContainsFunc(ls.Leases, l.SameTunnel)
	}))
}

// TestEveryField checks that there is a feature for every field of a LeaseSet and of its leases.
func TestEveryField(t *testing.T) {
	n := newNetwork(time.Hour)
	names := n.samples(many(1, n.i2pdSite), time.Hour).features()
	for _, field := range slices.Concat(reflect.VisibleFields(reflect.TypeFor[i2p.LeaseSet2]()), reflect.VisibleFields(reflect.TypeFor[i2p.Lease]())) {
		if field.IsExported() && !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, field.Name+":") }) {
			t.Errorf("no feature for %s", field.Name)
		}
	}
}
