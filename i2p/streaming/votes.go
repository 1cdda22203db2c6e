package streaming

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Each of the last votingPeers peers has one vote. All but fastPeers must be slow to show a queue.
const (
	votingPeers = 16
	fastPeers   = 3
)

// A vote describes a peer's latest ack.
type vote struct {
	peer             i2p.Hash
	firstSentAt, rtt time.Duration // of the newest packet
	isAmbiguous      bool          // that packet was sent more than once
	resent           float64       // the share of retransmissions among the packets of its stream
}

// A tally summarizes the votes. Only fastPeers round trips are below fast, a majority reach median, and a quarter slow.
type tally struct {
	fast, median, mean, slow time.Duration
	resent                   float64 // the mean
}

// A ballot holds the votes of the last votingPeers peers, oldest first.
type ballot []vote

// add replaces the peer's earlier vote, or the oldest one.
func (b *ballot) add(v vote) {
	*b = slices.DeleteFunc(*b, func(earlier vote) bool { return earlier.peer == v.peer })
	if len(*b) == votingPeers {
		*b = slices.Delete(*b, 0, 1)
	}
	*b = append(*b, v)
}

// mean returns the mean round trip of the votes, however few, or 0 if there is none.
func (b ballot) mean() time.Duration {
	var sum time.Duration
	for _, v := range b {
		sum += v.rtt
	}
	return sum / time.Duration(max(len(b), 1))
}

// count returns the zero tally for too few votes.
func (b ballot) count() (t tally) {
	if len(b) < votingPeers {
		return t
	}
	var sorted [votingPeers]time.Duration
	for i, v := range b {
		sorted[i] = v.rtt
		t.mean += v.rtt / votingPeers
		t.resent += v.resent / votingPeers
	}
	slices.Sort(sorted[:])
	t.fast = sorted[fastPeers]
	t.median = sorted[votingPeers/2-1]
	t.slow = sorted[votingPeers*3/4]
	return t
}
