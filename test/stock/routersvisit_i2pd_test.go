package stock

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/test/streamservice"
)

// A visit is a visitor at a site, and how long it waited, 0 if for ever: for its first page, in a
// download while its member was drained, in one while that was killed or until the next page, and
// until the next page when the site was restarted.
type visit struct {
	site                             *matrixSite
	by                               *visitorSession
	page, drained, killed, restarted time.Duration

	hush    context.CancelFunc // ends talk
	talking sync.WaitGroup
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
	// pageSize is that of a small page.
	pageSize = 10_000
	// tryTime is how long a visitor waits for a page before it tries again, and patienceTime how
	// long it does so: Java I2P keeps to a session for 8 minutes.
	tryTime      = 10 * time.Second
	patienceTime = 10 * time.Minute
	talkEvery    = 15 * time.Second
)

// get has the site send something.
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

// await tries until a page comes, and returns how long after began that is.
func (v *visit) await(ctx context.Context, began time.Time) time.Duration {
	for time.Since(began) < patienceTime && ctx.Err() == nil {
		tried := time.Now()
		if v.get(ctx, streamservice.Transfer{Size: pageSize, Seed: 3}, new(streamservice.Meter), tryTime) == nil {
			return time.Since(began)
		}
		select {
		case <-time.After(time.Until(tried.Add(time.Second))): // it may have failed at once
		case <-ctx.Done():
		}
	}
	return 0
}

// talk has the visitor load a page now and then, until rest.
func (v *visit) talk(ctx context.Context) {
	ctx, v.hush = context.WithCancel(ctx)
	v.talking.Go(func() {
		for {
			_ = v.get(ctx, streamservice.Transfer{Size: 100, Seed: 3}, new(streamservice.Meter), tryTime) // the next one may come
			select {
			case <-time.After(talkEvery):
			case <-ctx.Done():
				return
			}
		}
	})
}

func (v *visit) rest() {
	v.hush()
	v.talking.Wait()
}

// note logs how far the test is, and keeps the machine's load average, on which all that is
// measured depends.
func (m *matrix) note(done string) {
	text, _ := os.ReadFile("/proc/loadavg")
	load, _ := strconv.ParseFloat(strings.Split(string(text), " ")[0], 64) // 0 on other systems
	m.loads = append(m.loads, load)
	m.t.Logf("%s after %.0f s, load average %.1f", done, time.Since(m.began).Seconds(), load)
}

var update = flag.Bool("update", false, "TestSoakRouters writes its table into docs/performance.md")

const performancePage = "../../docs/performance.md"

var routersBlock = regexp.MustCompile(`(?s)(<!-- generated: routers; see make test-routers -->\n).*?(<!-- end -->)`)

// report prints the table. It fails the test if a visitor was not served any more, or if one with a
// published LeaseSet waited long for another member.
func (m *matrix) report() {
	m.t.Helper()
	table := fmt.Sprintf("%s\nLoad average of the machine meanwhile: %.0f to %.0f, with %d processors.\n",
		m.table(), slices.Min(m.loads), slices.Max(m.loads), runtime.NumCPU())
	m.t.Log("\n" + table)
	for _, v := range m.visits {
		if v.page == 0 || !v.site.loses && (v.drained == 0 || v.restarted == 0) || v.site.loses && v.killed == 0 {
			m.t.Errorf("%v, 0 is for ever: the first page after %v, a drain %v, a loss %v, a restart %v", v, v.page, v.drained, v.killed, v.restarted)
		}
		if v.by.published && max(v.drained, v.killed) > time.Minute {
			m.t.Errorf("%v waited for %v when its member was drained, or %v when it was killed", v, v.drained, v.killed)
		}
	}
	if !*update {
		return
	}
	page, err := os.ReadFile(performancePage)
	if err == nil && len(routersBlock.FindAll(page, -1)) != 1 {
		err = fmt.Errorf("%s: want one block for the table", performancePage)
	}
	if err == nil {
		err = os.WriteFile(performancePage, routersBlock.ReplaceAll(page, []byte("${1}"+table+"${2}")), 0o644)
	}
	if err != nil {
		m.t.Error(err)
	}
}

// columns of the table, and whether a visit has such a time.
var columns = []struct {
	name string
	of   func(v *visit) (waited time.Duration, has bool)
}{
	{"first page", func(v *visit) (time.Duration, bool) { return v.page, true }},
	{"router drained", func(v *visit) (time.Duration, bool) { return v.drained, !v.site.loses }},
	{"router killed", func(v *visit) (time.Duration, bool) { return v.killed, v.site.loses }},
	{"`onelease up` restarted", func(v *visit) (time.Duration, bool) { return v.restarted, !v.site.loses }},
}

// table has a line for each kind of serving routers and visitors, with the seconds that they waited:
// the least and the most for all publishers.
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
					fmt.Fprintf(&b, " %s |", m.waited(members, by, c.of))
				}
				b.WriteString("\n")
			}
		}
	}
	return b.String()
}

// waited is how long the visitor did at sites on those routers.
func (m *matrix) waited(members *routerKind, by *visitorSession, of func(*visit) (time.Duration, bool)) string {
	var all []time.Duration
	for _, v := range m.visits {
		if waited, has := of(v); has && v.site.members == members && v.by == by {
			all = append(all, waited)
		}
	}
	least, most := inSeconds(slices.Min(all)), inSeconds(slices.Max(all))
	if least == most {
		return most
	}
	return least + " to " + most
}

// inSeconds has a decimal where that says something.
func inSeconds(d time.Duration) string {
	switch {
	case d == 0:
		return "for ever"
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f", d.Seconds())
	}
	return fmt.Sprintf("%.0f", d.Seconds())
}
