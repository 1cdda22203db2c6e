package stock

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/test/streamservice"
)

// A visit is one visitor at one site. It records how long the visitor waited, or 0 if it was never
// served:
//   - page: for its first page
//   - drained: during a download while its serving router was drained
//   - killed: during a download, or for the next page, after that router was killed
//   - restarted: for the next page after the site was restarted
type visit struct {
	site                             *matrixSite
	by                               *visitorSession
	page, drained, killed, restarted time.Duration

	cancel  context.CancelFunc // stops keepAlive
	running sync.WaitGroup
}

func (v *visit) String() string {
	return fmt.Sprintf("%s at a site on %s", v.by, v.site.name)
}

func (v *visitorSession) String() string {
	if v.published {
		return v.on.name + ", LeaseSet published"
	}
	return v.on.name + ", as a browser"
}

const (
	// pageSize is the size of a small page.
	pageSize = 10_000
	// attemptTimeout is how long a visitor waits for a page before it retries. giveUpTimeout is how
	// long it keeps retrying, since Java I2P holds on to a session for 8 minutes.
	attemptTimeout    = 10 * time.Second
	giveUpTimeout     = 10 * time.Minute
	keepAliveInterval = 15 * time.Second
)

// get downloads a transfer from the site.
func (v *visit) get(ctx context.Context, t streamservice.Transfer, m *streamservice.Meter, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := v.by.dial(ctx, v.site.keys.Destination.Base64())
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	return streamservice.Get(conn, t, m)
}

// await retries until a page loads, and returns the time since began, or 0 if it gives up.
func (v *visit) await(ctx context.Context, began time.Time) time.Duration {
	for time.Since(began) < giveUpTimeout && ctx.Err() == nil {
		tried := time.Now()
		if v.get(ctx, streamservice.Transfer{Size: pageSize, Seed: 3}, new(streamservice.Meter), attemptTimeout) == nil {
			return time.Since(began)
		}
		select {
		case <-time.After(time.Until(tried.Add(time.Second))): // the attempt may have failed immediately
		case <-ctx.Done():
		}
	}
	return 0
}

// keepAlive makes the visitor load a page periodically, until stopKeepAlive is called.
func (v *visit) keepAlive(ctx context.Context) {
	ctx, v.cancel = context.WithCancel(ctx)
	v.running.Go(func() {
		for {
			_ = v.get(ctx, streamservice.Transfer{Size: 100, Seed: 3}, new(streamservice.Meter), attemptTimeout) // the next attempt may succeed
			select {
			case <-time.After(keepAliveInterval):
			case <-ctx.Done():
				return
			}
		}
	})
}

func (v *visit) stopKeepAlive() {
	v.cancel()
	v.running.Wait()
}

// logProgress logs the test's progress, and records the machine's load average, which affects all
// measurements.
func (m *matrix) logProgress(done string) {
	text, _ := os.ReadFile("/proc/loadavg")
	load, _ := strconv.ParseFloat(strings.Split(string(text), " ")[0], 64) // 0 on other systems
	m.loads = append(m.loads, load)
	m.t.Logf("%s after %.0f s, load average %.1f", done, time.Since(m.began).Seconds(), load)
}

// report prints the table. It fails the test if a visitor was never served again, or if one with a
// published LeaseSet waited long for another serving router.
func (m *matrix) report() {
	m.t.Helper()
	m.t.Logf("\n%s\nload average during the run: %.0f to %.0f, with %d processors",
		m.table(), slices.Min(m.loads), slices.Max(m.loads), runtime.NumCPU())
	for _, v := range m.visits {
		if v.page == 0 || (!v.site.loses && (v.drained == 0 || v.restarted == 0)) || (v.site.loses && v.killed == 0) {
			m.t.Errorf("%v was not served in some step (shown as 0): first page %v, drain %v, loss %v, restart %v", v, v.page, v.drained, v.killed, v.restarted)
		}
		if v.by.published && max(v.drained, v.killed) > time.Minute {
			m.t.Errorf("%v waited %v after a drain and %v after a kill, want at most 1m", v, v.drained, v.killed)
		}
	}
}

// columns lists the columns of the table. Each has a function that returns a visit's time, and
// whether the column applies to that visit.
var columns = []struct {
	name  string
	value func(v *visit) (waited time.Duration, has bool)
}{
	{"first page", func(v *visit) (time.Duration, bool) { return v.page, true }},
	{"router drained", func(v *visit) (time.Duration, bool) { return v.drained, !v.site.loses }},
	{"router killed", func(v *visit) (time.Duration, bool) { return v.killed, v.site.loses }},
	{"`onelease up` restarted", func(v *visit) (time.Duration, bool) { return v.restarted, !v.site.loses }},
}

// table returns a row for each kind of serving router and visitor, with the minimum and maximum
// wait in seconds across all publishers.
func (m *matrix) table() string {
	var b strings.Builder
	b.WriteString("| serving routers | visitor |")
	for _, c := range columns {
		b.WriteString(" " + c.name + " |")
	}
	b.WriteString("\n|---|---|" + strings.Repeat("---|", len(columns)) + "\n")
	for _, members := range m.kinds {
		for _, k := range m.kinds {
			for _, by := range k.visitors {
				fmt.Fprintf(&b, "| %s | %s |", members.name, by)
				for _, c := range columns {
					fmt.Fprintf(&b, " %s |", m.formatWaitRange(members, by, c.value))
				}
				b.WriteString("\n")
			}
		}
	}
	return b.String()
}

// formatWaitRange formats the range of a visitor's waits at sites on the given routers.
func (m *matrix) formatWaitRange(members *routerKind, by *visitorSession, value func(*visit) (time.Duration, bool)) string {
	var all []time.Duration
	for _, v := range m.visits {
		if waited, has := value(v); has && v.site.members == members && v.by == by {
			all = append(all, waited)
		}
	}
	shortest, longest := inSeconds(slices.Min(all)), inSeconds(slices.Max(all))
	if shortest == longest {
		return longest
	}
	return shortest + " to " + longest
}

// inSeconds formats d in seconds, with one decimal below 10 s.
func inSeconds(d time.Duration) string {
	switch {
	case d == 0:
		return "never"
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f", d.Seconds())
	}
	return fmt.Sprintf("%.0f", d.Seconds())
}
