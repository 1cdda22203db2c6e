package demo

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// A run is one demo in progress.
type run struct {
	cfg     Config
	world   *world
	display display
	start   time.Time // when the visitors started
	events  []*event
	// initial is the number of visitors that each member served before the first kill.
	initial map[string]int
	report  Report
}

// Run runs the demo described by cfg until it finishes or ctx is canceled. It returns ErrLost if
// requests went unanswered and no kill explains that.
func Run(ctx context.Context, cfg Config) error {
	defer cfg.Admin.Close()
	r := &run{cfg: cfg, display: newDisplay(cfg)}
	var err error
	if cfg.Plugin != "" {
		r.report.Plugin, err = cfg.describePlugin(ctx)
		if err != nil {
			return err
		}
	}
	w, err := newWorld(cfg)
	if err != nil {
		return err
	}
	r.world = w
	unwatch := r.serveAdmin()
	err = r.runAll(ctx)
	unwatch()
	r.display.end()
	if closeErr := w.close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return err
	}
	if err := r.write(); err != nil {
		return err
	}
	return r.report.verdict()
}

// serveAdmin serves the status of the node until stop is called, if Config.Admin is set.
func (r *run) serveAdmin() (stop func()) {
	if r.cfg.Admin == nil {
		return func() {}
	}
	stop = r.cfg.Admin.Serve(r.world.view().Snapshot)
	r.display.print(r.cfg.Admin.Where())
	return stop
}

// runAll waits until the routers are ready, runs the visitors' traffic, and completes the report.
func (r *run) runAll(ctx context.Context) error {
	r.display.print("building tunnels: this takes about 15 seconds, as on real routers")
	if err := r.world.waitReady(ctx, r.cfg, r.display.progress); err != nil {
		return err
	}
	r.start = time.Now()
	r.describe()
	if err := r.traffic(ctx); err != nil {
		return err
	}
	r.completeReport(ctx)
	return nil
}

// describe records the LeaseSet that the visitors find.
func (r *run) describe() {
	merged := r.world.balancers().GetMerged()
	r.report.Destination = r.world.dest.Base32()
	r.report.Policy = &r.cfg.Policy
	r.report.Seed = &r.cfg.Seed
	r.report.LeaseSet.Leases = int(merged.GetLeases())
	r.report.LeaseSet.Routers = int(merged.GetRouters())
}

// traffic has all visitors send requests and download for at least Config.For, and then waits for the
// last responses and for the downloads to finish.
func (r *run) traffic(ctx context.Context) error {
	downloading, cancel := context.WithCancel(ctx)
	var downloads sync.WaitGroup
	for _, c := range r.world.downloading() {
		downloads.Go(func() { c.download.run(downloading, c.served) })
	}
	defer downloads.Wait()
	defer cancel()
	if err := r.requests(ctx); err != nil {
		return err
	}
	if err := r.watch(ctx, time.Now().Add(responseTimeout)); err != nil {
		return err
	}
	if err := r.awaitStreams(ctx); err != nil {
		return err
	}
	return r.awaitNetDB(ctx)
}

// requests has all visitors send requests while parts are killed, and until a plugin has recovered from that.
// It then waits for the outcome of each request to a plugin, unless that is down for good.
func (r *run) requests(ctx context.Context) error {
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	sending, stopSending := context.WithCancel(ctx)
	defer stopSending()

	var probing atomic.Int64
	for _, c := range r.world.clients {
		if c.prober == nil {
			clients.Go(func() { c.sendRequests(sending) })
			continue
		}
		probing.Add(1)
		clients.Go(func() {
			defer probing.Add(-1)
			c.prober.run(ctx, sending)
		})
	}

	if err := r.killParts(ctx); err != nil {
		return err
	}
	if err := r.awaitPlugins(ctx); err != nil {
		return err
	}
	if err := r.awaitVisitors(ctx); err != nil {
		return err
	}

	stopSending()
	for probing.Load() > 0 && !r.world.isPluginDown() {
		if err := r.watch(ctx, time.Now().Add(pollInterval)); err != nil {
			return err
		}
	}
	return nil
}

// awaitVisitors waits until no kill can explain a failure of the last requests to a plugin. Otherwise a demo
// could pass although the plugin has answered nothing since the kill.
func (r *run) awaitVisitors(ctx context.Context) error {
	if r.world.probes == nil {
		return nil
	}
	for r.world.tally.IsRecovering(time.Now()) {
		if err := r.watch(ctx, time.Now().Add(pollInterval)); err != nil {
			return err
		}
	}
	return nil
}

// awaitNetDB waits until the leases of killed routers have left the netDB. That can take a while,
// because a publisher gets a new LeaseSet at most once in 21 s.
func (r *run) awaitNetDB(ctx context.Context) error {
	until := time.Now().Add(netDBTimeout)
	for r.pending() && time.Now().Before(until) {
		if err := r.watch(ctx, time.Now().Add(pollInterval)); err != nil {
			return err
		}
	}
	return nil
}

// netDBTimeout is how long a demo waits for the netDB at the end.
const netDBTimeout = 25 * time.Second

func (r *run) pending() bool {
	for _, e := range r.events {
		if e.report.LeasesGoneMS == nil && removesLeases(e.report.Kind) {
			return true
		}
	}
	return false
}

// killParts performs the configured kills, spread evenly over Config.For.
func (r *run) killParts(ctx context.Context) error {
	kills := r.cfg.kills()
	step := r.cfg.For / time.Duration(len(kills)+1)
	for i, part := range kills {
		at := r.start.Add(step * time.Duration(i+1))
		if err := r.watch(ctx, at); err != nil {
			return err
		}
		if err := r.awaitPlugins(ctx); err != nil {
			return err
		}
		if i == 0 {
			r.world.network.AgeSessions(r.cfg.Age)
		}
		if err := r.killNext(part); err != nil {
			return err
		}
	}
	return r.watch(ctx, r.start.Add(r.cfg.For))
}

// watch checks events and updates the display until the given time.
func (r *run) watch(ctx context.Context, until time.Time) error {
	for now := time.Now(); now.Before(until); now = time.Now() {
		select {
		case <-r.world.site.Done():
			return r.world.site.Close() // Close returns the cause
		default:
		}
		if err := r.world.probes.check(); err != nil {
			return err
		}
		r.checkPluginExits(now)
		r.checkEvents(now)
		r.display.table(r)
		if !retry.Sleep(ctx, min(pollInterval, until.Sub(now))) {
			return ErrInterrupted
		}
	}
	return nil
}

// ErrInterrupted means that the user interrupted the demo.
var ErrInterrupted = errors.New("interrupted")

// completeReport adds the final results to the report.
func (r *run) completeReport(ctx context.Context) {
	r.report.LeaseSet.InNetDB = r.inNetDB(ctx)
	r.report.LeaseSet.Publishes = r.world.publishes
	r.report.Requests = r.world.tally.Requests(time.Now(), 0)
	r.report.Streams = r.world.streams()
	r.completePluginReport()
	r.report.Events = []EventReport{}
	for _, e := range r.events {
		r.report.Events = append(r.report.Events, e.report)
	}
}

func (r *run) write() error {
	if r.cfg.JSON {
		return r.report.WriteJSON(r.cfg.Out)
	}
	r.report.writeText(r.cfg.Out)
	return nil
}
