//go:build linux

package wan

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// A visitor reloads a page that has not arrived after reloadTimeout, and one that has failed after retryDelay.
	reloadTimeout = 30 * time.Second
	retryDelay    = 3 * time.Second
	// A browsing visitor reads each page for a time between these.
	shortestReading, longestReading = 10 * time.Second, time.Minute
	// shortestRest leaves an idle visitor time to get its first page before the event.
	shortestRest = 20 * time.Second
	// earlyWindow is the part of the window in which most new visitors arrive, because the netDB may still list dead leases.
	earlyWindow = 30 * time.Second
	// downloadTail is how long downloads continue after an event's start. A stop waits for them.
	downloadTail = 90 * time.Second
)

// A role is what a visitor does around an event.
type role string

const (
	browsingRole role = "browsing"
	idleRole     role = "idle"
	newRole      role = "new"
	// downloadRole receives a feed, which trickles and names its machine. No other machine can continue that.
	downloadRole role = "download"
	// fileRole downloads a file that all machines have.
	fileRole role = "file"
	// warmUpRole marks the page with which an idle or downloading visitor gets its session.
	warmUpRole role = "warm-up"
)

// roleCycle has the roles of one router's Destinations at a site. Routers keep LeaseSets and sessions for each
// Destination, so every pair of a Destination and a site is a visitor of its own.
var roleCycle = []role{
	browsingRole, idleRole, newRole, newRole, idleRole, downloadRole, idleRole,
	browsingRole, newRole, newRole, idleRole, idleRole, newRole, newRole, fileRole,
}

// A failoverVisit is what one visitor does at one site during one event.
type failoverVisit struct {
	event   *failoverEvent
	station *station
	site    *site
	last    requestSample // its latest page that has arrived
}

// startVisits gives each station the same role at a site and at its classic counterpart.
func (e *failoverEvent) startVisits(ctx context.Context, visits *sync.WaitGroup) {
	for i := range e.sites {
		for j, station := range e.stations {
			position := (e.index*len(e.sites) + i + j) % len(roleCycle)
			// A new visitor takes part in every second event. By then both sides have forgotten each other.
			// The long window of a partition needs them all.
			sitsOut := roleCycle[position] == newRole && position%2 != e.number%2
			if sitsOut && e.Action != partition {
				continue
			}
			for _, s := range []*site{e.sites[i], e.classic[i]} {
				v := &failoverVisit{event: e, station: station, site: s}
				visits.Go(func() { v.play(ctx, roleCycle[position]) })
			}
		}
	}
}

func (v *failoverVisit) play(ctx context.Context, r role) {
	switch r {
	case browsingRole:
		v.browse(ctx)
	case idleRole:
		v.returnAfterRest(ctx)
	case newRole:
		v.arrive(ctx)
	case downloadRole:
		v.downloadAcrossEvent(ctx)
	case fileRole:
		v.downloadFileAcrossEvent(ctx)
	}
}

func (v *failoverVisit) browse(ctx context.Context) {
	present := v.event.start.sleepUntil(ctx, between(-eventLead, -eventLead/2))
	for present && !v.event.off.hasPassed(v.event.window()) {
		v.loadPage(ctx, browsingRole)
		present = sleep(ctx, between(shortestReading, longestReading))
	}
}

func (v *failoverVisit) returnAfterRest(ctx context.Context) {
	if !sleep(ctx, time.Until(v.event.restBegan.Add(between(0, *restFlag-shortestRest)))) {
		return
	}
	isIdle := v.loadPage(ctx, warmUpRole) && !v.event.start.hasPassed(0)
	if isIdle && v.awaitArrival(ctx, between(0, v.event.window())) {
		v.loadPage(ctx, idleRole)
	}
}

func (v *failoverVisit) arrive(ctx context.Context) {
	early := min(earlyWindow, *windowFlag)
	delay := between(0, early)
	if rand.N(3) == 0 {
		delay = between(early, *windowFlag)
	}
	if v.event.Action == partition {
		delay = between(0, v.event.window())
	}
	if v.awaitArrival(ctx, delay) {
		v.loadPage(ctx, newRole)
	}
}

