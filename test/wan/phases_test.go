//go:build linux

package wan

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// pageTimeout is how long a visitor of the benchmark waits for a page.
const pageTimeout = 30 * time.Second

// transferTime is how long throughput is measured.
const transferTime = time.Minute

// Kinds of sample; each is the title of a row.
const (
	startTime    = "start to first page, s"
	firstVisit   = "first visit, 30 kB"
	repeatVisit  = "repeat visit, 30 kB"
	smallPage    = "repeat visit, 1 kB"
	sixCold      = "6 x 60 kB in parallel, no session"
	sixWarm      = "6 x 60 kB in parallel, after a page"
	pageAtFault  = "1 kB as a router fails"
	pageAfter    = "1 kB, idle while a router was killed"
	survivors    = "transfers that survived a router failure"
	roundTripLen = "round trip before a failure, s"
	siteCPU      = "CPU ms per MB downloaded, site and routers"
	edgeCPU      = "CPU ms per MB downloaded, edges with their transit"
	unreported   = "warm-up"
)

func pageOf(visitor string) string { return "30 kB to " + visitor }

func speedOf(d direction, streams int) string { return fmt.Sprintf("%s x %d, kB/s", d, streams) }

// windowShare is a download's speed in percent of what visitorWindow allows in each round trip.
const windowShare = "download x 1, % of the limit set by the visitor's window"

// visitorWindow is the data that i2pd 2.59 accepts without an ack, in bytes.
const visitorWindow = 512 * 1812

// stall is the shortest pause that makes a transfer count as unsteady.
const stall = 5 * time.Second

func steadyOf(d direction, streams int) string {
	return fmt.Sprintf("%s x %d, streams without a pause of %v", d, streams, stall)
}

func pauseOf(f fault, d direction, unit string) string {
	return fmt.Sprintf("router %s: %s pause, %s", f, d, unit)
}

func recoveryOf(f fault) string { return fmt.Sprintf("edge %s: from repair to a lease, s", f) }

// A visitorPool holds the visitors, which all sites share.
type visitorPool struct {
	scouts    []*visitor // wait for a site's first page
	readers   []*visitor // at least five
	strangers []*visitor // begin with parallel requests
	others    []*visitor // Java I2P and Onelease
	browser   *browser   // nil unless whole pages are measured
}

// A trial is one phase on one site.
type trial struct {
	*testNetwork
	*visitorPool
	samples
	site         *site
	timeout      time.Duration // timeout for one page
	transferrers []*visitor    // the readers that measure this site's throughput in this phase
	javaBrowser  *visitor      // this site's visitor on Java I2P, for whole pages
	faults       int           // number of injected router faults
}

var phases = map[string]func(*trial){
	"pages": (*trial).browsePages,
	"whole": (*trial).loadWholePages,
	"six":   (*trial).fetchSixFiles,
	"kill":  func(t *trial) { t.failover(killed) },
	"hole":  func(t *trial) { t.failover(blackHoled) },
	"back":  (*trial).returnAfterIdle,
	"down1": func(t *trial) { t.measureThroughput(download, 1) },
	"down8": func(t *trial) { t.measureThroughput(download, 8) },
	"up1":   func(t *trial) { t.measureThroughput(upload, 1) },
	"up8":   func(t *trial) { t.measureThroughput(upload, 8) },
	"idle":  func(*trial) { time.Sleep(time.Minute) },
}

// fetchPage fetches a page, records how long that took, and reports whether it succeeded.
func (t *trial) fetchPage(v *visitor, kind string, size int) bool {
	ctx, cancel := context.WithTimeout(t.tb.Context(), t.timeout)
	defer cancel()
	return t.timedTransfer(ctx, v, kind, download, contentReader{size: size}, new(transferMeter))
}

// timedTransfer runs a transfer and records its duration or failure.
func (t *trial) timedTransfer(ctx context.Context, v *visitor, kind string, d direction, body contentReader, m *transferMeter) bool {
	begin := time.Now()
	err := v.transfer(ctx, t.site, d, body, m)
	took := time.Since(begin).Seconds()
	t.events.Printf("%s: %s: %s: %s of %d bytes in %.2f s, error %v", t.site.name, v.name, kind, d, m.received(), took, err)
	if errors.Is(err, errCorrupt) {
		t.tb.Errorf("%s to %s: %v", t.site.name, v.name, err)
	}
	if err != nil {
		t.add(failedKind(kind), took)
		return false
	}
	t.add(kind, took)
	t.site.visited.Store(v, true)
	return true
}

