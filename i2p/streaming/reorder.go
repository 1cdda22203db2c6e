package streaming

import "time"

const (
	// maxReorderSteps limits the reorder window to one round trip.
	maxReorderSteps = 3
	// reorderMemory is the number of round trips after which the window narrows by one step.
	reorderMemory = 12
)

// reordering tracks how much a stream's packets overtake each other, as in RFC 8985, section 6.2.
// The reader of a lost packet waits for the reorder window and a round trip, so the window stays
// wide only while packets keep arriving late.
type reordering struct {
	steps int           // quarters of a round trip that are added to the first
	at    time.Duration // when steps was last raised
}

func (r reordering) stepsAt(now, srtt time.Duration) int {
	return max(r.steps-int((now-r.at)/max(reorderMemory*srtt, 1)), 0)
}

// reorderWindow returns how much later than its successors a packet may arrive before it counts
// as lost.
func (t *timing) reorderWindow(now time.Duration) time.Duration {
	quarters := 1 + t.reorder.stepsAt(now, t.srtt)
	return max(t.srtt*time.Duration(quarters)/4, 2*time.Millisecond)
}

// widenReorderWindow records that an overtaken packet was mistaken for lost. The packets of one
// round trip count as one event, since a delay on a hop affects many.
func (t *timing) widenReorderWindow(now time.Duration) {
	if r := t.reorder; r.at == 0 || now-r.at >= t.srtt {
		t.reorder = reordering{steps: min(r.stepsAt(now, t.srtt)+1, maxReorderSteps), at: now}
	}
}