// awaitArrival waits until the machine has been off for delay. In a reboot, a third of the visitors come during the stop instead.
func (v *failoverVisit) awaitArrival(ctx context.Context, delay time.Duration) bool {
	if v.event.Action == reboot && rand.N(3) == 0 {
		return v.event.start.sleepUntil(ctx, between(0, downloadTail))
	}
	return v.event.off.sleepUntil(ctx, delay)
}

// downloadAcrossEvent repeats a download until one is open at the last of the event's downloadMoments.
func (v *failoverVisit) downloadAcrossEvent(ctx context.Context) {
	start := v.event.start
	present := start.sleepUntil(ctx, between(-eventLead, -eventLead/2)) && v.loadPage(ctx, warmUpRole)
	last := slices.Max(v.event.downloadMoments())
	for present && !start.hasPassed(last-surveyLead) {
		v.download(ctx, time.Until(start.at.Add(v.event.feedTail())))
		present = sleep(ctx, retryDelay)
	}
}

// loadPage reloads until the page has arrived or the visitor gives up. It records the wait, and reports whether the page has arrived.
func (v *failoverVisit) loadPage(ctx context.Context, r role) bool {
	sample := v.newSample(r)
	patient, cancel := context.WithTimeout(ctx, *patienceFlag)
	defer cancel()
	for !sample.OK && patient.Err() == nil {
		attempt, cancel := context.WithTimeout(patient, reloadTimeout)
		v.fetch(attempt, &sample, 0, io.Discard)
		if !sample.OK {
			sleep(attempt, retryDelay) // returns immediately after a timeout
		}
		cancel()
	}
	v.record(&sample)
	if sample.OK {
		v.last = sample
	}
	return sample.OK
}

// download records one download of the given length. It must begin within reloadTimeout, and may then pause for the visitor's patience.
func (v *failoverVisit) download(ctx context.Context, length time.Duration) {
	sample := v.newSample(downloadRole)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(reloadTimeout, cancel)
	defer timer.Stop()
	v.fetch(ctx, &sample, int(length/chunkInterval), timerExtender{timer, *patienceFlag})
	v.record(&sample)
}

// A timerExtender is a Writer that resets a timer at each write.
type timerExtender struct {
	timer *time.Timer
	by    time.Duration
}

func (e timerExtender) Write(b []byte) (int, error) {
	e.timer.Reset(e.by)
	return len(b), nil
}

// fetch makes one request, and adds its result to the sample. It copies the body to progress.
func (v *failoverVisit) fetch(ctx context.Context, sample *requestSample, chunks int, progress io.Writer) {
	var body strings.Builder
	err := get(ctx, v.station.client, v.site.url("/%d", chunks), io.MultiWriter(&body, progress))
	machine, address := parseOriginLine(body.String())
	sample.OK, sample.Machine, sample.Address = err == nil, machine, cmp.Or(address, sample.Address)
	if err != nil {
		sample.addFailure(ctx, body.Len(), err)
	}
}

// addFailure records an attempt that has failed after that many bytes.
func (r *requestSample) addFailure(ctx context.Context, received int, err error) {
	r.Failures = append(r.Failures, fmt.Sprintf("%.0f s, %d bytes: %s", time.Since(r.Start).Seconds(), received, describeFailure(ctx, err)))
}

func describeFailure(ctx context.Context, err error) string {
	if ctx.Err() != nil {
		return "timeout"
	}
	return err.Error()
}

func (v *failoverVisit) newSample(r role) requestSample {
	return requestSample{
		Event: v.event.name, Site: v.site.name, SiteAddress: v.site.b32, Classic: v.site.control,
		Visitor: v.station.name, Router: v.station.router, Role: r,
		Start: time.Now(), LastPage: v.last.End, LastMachine: v.last.Machine,
	}
}

func (v *failoverVisit) record(sample *requestSample) {
	sample.End = time.Now()
	v.event.logError(v.event.samples.write(failoverSample{Request: sample}))
}

// between returns a random duration from low to high.
func between(low, high time.Duration) time.Duration { return low + rand.N(high-low+1) }