// start starts the site and its routers, and requests a page every second until one arrives.
func (t *trial) start() {
	ctx, cancel := context.WithTimeout(t.tb.Context(), startTimeout)
	defer cancel()
	begin := time.Now()
	if err := t.startSite(ctx, t.site); err != nil {
		t.tb.Error(err)
		return
	}
	served := sync.OnceFunc(func() {
		t.add(startTime, time.Since(begin).Seconds())
		cancel()
	})
	var requests sync.WaitGroup
	defer requests.Wait()
	for i := 0; sleep(ctx, time.Second); i++ {
		requests.Go(func() {
			if t.scouts[i%len(t.scouts)].transfer(ctx, t.site, download, contentReader{size: kB}, new(transferMeter)) == nil {
				served()
			}
		})
	}
}

// browsePages makes visitors arrive one after another and browse for two minutes.
func (t *trial) browsePages() {
	end := time.Now().Add(2 * time.Minute)
	visitors := slices.Concat(t.others, t.readers)
	each(visitors, func(i int, v *visitor) {
		time.Sleep(time.Duration(i) * 45 * time.Second / time.Duration(len(visitors)))
		for n := 0; time.Now().Before(end); n++ {
			switch _, visited := t.site.visited.Load(v); {
			case i < len(t.others):
				t.fetchPage(v, pageOf(v.name), 30*kB)
			case !visited:
				t.fetchPage(v, firstVisit, 30*kB)
			case n%2 == 0:
				t.fetchPage(v, repeatVisit, 30*kB)
			default:
				t.fetchPage(v, smallPage, kB)
			}
			time.Sleep(min(4*time.Second+rand.N(6*time.Second), time.Until(end)))
		}
	})
}

// fetchSixFiles makes visitors request six files in parallel, as browsers do. The strangers have no
// session if their last request was over two minutes ago.
func (t *trial) fetchSixFiles() {
	each(slices.Concat(t.strangers, t.readers[:2]), func(i int, v *visitor) {
		time.Sleep(time.Duration(i) * 3 * time.Second)
		kind := sixCold
		if i >= len(t.strangers) {
			kind = sixWarm
			t.fetchPage(v, unreported, kB)
		}
		runConcurrently(6, func(int) { t.fetchPage(v, kind, 60*kB) })
	})
}

// measureThroughput measures the throughput of some visitors over a minute from the request, slow
// start included.
func (t *trial) measureThroughput(d direction, streams int) {
	size := 1 << 30 // more than can arrive
	if d == upload {
		size = 30 << 20 // within the proxy's limit for bodies
	}
	if d == download {
		defer t.recordCPU(streams)()
	}
	each(t.transferrers, func(_ int, v *visitor) {
		t.fetchPage(v, unreported, kB)
		var roundTrip time.Duration
		if asked := time.Now(); d == download && streams == 1 && t.fetchPage(v, unreported, 100) {
			roundTrip = time.Since(asked)
		}
		ctx, cancel := context.WithTimeout(t.tb.Context(), transferTime)
		defer cancel()
		begin, meters := time.Now(), make([]transferMeter, streams)
		runConcurrently(streams, func(i int) { t.timedTransfer(ctx, v, unreported, d, contentReader{size: size}, &meters[i]) })
		total := 0
		for i := range meters {
			total += meters[i].received()
			pause, kind := meters[i].longestPause(begin), steadyOf(d, streams)
			if pause >= stall || meters[i].received() == 0 {
				kind = failedKind(kind)
			}
			t.add(kind, pause.Seconds())
			t.events.Printf("%s: %s: longest pause %.1f s", t.site.name, v.name, pause.Seconds())
		}
		t.add(speedOf(d, streams), float64(total)/kB/transferTime.Seconds())
		if roundTrip > 0 {
			t.add(windowShare, 100*float64(total)/visitorWindow*roundTrip.Seconds()/transferTime.Seconds())
		}
	})
}

