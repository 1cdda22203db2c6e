// Package roundtrips counts the round trips of visitors in coarse buckets, for a report that must identify
// none of them. It is not for congestion control: see package rtt.
//
//	var h roundtrips.Histogram
//	h[roundtrips.BucketOf(rtt)]++
//	summary := h.Summary() // nil until there are enough visitors
//
// This package is unsupported: any release may change, move or delete it.
package roundtrips

import (
	"slices"
	"time"
)

// MinVisitors is the number of visitors below which there is no Summary.
const MinVisitors = 50

// bounds are the upper bounds of the buckets, in seconds. The last one also takes longer round trips.
var bounds = [...]float64{0.2, 0.4, 0.6, 0.8, 1, 1.3, 1.6, 2, 2.5, 3, 4, 5, 6.5, 8, 11, 15, 30}

// Buckets is the number of buckets.
const Buckets = len(bounds)

// A Histogram has the number of visitors in each bucket.
type Histogram [Buckets]uint64

// BucketOf returns the index of a round trip's bucket.
func BucketOf(rtt time.Duration) int {
	i, _ := slices.BinarySearch(bounds[:], rtt.Seconds())
	return min(i, Buckets-1)
}

// Add adds the visitors of other to h.
func (h *Histogram) Add(other Histogram) {
	for i, n := range other {
		h[i] += n
	}
}

// A Summary has quantiles of the round trips, in seconds. Each is the upper bound of its bucket.
type Summary struct {
	Visitors float64 `json:"visitors"`
	P5       float64 `json:"p5"`
	P25      float64 `json:"p25"`
	Median   float64 `json:"p50"`
	P75      float64 `json:"p75"`
	P95      float64 `json:"p95"`
}

// Summary returns nil if h has fewer than MinVisitors.
func (h *Histogram) Summary() *Summary {
	var total uint64
	for _, n := range h {
		total += n
	}
	if total < MinVisitors {
		return nil
	}

	quantile := func(percent uint64) float64 {
		i, covered := 0, h[0]
		for covered*100 < total*percent {
			i++
			covered += h[i]
		}
		return bounds[i]
	}
	return &Summary{
		Visitors: float64(total),
		P5:       quantile(5),
		P25:      quantile(25),
		Median:   quantile(50),
		P75:      quantile(75),
		P95:      quantile(95),
	}
}
