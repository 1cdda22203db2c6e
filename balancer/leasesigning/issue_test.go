package leasesigning

import (
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

func TestClipLeavesTheOriginalAlone(t *testing.T) {
	epochStart := time.Unix(1_800_000_000, 0)
	leases := []i2p.Lease{{End: epochStart.Add(time.Minute)}, {End: epochStart.Add(time.Hour)}}
	got := capExpiry(leases, epochStart.Add(2*time.Minute))
	if got[0].End != epochStart.Add(time.Minute) || got[1].End != epochStart.Add(2*time.Minute) {
		t.Errorf("clip = %v, want leases ending after 1m and 2m", got)
	}
	if leases[1].End != epochStart.Add(time.Hour) {
		t.Error("clip changed its argument")
	}
}
