package doctor

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/router/redact"
)

const (
	// progressInterval is the time between calls of Config.Progress.
	progressInterval = 5 * time.Second
	// gracePeriod is how long to wait for a check after its timeout. A check that hangs in the file
	// system ignores its context.
	gracePeriod = time.Second
)

// A run is one execution of the checks.
type run struct {
	cfg   Config
	ctx   context.Context
	log   *slog.Logger
	tasks sync.WaitGroup

	mu      sync.Mutex
	results [][]Result // indexed by task, in the order in which the tasks were started
	pending map[int]pendingTask
}

// A pendingTask has started but not finished.
type pendingTask struct {
	check, target string
	startedAt     time.Time
}

// start runs a check of one subject in a new goroutine, once all channels in after are closed.
func (r *run) start(check, target string, do func(ctx context.Context) []Result, after ...<-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.results)
	r.results = append(r.results, nil)
	r.tasks.Go(func() {
		for _, done := range after {
			<-done
		}
		r.markStarted(n, pendingTask{check, target, time.Now()})
		r.markFinished(n, r.withTimeout(check, target, do))
	})
}

func (r *run) markStarted(n int, b pendingTask) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending == nil {
		r.pending = map[int]pendingTask{}
	}
	r.pending[n] = b
}

func (r *run) markFinished(n int, results []Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, n)
	r.results[n] = results
}

// withTimeout calls do with the check's timeout, and returns Unknown if do does not return in time.
func (r *run) withTimeout(check, target string, do func(ctx context.Context) []Result) []Result {
	ctx, cancel := context.WithTimeout(r.ctx, timeoutOf(check))
	defer cancel()
	results := make(chan []Result, 1)
	go func() { results <- do(ctx) }()
	select {
	case found := <-results:
		return found
	case <-ctx.Done():
	}
	select {
	case found := <-results:
		return found
	case <-time.After(gracePeriod):
		return unknown(check, target, fmt.Sprintf("the check did not finish within %v", timeoutOf(check)))
	}
}

// report waits for all checks, and returns their results.
func (r *run) report() Report {
	done := make(chan struct{})
	go func() {
		r.tasks.Wait()
		close(done)
	}()
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return r.collect()
		case <-tick.C:
			r.cfg.Progress(r.pendingChecks())
		}
	}
}

// collect sorts the results in the order of Table. The results of one check keep their order.
func (r *run) collect() Report {
	var report Report
	all := slices.Concat(r.results...)
	for _, c := range Table {
		report.add(slices.DeleteFunc(slices.Clone(all), func(result Result) bool { return result.Check != c.Name }))
	}
	return report
}

// pendingChecks returns the checks in progress, oldest first.
func (r *run) pendingChecks() (all []Pending) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.pending {
		all = append(all, Pending{b.check, redact.Text(b.target), time.Since(b.startedAt), timeoutOf(b.check)})
	}
	slices.SortFunc(all, func(a, b Pending) int { return int(b.Since - a.Since) })
	return all
}