// recordCPU returns a function that records the site's CPU time for each MB downloaded since.
func (t *trial) recordCPU(streams int) (stop func()) {
	siteBefore, edgesBefore := t.site.processorTime()
	return func() {
		site, edges := t.site.processorTime()
		megabytes := t.sum(speedOf(download, streams)) * transferTime.Seconds() / 1000
		if megabytes == 0 {
			return
		}
		t.add(siteCPU, float64((site-siteBefore).Milliseconds())/megabytes)
		if t.site.edges {
			t.add(edgeCPU, float64((edges-edgesBefore).Milliseconds())/megabytes)
		}
	}
}

// failover makes the site's busiest router fail during three slow downloads and two slow uploads.
// It records the longest pause in each direction, because only some transfers use that router. The
// control site loses no router, so its pauses are caused by the network alone.
func (t *trial) failover(f fault) {
	const (
		rate   = 4 * kB
		before = 8 * time.Second
		watch  = 20 * time.Second
	)
	directions := []direction{download, download, download, upload, upload}
	each(t.readers, func(_ int, v *visitor) {
		if t.fetchPage(v, unreported, kB) {
			t.fetchPage(v, roundTripLen, 100)
		}
	})
	ctx, cancel := context.WithTimeout(t.tb.Context(), before+watch+t.timeout)
	defer cancel()
	var requests sync.WaitGroup
	meters := make([]transferMeter, len(directions))
	body := contentReader{size: rate * int((before + watch).Seconds()), rate: rate}
	for i, d := range directions {
		requests.Go(func() { t.timedTransfer(ctx, t.readers[i], survivors, d, body, &meters[i]) })
	}
	time.Sleep(before / 2)
	victim := t.site.busiestRouter(before / 2)
	failedAt := time.Now()
	if victim != nil {
		t.inject(victim, f)
		defer t.restore(victim, f)
	}
	for _, v := range t.readers[len(directions):] {
		requests.Go(func() { t.fetchPage(v, pageAtFault, kB) })
	}
	time.Sleep(watch)
	longest := map[direction]float64{}
	for i, d := range directions {
		pause := meters[i].longestPause(failedAt).Seconds()
		t.events.Printf("%s: %s: %s: %.2f", t.site.name, t.readers[i].name, pauseOf(f, d, "s"), pause)
		longest[d] = max(longest[d], pause)
	}
	for d, pause := range longest {
		t.add(pauseOf(f, d, "s"), pause)
		t.add(pauseOf(f, d, "round trips"), pause/quantile(t.sorted(roundTripLen), 0.5))
	}
	requests.Wait()
}

// returnAfterIdle kills a router while the visitors are idle and their sessions are old enough to
// be replaced. They return 72 s later, so that their replies to the site's handshakes are late.
func (t *trial) returnAfterIdle() {
	each(t.readers, func(_ int, v *visitor) { t.fetchPage(v, unreported, kB) })
	time.Sleep(125 * time.Second)
	returnAt := time.Now().Add(72 * time.Second)
	if !t.site.control {
		t.inject(t.site.routers[0], killed)
		t.restore(t.site.routers[0], killed)
	}
	each(t.readers, func(_ int, v *visitor) {
		runConcurrently(3, func(i int) {
			time.Sleep(time.Until(returnAt) + time.Duration(i)*8*time.Second)
			t.fetchPage(v, pageAfter, kB)
		})
	})
}

func (t *trial) inject(router *node, f fault) {
	t.events.Printf("%s: %s %s", t.site.name, router, f)
	t.faults++
	f.inject(router)
}

// restore repairs a router and gives it time to build tunnels.
func (t *trial) restore(router *node, f fault) {
	t.repair(router, f)
	if router.edge != nil { // i2pd's own connections may take much longer to recover
		begin := time.Now()
		if err := t.awaitLeases(t.site, router); err != nil {
			t.tb.Error(err)
		}
		t.add(recoveryOf(f), time.Since(begin).Seconds())
	}
	time.Sleep(8 * time.Second)
}
