//go:build linux

package wan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
)

const (
	// restartTarget is how soon after the start of a process every visitor has a page.
	restartTarget = 15 * time.Second
	// restartInterval is the time from the visitors' pages to the next restart.
	restartInterval = 35 * time.Second
	// A visitor that is idle for long sits out this many restarts.
	longIdleRestarts = 5
)

// A restart is a way to stop Onelease, applied to some machines.
type restart struct{ how, which string }

func allRestarts() (all []restart) {
	for _, which := range []string{"all together", "each in turn", "one"} {
		for _, how := range []string{"restart", "kill -9", "upgrade"} {
			all = append(all, restart{how, which})
		}
	}
	return all
}

// TestRestartTargets restarts a single machine and a cluster of three in every way, and checks that new,
// active and idle visitors on i2pd and Java I2P have a page within restartTarget of the last start.
func TestRestartTargets(t *testing.T) {
	i2pd.Require(t)
	program := *programFlag
	if program == "" {
		program = programs.Build(t, "cmd/onelease")
	}
	w := &wave{testNetwork: newWorld(t, worldConfig{dir: cmp.Or(*logsFlag, t.TempDir()), program: program, profile: withDelay, hops: 20, seed: 1})}
	restarts := allRestarts()
	visitors := w.newRestartVisitors(2 + len(restarts))
	var sites []*site
	for name, kind := range map[string]siteKind{"alone": {edges: true, alone: true}, "cluster": siteKinds["cluster"]} {
		installed := w.path(name + "/onelease")
		w.check(install(program, installed))
		s := w.newSiteOfKind(name, kind, installed)
		s.program = installed
		sites = append(sites, s)
	}

	each(sites, func(_ int, s *site) {
		ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
		defer cancel()
		if err := w.startSite(ctx, s); err != nil {
			t.Error(err)
			return
		}
		each(slices.Concat(visitors[:2]...), func(_ int, v *visitor) { w.awaitPage(ctx, v, s, time.Now()) })
		if ctx.Err() != nil {
			t.Errorf("%s has not served its first visitors", s.name)
			return
		}
		defer w.keepBrowsing(s, visitors[0])()

		// Each restart has new visitors, which return after the next one, and again much later.
		for i, r := range restarts {
			time.Sleep(restartInterval)
			crowd := map[string][]*visitor{"active": visitors[0], "idle": visitors[i+1], "new": visitors[i+2]}
			if i >= longIdleRestarts {
				crowd["long idle"] = visitors[i+1-longIdleRestarts]
			}
			w.measureRestart(s, r, i, crowd)
		}
	})
}

// newRestartVisitors returns n pairs of visitors, on i2pd and on Java I2P.
func (w *wave) newRestartVisitors(n int) [][]*visitor {
	proxies, java := w.newProxies("i2pd", n), w.newJavaRouter()
	pairs := make([][]*visitor, n)
	each(proxies, func(i int, proxy *visitor) {
		// On a busy machine Java I2P may be left with too few peers for longer tunnels.
		client := java.OpenVisitor(w.tb, javai2p.VisitorOptions{Hops: 1}).HTTPClient()
		pairs[i] = []*visitor{proxy, {name: fmt.Sprint("Java", i), client: client}}
	})
	if w.tb.Failed() {
		w.tb.FailNow()
	}
	return pairs
}

func (w *wave) keepBrowsing(s *site, visitors []*visitor) (stop func()) {
	ctx, cancel := context.WithCancel(w.tb.Context())
	var browsing sync.WaitGroup
	for _, v := range visitors {
		browsing.Go(func() {
			for sleep(ctx, time.Second) {
				w.request(ctx, v, s)
			}
		})
	}
	return func() {
		cancel()
		browsing.Wait()
	}
}

// measureRestart applies the n-th restart, and logs the waits of each habit's visitors.
func (w *wave) measureRestart(s *site, r restart, n int, crowd map[string][]*visitor) {
	w.events.Println(s.name, r)
	if err := w.applyRestart(s, r, n); err != nil {
		w.tb.Errorf("%s, %v: %v", s.name, r, err)
		return
	}
	started := time.Now()
	ctx, cancel := context.WithTimeout(w.tb.Context(), 2*time.Minute)
	defer cancel()

	habits := slices.Sorted(maps.Keys(crowd))
	cells := make([]string, len(habits))
	each(habits, func(i int, habit string) {
		waits := make([]float64, len(crowd[habit]))
		each(crowd[habit], func(j int, v *visitor) {
			waits[j] = w.timeToPage(ctx, v, s, started)
			if waits[j] > restartTarget.Seconds() {
				w.tb.Errorf("%s, %v: %s visitor %s waited %.1f s, want at most %v", s.name, r, habit, v.name, waits[j], restartTarget)
			}
		})
		cells[i] = fmt.Sprintf("%s %.1f", habit, waits)
	})
	w.tb.Logf("%s, %v: seconds on [i2pd Java]: %s", s.name, r, strings.Join(cells, ", "))
}

// timeToPage is like awaitPage, but lets the other requests finish. A stream that Java I2P has abandoned would
// prolong the next drain by minutes.
func (w *wave) timeToPage(ctx context.Context, v *visitor, s *site, begin time.Time) float64 {
	waiting, served := context.WithCancel(ctx)
	defer served()
	wait := never
	var first sync.Once
	var open sync.WaitGroup
	for more := true; more; more = sleep(waiting, requestInterval) {
		open.Go(func() {
			if r := w.request(ctx, v, s); r.served {
				first.Do(func() { wait = r.done.Sub(begin).Seconds() })
				served()
			}
		})
	}
	open.Wait()
	return wait
}

// applyRestart returns when the last process has been started.
func (w *wave) applyRestart(s *site, r restart, n int) (err error) {
	groups := [][]*node{s.routers}
	switch r.which {
	case "each in turn":
		groups = slices.Collect(slices.Chunk(s.routers, 1))
	case "one":
		groups = [][]*node{{s.routers[n%len(s.routers)]}}
	}
	if r.how == "upgrade" {
		err = install(w.program, s.program)
	}

	for _, group := range groups {
		each(group, func(_ int, machine *node) {
			if r.how == "kill -9" {
				machine.Kill()
			} else {
				machine.Terminate(startTimeout)
			}
		})
		for _, machine := range group {
			err = errors.Join(err, machine.start())
		}
	}
	return err
}

// install replaces a program as a package manager does.
func install(from, to string) error {
	// Only a child writes the file, since one that this process had open could not be executed.
	if out, err := exec.Command("cp", from, to+".new").CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return os.Rename(to+".new", to)
}
