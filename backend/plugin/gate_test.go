package plugin

import (
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestParcelWaitsForALaterCommit has parcels that arrive while the gate waits for an earlier one.
func TestParcelWaitsForALaterCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commitTime = 100 * time.Millisecond
		count := 0
		read := func() parcel[time.Time] {
			time.Sleep(7 * time.Millisecond)
			p := parcel[time.Time]{value: time.Now(), size: 1}
			if count++; count == 100 {
				p.err = io.EOF
			}
			return p
		}
		var began time.Time
		commits := 0
		await := func() error {
			commits++
			began = time.Now()
			time.Sleep(commitTime)
			return nil
		}

		var arrivals []time.Time
		for p := range gated(read, await) {
			if began.Before(p.value) {
				t.Errorf("a parcel has passed with a commit that began %v before it", p.value.Sub(began))
			}
			arrivals = append(arrivals, p.value)
		}
		if len(arrivals) != 100 || !slices.IsSortedFunc(arrivals, time.Time.Compare) {
			t.Errorf("%d parcels have passed, want 100 in their order", len(arrivals))
		}
		if commits > 9 {
			t.Errorf("commits = %d, want at most 9: parcels must share them", commits)
		}
	})
}

func TestGateReadsOnlySoFarAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 32 << 10
		var reads atomic.Int32
		read := func() parcel[int] { return parcel[int]{value: int(reads.Add(1)), size: size} }
		errLost := errors.New("the lead has passed")
		await := func() error {
			time.Sleep(time.Hour)
			return errLost
		}

		for _, err := range gated(read, await) {
			if err != errLost {
				t.Errorf("error with the first parcel = %v, want that of the commit", err)
			}
			break
		}
		if got, want := int(reads.Load()), readAhead/size+2; got > want {
			t.Errorf("reads = %d, want at most %d", got, want)
		}
	})
}
