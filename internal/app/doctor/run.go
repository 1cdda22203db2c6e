package doctor

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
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
	check, on string
	at        time.Time
}

// start runs a check of one subject in a new goroutine, once all channels in after are closed.
func (r *run) start(check, on string, do func(ctx context.Context) []Result, after ...<-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.results)
	r.results = append(r.results, nil)
	r.tasks.Go(func() {
		for _, done := range after {
			<-done
		}
		r.begin(n, pendingTask{check, on, time.Now()})
		r.end(n, r.withTimeout(check, on, do))
	})
}

func (r *run) begin(n int, b pendingTask) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending == nil {
		r.pending = map[int]pendingTask{}
	}
	r.pending[n] = b
}

func (r *run) end(n int, results []Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, n)
	r.results[n] = results
}

// withTimeout calls do with the check's timeout, and returns Unknown if do does not return in time.
func (r *run) withTimeout(check, on string, do func(ctx context.Context) []Result) []Result {
	ctx, cancel := context.WithTimeout(r.ctx, limit(check))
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
		return unknown(check, on, fmt.Sprintf("the check did not finish within %v", limit(check)))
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
			r.cfg.Progress(r.waiting())
		}
	}
}

// collect sorts the results in the order of Table. The results of one check keep their order.
func (r *run) collect() Report {
	var report Report
	all := slices.Concat(r.results...)
	for _, c := range Table {
		report.add(slices.DeleteFunc(slices.Clone(all), func(one Result) bool { return one.Check != c.Name }))
	}
	return report
}

// waiting returns the checks in progress, oldest first.
func (r *run) waiting() (all []Pending) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.pending {
		all = append(all, Pending{b.check, b.on, time.Since(b.at), limit(b.check)})
	}
	slices.SortFunc(all, func(a, b Pending) int { return int(b.Since - a.Since) })
	return all
}
