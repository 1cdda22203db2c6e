package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/onelease/onelease/i2p"
)

// TestJudge checks that the history checker accepts valid histories and finds the faults in invalid
// ones.
func TestJudge(t *testing.T) {
	deadLease := i2p.Lease{Tunnel: 13}
	for _, test := range []struct {
		name, want string // want is empty for a valid history
		populate   func(h *history)
	}{
		{"good", "", func(h *history) { h.acceptAll(1, 2, 3, 4) }},
		{"late on one of two frontends", "", func(h *history) {
			h.addOfferAt(1, "a", 1, 5, false)
			h.addOfferAt(2, "b", 1, 4, false)
		}},
		{"older refused", "", func(h *history) {
			h.addOfferAt(1, "a", 2, 5, false)
			h.addOfferAt(2, "a", 1, 4, true)
		}},
		{"older accepted", "frontend a", func(h *history) {
			h.addOfferAt(1, "a", 2, 5, false)
			h.addOfferAt(2, "a", 1, 4, false)
		}},
		{"newer refused", "frontend a", func(h *history) {
			h.addOfferAt(1, "a", 1, 4, false)
			h.addOfferAt(2, "a", 2, 5, true)
		}},
		{"two leaders", "destination", func(h *history) {
			h.addOfferAt(1, "a", 1, 4, false)
			h.addOfferAt(2, "b", 2, 4, false)
		}},
		{"a deposed leader keeps signing", "destination", func(h *history) {
			h.addOfferAt(1, "a", 2, 5, false)
			h.addOfferAt(2, "b", 1, 6, false)
		}},
		{"date decreases", "destination", func(h *history) {
			h.acceptAll(1, 2)
			h.offers[1].published = h.offers[0].published - 1
		}},
		{"same date", "same date", func(h *history) {
			h.acceptAll(1, 2)
			h.offers[1].published = h.offers[0].published
		}},
		{"not committed", "destination", func(h *history) {
			h.acceptAll(1, 2, 3)
			h.addOperation(issuedRead{}, lastIssued{fencingToken{1, 1, 2}, 102}, 10, 11)
		}},
		{"committed and not seen", "", func(h *history) {
			h.acceptAll(1, 2)
			h.addOperation(issuedRead{}, lastIssued{fencingToken{1, 1, 4}, 104}, 3, 4)
			h.addOfferAt(10, "a", 1, 5, false)
		}},
		{"different bytes", "two LeaseSets", func(h *history) {
			h.observed = []observedLeaseSet{{published: 1, raw: "x"}, {published: 1, raw: "y"}}
		}},
		{"netDB date decreases", "netDB", func(h *history) {
			h.observed = []observedLeaseSet{{location: "netDB", published: 2}, {location: "netDB", published: 1}}
		}},
		{"dead router listed", "lists it", func(h *history) {
			h.acceptAll(30)
			h.offers[0].merged = true
			h.observed = []observedLeaseSet{{published: 130, leases: []i2p.Lease{deadLease}}}
			h.losses = []routerLoss{{h.start, func(l i2p.Lease) bool { return l == deadLease }}}
		}},
		{"write lost", "setting x", func(h *history) {
			h.addOperation(write{"x", 1}, true, 1, 2)
			h.addOperation(read{"x"}, int64(0), 3, 4)
		}},
		{"write of unknown outcome", "", func(h *history) {
			h.addOperation(write{"x", 1}, nil, 1, 2)
			h.addOperation(read{"x"}, int64(0), 3, 4)
			h.addOperation(read{"x"}, int64(1), 5, 6)
		}},
		{"write undone", "setting x", func(h *history) {
			h.addOperation(write{"x", 1}, nil, 1, 2)
			h.addOperation(read{"x"}, int64(1), 3, 4)
			h.addOperation(read{"x"}, int64(0), 5, 6)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newHistory(i2p.Hash{})
			test.populate(h)
			faults := strings.Join(h.violations(), "\n")
			if (test.want == "" && faults != "") || !strings.Contains(faults, test.want) {
				t.Errorf("faults = %q, want %q", faults, test.want)
			}
		})
	}
}

// acceptAll records that a frontend accepts one LeaseSet for each seq, at seq seconds into the
// history.
func (h *history) acceptAll(seqs ...uint64) {
	for _, seq := range seqs {
		h.addOfferAt(int(seq), "a", 1, seq, false)
	}
}

func (h *history) addOfferAt(second int, frontend string, term, seq uint64, refused bool) {
	h.addOffer(offer{
		at: h.timeAt(second), frontend: frontend, token: fencingToken{1, term, seq}, published: 100 + int64(seq), refused: refused,
	})
}

func (h *history) timeAt(n int) time.Time { return h.start.Add(time.Duration(n) * time.Second) }

func (h *history) addOperation(input, output any, from, to int) {
	op := porcupine.Operation{Input: input, Output: output, Call: h.timestamp(h.timeAt(from)), Return: h.timestamp(h.timeAt(to))}
	if output == nil {
		op.Return = forever
	}
	h.ops = append(h.ops, op)
}
