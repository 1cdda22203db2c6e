// Package roles tests clusters of separate balancers, frontends and backends, which can fail one by one,
// on a virtual clock. Tests of "onelease up --cluster" belong in package faults.
package roles

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

var (
	balancers = []string{"b1", "b2", "b3"}
	frontends = []string{"f1", "f2", "f3"}
	backends  = []string{"w1", "w2", "w3"}
	machines  = slices.Concat(balancers, frontends, backends)
)

// A testCluster is a cluster whose machines are 30 to 80 ms apart. Its frontends are named f1, f2
// and so on, and its backends w1, w2 and so on.
type testCluster struct {
	*ct.Cluster
	t        *testing.T
	network  *ct.Network
	routers  map[string]*ct.Router
	visitors *onelease.Hosting
	// publicLeaseSets counts what each router published before the site became private.
	publicLeaseSets map[string]int
}

// runCluster runs test in virtual time on a cluster with the given numbers of nodes, and then calls
// checkRecords.
func runCluster(t *testing.T, balancers, frontends, backends int, test func(*testing.T, *testCluster)) {
	switches.SkipUnlessLong(t) // simulates a cluster for minutes
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		w := &testCluster{t: t, network: ct.NewNetwork(t), routers: map[string]*ct.Router{}}
		w.visitors = w.network.NewHosting()
		w.Cluster = ct.New(t, balancers, func(a, b string) time.Duration {
			return time.Duration(30+crc32.ChecksumIEEE([]byte(min(a, b)+max(a, b)+t.Name()))%51) * time.Millisecond
		})
		for i := range frontends {
			w.addFrontend(fmt.Sprint("f", i+1))
		}
		for i := range backends {
			w.AddBackend(fmt.Sprint("w", i+1), nil)
			w.awaitReady(fmt.Sprint("w", i+1))
		}
		test(t, w)
		w.checkRecords()
	})
}

func (w *testCluster) addFrontend(name string) {
	w.routers[name] = w.network.NewRouter()
	w.AddFrontend(name, ct.OnRouter(w.routers[name]))
}

func (w *testCluster) awaitReady(backend string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
	defer cancel()
	if err := w.Backends[backend].Ready(ctx); err != nil {
		w.t.Fatalf("backend %s is not ready: %v; routers: %+v", backend, err, w.Backends[backend].Status().Own)
	}
}

func (w *testCluster) newVisitor() *onelease.Hosted {
	return ct.Must(w.visitors.Open(w.t.Context(), onelease.Opening{Options: i2p.Mapping{"inbound.quantity": "2"}}))
}

// expectPage fetches a page, which must come from the given backend within the timeout.
func (w *testCluster) expectPage(v *onelease.Hosted, backend string, timeout time.Duration) {
	w.t.Helper()
	if page, err := ct.Get(v.Host(), w.Keys.Destination, timeout); page != backend || err != nil {
		w.t.Fatalf("got page %q, %v; want %q within %v", page, err, backend, timeout)
	}
}

func (w *testCluster) setPolicy(p *clusterpb.Policy) {
	ct.Check(ct.Command(w.Cluster, (*controlplane.Conn).SetPolicy, &clusterpb.SetPolicyRequest{Policy: p}))
}

func (w *testCluster) change(kind clusterpb.ChangeRequest_Kind, name string) error {
	return ct.Command(w.Cluster, (*controlplane.Conn).Change, &clusterpb.ChangeRequest{Kind: kind, Id: name})
}

// publishedLeases describes the LeaseSet in the netDB, as in "f1:3 f2:2". Leases that belong to no
// running frontend count as "dead".
func (w *testCluster) publishedLeases() string {
	counts := map[string]int{}
	if ls := w.network.Lookup(w.Keys.Destination.Hash()); ls != nil {
		for _, lease := range ls.Leases {
			holder := "dead"
			for name, f := range w.Frontends {
				if slices.ContainsFunc(f.Status().Pool, lease.SameTunnel) {
					holder = name
				}
			}
			counts[holder]++
		}
	}
	return strings.Trim(strings.TrimPrefix(fmt.Sprint(counts), "map"), "[]")
}

// awaitPublished waits for the LeaseSet that follows a start or a failure.
func (w *testCluster) awaitPublished(want string) {
	w.t.Helper()
	w.awaitLeases(want, 3*time.Minute, func(got string) bool { return got == want })
}

// awaitRenewed waits for the LeaseSet that follows a planned change, or a router's return under
// another leader. Dead leases must go as quickly as ever, but working ones move only as they expire.
// The schedule also leaves gaps, so that can take two lease lifetimes.
func (w *testCluster) awaitRenewed(want string) {
	w.t.Helper()
	w.awaitLeases("only working leases", 3*time.Minute, func(got string) bool { return got != "" && !strings.Contains(got, "dead") })
	w.awaitLeases(want, 20*time.Minute, func(got string) bool { return got == want })
}

func (w *testCluster) awaitLeases(want string, limit time.Duration, done func(leases string) bool) {
	w.t.Helper()
	for start := time.Now(); ; time.Sleep(3 * time.Second) {
		if got := w.publishedLeases(); done(got) {
			return
		} else if time.Since(start) > limit {
			w.t.Fatalf("the netDB lists %q, want %q", got, want)
		}
	}
}

// checkRecords checks invariants of the LeaseSets and packets that the routers have recorded.
func (w *testCluster) checkRecords() {
	w.t.Helper()
	if w.Status().GetPrivateAddress() != "" {
		w.checkEncrypted()
		return
	}
	type publication struct {
		destination i2p.Hash
		date        int64
	}
	byDate, byTag := map[publication][]byte{}, map[[8]byte][]byte{}
	for name, r := range w.routers {
		published, packets := r.Recorded()
		latest := map[i2p.Hash]time.Time{}
		for _, signed := range published {
			ls := ct.Must(leaseplan.Parse(signed))
			key := publication{ls.Destination.Hash(), ls.Published.Unix()}
			switch other, last := byDate[key], latest[key.destination]; {
			case ls.Verify() != nil || len(ls.Leases) > i2p.MaxLeases:
				w.t.Errorf("%s published an invalid LeaseSet", name)
			case other != nil && !bytes.Equal(other, signed):
				w.t.Errorf("two different LeaseSets have the same date %v", ls.Published)
			case ls.Published.Before(last):
				w.t.Errorf("%s published a LeaseSet dated %v after one dated %v", name, ls.Published, last)
			case time.Until(ls.Published) > balancer.MaxAhead:
				w.t.Errorf("a LeaseSet is dated %v ahead, want at most balancer.MaxAhead", time.Until(ls.Published))
			}
			byDate[key], latest[key.destination] = signed, ls.Published
		}
		for _, packet := range packets { // a tag identifies a key and a nonce
			if other := byTag[[8]byte(packet)]; other != nil && !bytes.Equal(other, packet) {
				w.t.Errorf("tag %x was used twice", packet[:8])
			}
			if byTag[[8]byte(packet)] = packet; bytes.Contains(packet, []byte("HTTP/1.1")) {
				w.t.Errorf("router %s received plaintext", name)
			}
		}
	}
	if len(byDate) == 0 {
		w.t.Error("no LeaseSet was published")
	}
}
