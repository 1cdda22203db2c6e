package cluster_test

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
)

// A fencingToken is a LeaseSet's position in the total order of LeaseSets.
type fencingToken struct{ Generation, Term, Seq uint64 }

func (p fencingToken) compare(o fencingToken) int {
	return cmp.Or(cmp.Compare(p.Generation, o.Generation), cmp.Compare(p.Term, o.Term), cmp.Compare(p.Seq, o.Seq))
}

func (p fencingToken) String() string { return fmt.Sprintf("{%d %d %d}", p.Generation, p.Term, p.Seq) }

// An offer is a LeaseSet that a frontend accepted or refused. A fallback LeaseSet counts as an
// offer when its frontend switches to it.
type offer struct {
	at        time.Time
	frontend  string
	token     fencingToken
	merged    bool
	published int64 // Unix time, seconds
	refused   bool
}

// An observedLeaseSet is a LeaseSet that a router received or a floodfill stored.
type observedLeaseSet struct {
	at        time.Time
	location  string // the router, or "netDB"
	published int64
	raw       string
	leases    []i2p.Lease
}

// A routerLoss records that a router was killed.
type routerLoss struct {
	at        time.Time
	ownsLease func(i2p.Lease) bool // reports whether a lease belongs to the router
}

// A history records the events of a run that are visible from outside the balancers. It is safe for
// concurrent use.
type history struct {
	start time.Time
	dest  i2p.Hash

	mu       sync.Mutex
	offers   []offer
	observed []observedLeaseSet
	losses   []routerLoss
	ops      []porcupine.Operation
	changed  chan struct{} // closed and replaced on each offer
	refusal  map[string]int
}

func newHistory(dest i2p.Hash) *history {
	return &history{start: time.Now(), dest: dest, changed: make(chan struct{}), refusal: map[string]int{}}
}

// timestamp converts t to a porcupine timestamp.
func (h *history) timestamp(t time.Time) int64 { return t.Sub(h.start).Nanoseconds() }

func (h *history) addOffer(o offer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.offers = append(h.offers, o)
	close(h.changed)
	h.changed = make(chan struct{})
}

// observe implements simnet.Config.Observe.
func (h *history) observe(e simnet.Event) {
	if e.Destination != h.dest || e.LeaseSet == nil || e.Kind == simnet.EventRefused {
		return
	}
	where := e.Router
	if e.Kind == simnet.EventPublished {
		where = "netDB"
	}
	ls, _, err := i2p.ParseLeaseSet2(e.LeaseSet)
	if err != nil {
		return // simnet accepts only valid LeaseSets
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.observed = append(h.observed, observedLeaseSet{e.At, where, ls.Published.Unix(), string(e.LeaseSet), ls.Leases})
}

// recordLoss records that the router whose leases match owns was killed.
func (h *history) recordLoss(owns func(i2p.Lease) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.losses = append(h.losses, routerLoss{time.Now(), owns})
}

// recordOperation calls act and records it as an operation with the given input. A nil result means
// that the outcome is unknown, so the operation may take effect at any later time.
func (h *history) recordOperation(input any, act func() any) any {
	began := time.Now()
	output := act()
	h.mu.Lock()
	defer h.mu.Unlock()
	op := porcupine.Operation{Input: input, Call: h.timestamp(began), Output: output, Return: h.timestamp(time.Now())}
	if output == nil {
		op.Return = forever
	}
	h.ops = append(h.ops, op)
	return output
}

// recordRead records the value returned by a read of the leader's state that started at began.
func (h *history) recordRead(setting string, value int64, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, porcupine.Operation{
		Input: read{setting}, Call: h.timestamp(began), Output: value, Return: h.timestamp(time.Now()),
	})
}

// forever is a timestamp later than any recorded event.
const forever = int64(1) << 62

// highestToken returns the highest fencing token that any frontend has accepted.
func (h *history) highestToken() (highest fencingToken) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range h.offers {
		if !o.refused && o.token.compare(highest) > 0 {
			highest = o.token
		}
	}
	return highest
}

// awaitTerm waits until a frontend accepts a LeaseSet from a later term than after, and returns
// that offer.
func (h *history) awaitTerm(t *testing.T, after fencingToken, limit time.Duration) offer {
	t.Helper()
	timeout := time.NewTimer(limit)
	defer timeout.Stop()
	next := 0
	for {
		h.mu.Lock()
		offers, changed := h.offers, h.changed
		h.mu.Unlock()
		for ; next < len(offers); next++ {
			o := offers[next]
			if !o.refused && cmp.Or(cmp.Compare(o.token.Generation, after.Generation), cmp.Compare(o.token.Term, after.Term)) > 0 {
				return o
			}
		}
		select {
		case <-changed:
		case <-timeout.C:
			t.Fatalf("timed out after %v waiting for a LeaseSet from a later term than %v", limit, after)
		}
	}
}

// publishedSince returns the number of LeaseSets that floodfills stored after the given time.
func (h *history) publishedSince(since time.Time) (count int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.observed {
		if s.location == "netDB" && s.at.After(since) {
			count++
		}
	}
	return count
}

// newestWithout reports whether the newest LeaseSet in the netDB has no lease that matches owns.
func (h *history) newestWithout(owns func(i2p.Lease) bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range slices.Backward(h.observed) {
		if s.location == "netDB" {
			return !slices.ContainsFunc(s.leases, owns)
		}
	}
	return false
}
