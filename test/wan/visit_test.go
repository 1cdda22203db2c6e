//go:build linux

package wan

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// requestInterval is the time between two requests of a visitor that browses, or waits for a page.
	requestInterval = 5 * time.Second
	// requestTimeout is how long each request stays open.
	requestTimeout = 30 * time.Second
	// followInterval is the time between a visitor's pages once it has had one after the disturbance.
	followInterval = 20 * time.Second
	// openDownloadTime is how long a download lasts beyond the beginning of a restart. A stop that waits
	// for it without serving others misses the target.
	openDownloadTime = 2 * maskedTarget * time.Second
)

// A habit says what a visitor does before it needs a page.
type habit struct {
	name   string
	active bool          // requests a page every requestInterval
	rest   time.Duration // time since its last page; zero for a new visitor
}

var habits = []habit{
	{name: "active", active: true},
	{name: "new"},
	{name: "idle 1 min", rest: time.Minute},
	{name: "idle 5 min", rest: 5 * time.Minute},
	{name: "idle 9 min", rest: longestRest},
}

// A guest is a visitor with a habit.
type guest struct {
	*visitor
	habit habit
}

// A crowd has a guest of each habit on i2pd and on Java I2P.
type crowd []guest

// A visit is a crowd that uses a site, and its control, around one disturbance.
type visit struct {
	wave        *wave
	subject     *subject
	disturbance *disturbance
	crowd       crowd
	injects     bool      // false if another track disturbs the shared network
	origin      time.Time // no visitor arrives earlier
	begin       time.Time
	until       time.Time // visits continue until then

	ended chan struct{} // closed when end is set
	end   time.Time

	mu sync.Mutex // guards the outcome
}

func (v *visit) isMasked() bool { return v.disturbance.isMasked(v.subject.layout) }

func (v *visit) run() {
	v.ended = make(chan struct{})
	var result outcome
	var guests sync.WaitGroup
	for _, g := range v.crowd {
		behave := v.comeBack
		if g.habit.active {
			behave = v.browse
		}
		guests.Go(func() { behave(g, v.subject.site, &result.Site) })
		if !v.isMasked() {
			guests.Go(func() { behave(g, v.subject.control, &result.Control) })
		}
	}
	time.Sleep(time.Until(v.begin.Add(-lead / 2)))
	if v.disturbance.restart {
		guests.Go(v.holdDownload)
	}
	victims := v.subject.chooseVictims(v.disturbance)
	time.Sleep(time.Until(v.begin))
	if v.injects {
		v.wave.disturb(v.subject, v.disturbance, victims)
	} else {
		time.Sleep(v.disturbance.lasts)
	}
	v.end = time.Now()
	close(v.ended)
	if v.end.After(v.until) {
		v.wave.tb.Errorf("%s on %s took %v, which left no time for visits", v.disturbance.name, v.subject.site.name, v.end.Sub(v.begin))
		v.wave.report.invalidate(cellKey{v.subject.layout.name, v.disturbance.name})
	}
	guests.Wait()
	v.wave.record(v.subject, v.disturbance, result)
}

// holdDownload keeps a slow download open.
func (v *visit) holdDownload() {
	lasts := time.Until(v.begin) + openDownloadTime
	ctx, cancel := context.WithTimeout(v.wave.tb.Context(), lasts+requestTimeout)
	defer cancel()
	body := contentReader{size: kB * int(lasts.Seconds()), rate: kB}
	_ = v.wave.scouts[0].transfer(ctx, v.subject.site, download, body, new(transferMeter)) // streams end with their process
}

// keepVisiting returns the longest wait for a guest's further pages. Some lockouts begin only when the
// disturbance has ended.
func (v *visit) keepVisiting(g guest, s *site) (longest float64) {
	for longest != never && time.Until(v.until) > followInterval {
		time.Sleep(followInterval)
		longest = max(longest, v.needPage(g, s))
	}
	return longest
}

