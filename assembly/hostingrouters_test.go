package assembly

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestChoose checks which routers a Destination is assigned. In routers, m is a member, p a
// publisher and b both. In want, a capital letter is a router that opens its session immediately.
func TestChoose(t *testing.T) {
	for _, test := range []struct {
		routers     string
		members     int
		unpublished bool
		want        string // sorted
	}{
		{"mmp", 2, false, "MMp"},
		{"mmmp", 2, false, "MMp"},
		{"mmmppp", 2, false, "MMpp"},
		{"mp", 2, false, "Mp"},
		{"mp", 1, true, "M"},
		{"bb", 2, false, "BB"}, // no other router can publish
		{"bb", 2, true, "MM"},
		{"bb", 1, false, "Mp"},
		{"bbb", 2, false, "MMp"},
		{"mb", 2, false, "BM"},
		{"mmb", 2, false, "MMp"},
		{"bbp", 2, false, "MMp"},
	} {
		shared := sharedRoutersOf(test.routers)
		serve, publish := assignRouters(shared, test.members, test.unpublished)
		if got := describe(serve, publish); got != test.want {
			t.Errorf("choose(%s, %d, %v) = %s, want %s", test.routers, test.members, test.unpublished, got, test.want)
		}
		load := 0
		for _, s := range shared {
			load += s.load
		}
		if load != len(test.want) {
			t.Errorf("total load of %s = %d, want %d", test.routers, load, len(test.want))
		}
	}
}

func sharedRoutersOf(routers string) (shared []*sharedRouter) {
	for _, r := range routers {
		shared = append(shared, &sharedRouter{Router: Router{Member: r != 'p', Publisher: r != 'm'}})
	}
	return shared
}

func describe(serve, publish []*assignment) string {
	var roles []string
	for _, p := range serve {
		role := "M"
		if p.publisher {
			role = "B"
		}
		roles = append(roles, role)
	}
	for _, p := range publish {
		roles = append(roles, map[bool]string{true: "?", false: "p"}[p.member])
	}
	slices.Sort(roles)
	return strings.Join(roles, "")
}

// TestPast checks that a LeaseSet's published date is remembered only until the LeaseSet must have
// expired.
func TestPast(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	hash := func(i int) (h i2p.Hash) {
		h[0], h[1] = byte(i), byte(i>>8)
		return h
	}
	p := lastPublished{}
	p.record(hash(0), uint32(now.Unix())+20, now)
	p.record(hash(0), uint32(now.Unix())+10, now) // an older date is ignored
	if got := p.last(hash(0)); int64(got) != now.Unix()+20 {
		t.Errorf("last published = %d, want %d", got, now.Unix()+20)
	}
	later := now.Add(i2p.MaxLeaseSetLife + 15*time.Second)
	for i := 1; i < pruneBatch; i++ {
		p.record(hash(i), uint32(now.Unix()), later)
	}
	if len(p) != 1 || p.last(hash(0)) == 0 {
		t.Errorf("%d entries remain after pruning, want only the newest", len(p))
	}
	if got := publishedBefore(now, now.Add(MaxExitLead)); got != 0 {
		t.Errorf("publishedBefore after MaxExitLead = %d, want 0", got)
	}
}
