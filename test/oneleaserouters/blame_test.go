package oneleaserouters

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
)

const (
	blameInterval = 250 * time.Millisecond
	// starvedAfter is how long the edge or the test may wait for a processor in one blameInterval. An
	// edge is suspected after 600 ms of silence at the earliest.
	starvedAfter = 200 * time.Millisecond
	// starvationEffect is how long after such a wait a suspicion may be its result.
	starvationEffect = 3 * time.Second
)

// A blameWatch counts how often an edge is reported as unresponsive. On a machine that runs dozens
// of routers that can be true, so it counts separately the reports that follow a wait for a processor.
type blameWatch struct {
	cancel           context.CancelFunc
	running          sync.WaitGroup
	healthy, starved uint64
}

// watchBlame watches the edge until stop is called or the test ends. suspicions returns the number of
// reports so far.
func watchBlame(t *testing.T, edge *i2pd.Router, suspicions func() uint64) *blameWatch {
	w := &blameWatch{}
	var ctx context.Context
	ctx, w.cancel = context.WithCancel(t.Context())
	t.Cleanup(w.running.Wait)
	w.running.Go(func() {
		var starvedAt time.Time
		waited, unattributed := processorWait(edge.Pid()), uint64(0)
		for ctx.Err() == nil {
			began, waitedBefore := time.Now(), waited
			time.Sleep(blameInterval)
			waited = processorWait(edge.Pid())
			if time.Since(began)-blameInterval > starvedAfter || waited-waitedBefore > starvedAfter {
				starvedAt = time.Now()
			}
			// The kernel adds a wait only once it is over, so reports are attributed an interval later.
			if time.Since(starvedAt) < starvationEffect {
				w.starved += unattributed
			} else {
				w.healthy += unattributed
			}
			unattributed = suspicions() - w.healthy - w.starved
		}
	})
	return w
}

func (w *blameWatch) stop() (healthy, starved uint64) {
	w.cancel()
	w.running.Wait()
	return w.healthy, w.starved
}

// processorWait returns how long the threads of a process have waited for a processor, in total.
func processorWait(pid int) (total time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // the pattern is valid
	for _, thread := range threads {
		var ran, waited int64
		text, _ := os.ReadFile(thread) // the thread may have exited
		_, _ = fmt.Sscan(string(text), &ran, &waited)
		total += time.Duration(waited)
	}
	return total
}
