package stock

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// A survivalResult summarizes the effects of one kind of loss.
type survivalResult struct {
	transfers, failed int
	// downloads and uploads hold the longest stall of each stream on the lost router.
	downloads, uploads []time.Duration
}

func (r *survivalResult) check(t *testing.T, l routerLoss, version string) {
	t.Helper()
	t.Logf("i2pd %s, %s: %d transfers, %d failed; stalls on the lost router: downloads %s, uploads %s",
		version, l.name, r.transfers, r.failed, quantiles(r.downloads), quantiles(r.uploads))
	if r.transfers >= 10 { // with fewer transfers, a single failure is not significant
		r.checkFailures(t, l.name)
	}
	stalls, limit := slices.Concat(r.downloads, r.uploads), l.p50
	if strings.HasPrefix(version, "2.45.") {
		// i2pd 2.45 retransmits after one and a half round trips, again after two more, and then
		// only after 9 s, regardless of what it receives meanwhile (Streaming.cpp,
		// HandleResendTimer). With this network's round trips, the 9 s wait starts before the loss
		// is detected, and occasionally without any loss. Only downloads are therefore checked.
		stalls = r.downloads
		if r.transfers < 20 {
			limit = 10 * time.Second
		}
	}
	slices.Sort(stalls)
	if n := len(stalls); n > 0 && stalls[n/2] > limit {
		t.Errorf("%s: median stall = %v, want at most %v", l.name, stalls[n/2], limit)
	}
}

// checkFailures checks that at least nine in ten transfers succeeded.
func (r *survivalResult) checkFailures(t *testing.T, what string) {
	t.Helper()
	if 10*r.failed > r.transfers {
		t.Errorf("%s: %d of %d transfers failed, want at most 10%%", what, r.failed, r.transfers)
	}
}

// quantiles formats the median and the maximum of d, in seconds.
func quantiles(d []time.Duration) string {
	if len(d) == 0 {
		return "(none)"
	}
	d = slices.Sorted(slices.Values(d))
	return fmt.Sprintf("p50 %.2f s, max %.2f s (%d)", d[len(d)/2].Seconds(), d[len(d)-1].Seconds(), len(d))
}

// add records the results of the transfers. Only the routers know which transfers were on the lost
// router, so add assumes that they are the ones that stalled longest, as many as that router had
// visitors.
func (r *survivalResult) add(runs []*streamRun, remotes int) {
	slices.SortFunc(runs, func(a, b *streamRun) int { return int(b.meter.Report().Gap - a.meter.Report().Gap) })
	for i, run := range runs {
		r.transfers++
		if run.err != nil {
			r.failed++
		}
		switch gap := run.meter.Report().Gap; {
		case i >= remotes:
		case run.up:
			r.uploads = append(r.uploads, gap)
		default:
			r.downloads = append(r.downloads, gap)
		}
	}
}