// needPage returns the seconds until the guest has a page, or never.
func (v *visit) needPage(g guest, s *site) float64 {
	ctx, cancel := context.WithTimeout(v.wave.tb.Context(), patience)
	defer cancel()
	return v.wave.awaitPage(ctx, g.visitor, s, time.Now())
}

// comeBack is a new or idle visitor. It needs a page when the disturbance ends. If other members should
// mask the disturbance, it comes at the worst time instead, just after the beginning.
func (v *visit) comeBack(g guest, s *site, to *experience) {
	arrival := v.begin.Add(v.disturbance.lasts)
	if v.isMasked() {
		arrival = latest(v.begin.Add(time.Second), v.origin.Add(g.habit.rest))
	}
	if g.habit.rest > 0 {
		// A rest is longer than its habit says if the disturbance is.
		time.Sleep(min(time.Until(arrival.Add(-g.habit.rest)), time.Until(v.begin.Add(-lead/2))))
		ctx, cancel := context.WithDeadline(v.wave.tb.Context(), v.begin)
		v.wave.awaitPage(ctx, g.visitor, s, time.Now())
		cancel()
	}
	if v.isMasked() {
		time.Sleep(time.Until(arrival))
	} else {
		<-v.ended
	}
	first := v.needPage(g, s)
	later := v.keepVisiting(g, s)

	v.mu.Lock()
	defer v.mu.Unlock()
	to.add(g.name, max(first, later))
}

// browse is an active visitor. It requests pages from before the disturbance until it has one after it,
// but at least for another minute if the disturbance is masked, since a member's return can cost pages too.
func (v *visit) browse(g guest, s *site, to *experience) {
	// The offset keeps requests from coinciding with the beginning or the end.
	time.Sleep(time.Until(v.begin.Add(-lead + time.Second)))
	var mu sync.Mutex
	var requests []request
	var open sync.WaitGroup
	for {
		mu.Lock()
		done := v.hasSeenEnough(requests)
		mu.Unlock()
		if done {
			break
		}
		open.Go(func() {
			r := v.wave.request(v.wave.tb.Context(), g.visitor, s)
			mu.Lock()
			defer mu.Unlock()
			requests = append(requests, r)
		})
		time.Sleep(requestInterval)
	}
	open.Wait()
	later := v.keepVisiting(g, s)

	from := v.end
	if v.disturbance.restart {
		from = v.begin
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	wait := to.addBrowsing(requests, v.begin, v.end, v.isMasked())
	to.add(g.name, max(wait, longestGap(requests, from), later))
}

func (v *visit) hasSeenEnough(requests []request) bool {
	select {
	case <-v.ended:
	default:
		return false
	}
	if v.isMasked() {
		return time.Since(v.end) > time.Minute
	}
	return time.Since(v.end) > patience || nextPage(requests, v.end) != never
}

// awaitPage requests a page every requestInterval, and returns the seconds from begin until one has
// arrived, or never.
func (w *wave) awaitPage(ctx context.Context, v *visitor, s *site, begin time.Time) float64 {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wait := never
	var first sync.Once
	var open sync.WaitGroup
	for more := true; more; more = sleep(ctx, requestInterval) {
		open.Go(func() {
			if r := w.request(ctx, v, s); r.served {
				first.Do(func() { wait = r.done.Sub(begin).Seconds() })
				cancel()
			}
		})
	}
	open.Wait()
	return wait
}

// request fetches a page of 1 kB.
func (w *wave) request(ctx context.Context, v *visitor, s *site) request {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	sent := time.Now()
	err := v.transfer(ctx, s, download, contentReader{size: kB}, new(transferMeter))
	if errors.Is(err, errCorrupt) {
		w.tb.Errorf("%s to %s: %v", s.name, v.name, err)
	}
	w.events.Printf("%s: %s: page in %.1f s, error %v", s.name, v.name, time.Since(sent).Seconds(), err)
	return request{sent: sent, done: time.Now(), served: err == nil}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
