package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/internal/retry"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// medianProfile has the median round trip and rate of the public network's visitors.
var medianProfile = netprofile.Profile{RoundTrip: 1600 * time.Millisecond, Rate: 50_000}

// audienceLead is how long an audience takes to gather.
const audienceLead = time.Minute

// An audience is the visitors of a site during a loss. Each must get its page, its notice or its reset.
type audience struct {
	w          *mt.World
	t          *testing.T
	site       *mt.Site
	newVisitor func() *mt.Visitor

	ctx    context.Context // ends all visits
	cancel context.CancelFunc
	visits sync.WaitGroup

	mu        sync.Mutex
	idle      []*mt.Visitor
	browsers  []*browser
	downloads []*download
	newcomers []*browser
	leases    map[*mt.Machine][]i2p.Lease // all that an idle visitor was seen to hold
}

// A browser loads one page after another, and reloads those that fail.
type browser struct {
	waitingSince time.Time // zero while it reads
	longestWait  time.Duration
}

func (b *browser) notePage() {
	b.longestWait = max(b.longestWait, time.Since(b.waitingSince))
	b.waitingSince = time.Time{}
}

// A download is a response that has begun to arrive.
type download struct {
	machine      string
	began        time.Time
	lastProgress time.Time
	longestPause time.Duration
	err          error // io.EOF if it is complete
}

func (d *download) String() string {
	return fmt.Sprintf("the download of %s from %s", d.began.UTC().Format(time.TimeOnly), d.machine)
}

func newAudience(t *testing.T, w *mt.World, site *mt.Site, newVisitor func() *mt.Visitor) *audience {
	a := &audience{w: w, t: t, site: site, newVisitor: newVisitor, leases: map[*mt.Machine][]i2p.Lease{}}
	a.ctx, a.cancel = context.WithCancel(t.Context())
	return a
}

// close ends all visits.
func (a *audience) close() {
	a.cancel()
	a.visits.Wait()
}

// gather lets visitors of each kind arrive during audienceLead. The last ones are too young for the copies of a
// second successor.
func (a *audience) gather() {
	end := time.Now().Add(audienceLead)
	arriveAt := func(lead time.Duration, visit func(*mt.Visitor)) {
		v := a.newVisitor()
		a.visits.Go(func() {
			if retry.Sleep(a.ctx, time.Until(end.Add(-lead))) {
				visit(v)
			}
		})
	}

	arriveAt(45*time.Second, a.rest)
	arriveAt(7*time.Second, a.rest)
	arriveAt(30*time.Second, a.browse)
	arriveAt(25*time.Second, a.browse)
	arriveAt(12*time.Second, a.order)
	arriveAt(11*time.Second, a.order)
	for _, lead := range []time.Duration{20, 15, 8, 6, 5, 4} {
		arriveAt(lead*time.Second, a.download)
	}
	time.Sleep(time.Until(end))
}

// rest loads one page, after which the visitor is idle.
func (a *audience) rest(v *mt.Visitor) {
	if _, err := v.Get(a.site, mt.PageTimeout); err != nil {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.idle = append(a.idle, v)
	a.noteLeasesLocked(v)
}

// noteLeasesLocked records whose leases a visitor holds, while their machines can still be asked.
func (a *audience) noteLeasesLocked(v *mt.Visitor) {
	ls := v.LeaseSet(a.site)
	if ls == nil {
		return
	}
	for _, m := range a.w.Machines {
		for _, lease := range ls.Leases {
			if m.Holds(a.site, lease) {
				a.leases[m] = append(a.leases[m], lease)
			}
		}
	}
}

// leasesByMachine returns the leases that idle visitors hold. Call it just before the loss.
func (a *audience) leasesByMachine() map[*mt.Machine][]i2p.Lease {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, v := range a.idle {
		a.noteLeasesLocked(v)
	}
	return maps.Clone(a.leases)
}

func (a *audience) browse(v *mt.Visitor) {
	b := new(browser)
	a.update(func() { a.browsers = append(a.browsers, b) })
	for retry.Sleep(a.ctx, 3*time.Second) {
		a.update(func() {
			if b.waitingSince.IsZero() {
				b.waitingSince = time.Now()
			}
		})
		if _, err := v.Get(a.site, 3*mt.PageTimeout); err != nil {
			continue
		}
		a.update(b.notePage)
	}
}

// orderInterval is shorter than the time in which a cluster notices a fault, so that each fault meets an order.
const orderInterval = 1900 * time.Millisecond

// order sends one POST after another. The referee counts their executions.
func (a *audience) order(v *mt.Visitor) {
	for retry.Sleep(a.ctx, orderInterval) {
		a.visits.Go(func() { v.Send(a.site, http.MethodPost, 3*mt.PageTimeout) })
	}
}

// admitNewcomers lets a new visitor arrive every newcomerInterval, for that long. Each reloads a page until it has it.
func (a *audience) admitNewcomers(duration time.Duration) {
	for delay := time.Duration(0); delay < duration; delay += newcomerInterval {
		a.visits.Go(func() {
			if retry.Sleep(a.ctx, delay) {
				a.awaitFirstPage()
			}
		})
	}
}

const newcomerInterval = 15 * time.Second

func (a *audience) awaitFirstPage() {
	v := a.newVisitor()
	b := &browser{waitingSince: time.Now()}
	a.update(func() { a.newcomers = append(a.newcomers, b) })

	for retry.Sleep(a.ctx, time.Second) {
		if _, err := v.Get(a.site, 3*mt.PageTimeout); err == nil {
			a.update(b.notePage)
			return
		}
	}
}

// downloadTime is longer than any stop waits for a download.
const downloadTime = 10 * time.Minute

func (a *audience) download(v *mt.Visitor) {
	began := time.Now() // the application can fail while the response's start is on its way
	machine, body, err := v.Download(a.ctx, a.site, downloadTime)
	if err != nil {
		return
	}
	d := &download{machine: machine, began: began, lastProgress: time.Now()}
	a.update(func() { a.downloads = append(a.downloads, d) })

	for err == nil {
		_, err = io.CopyN(io.Discard, body, 1000)
		a.update(func() {
			d.longestPause = max(d.longestPause, time.Since(d.lastProgress))
			d.lastProgress = time.Now()
			d.err = err
		})
	}
}

// downloadFrom adds downloads until one comes from m.
func (a *audience) downloadFrom(m *mt.Machine) {
	a.w.Await("a download from "+m.Name, 10*time.Minute, func() bool {
		v := a.w.NewVisitor()
		a.visits.Go(func() { a.download(v) })
		time.Sleep(time.Second)

		a.mu.Lock()
		defer a.mu.Unlock()
		return slices.ContainsFunc(a.downloads, func(d *download) bool { return d.machine == m.Name })
	})
}

func (a *audience) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
}

// checkNotices checks that no idle visitor would use one of a lost machine's leases.
func (a *audience) checkNotices(lost []i2p.Lease) {
	a.t.Helper()
	const javaOveruse = time.Minute
	isUsable := func(l i2p.Lease) bool {
		return time.Since(l.End) < javaOveruse && slices.ContainsFunc(lost, l.SameTunnel)
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	for i, v := range a.idle {
		ls := v.LeaseSet(a.site)
		if ls == nil {
			continue
		}
		if at := slices.IndexFunc(ls.Leases, isUsable); at >= 0 {
			a.t.Errorf("idle visitor %d holds a lease of the lost machine that ends in %v, want a notice", i, time.Until(ls.Leases[at].End))
		}
	}
}

// checkServed checks that no visitor has been waiting for longer than limit, and that the idle ones get a page.
func (a *audience) checkServed(limit time.Duration) {
	a.t.Helper()
	a.mu.Lock()
	for i, b := range a.browsers {
		if !b.waitingSince.IsZero() && time.Since(b.waitingSince) > limit {
			a.t.Errorf("browsing visitor %d has been waiting for %v, want a page within %v", i, time.Since(b.waitingSince), limit)
		}
	}
	for _, d := range a.downloads {
		isReset := errors.Is(d.err, syscall.ECONNRESET)
		switch pause := time.Since(d.lastProgress); {
		case d.err == nil && pause > limit:
			a.t.Errorf("%v has been hanging for %v, want data or a reset within %v", d, pause, limit)
		case d.err != nil && d.err != io.EOF && !isReset && !a.isClosedByApplication(d):
			a.t.Errorf("%v ended with %q, want a reset", d, d.err)
		}
	}
	idle := slices.Clone(a.idle)
	a.mu.Unlock()

	expectPages(a.t, a.site, "its rest", idle...)
}

// isClosedByApplication reports whether a download's application has gone down behind a TCP proxy, which cannot tell
// that from the end of a response.
func (a *audience) isClosedByApplication(d *download) bool {
	return slices.ContainsFunc(a.w.Machines, func(m *mt.Machine) bool {
		isBehindTCP := m.Name == d.machine && m.File.Table(a.site).Scheme == "tcp"
		return isBehindTCP && m.Application(a.site).WentDownSince(d.began)
	})
}

// checkNewcomers checks that each new visitor has got its page within limit, or can still get it.
func (a *audience) checkNewcomers(limit time.Duration) {
	a.t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, b := range a.newcomers {
		wait := b.longestWait
		if !b.waitingSince.IsZero() {
			wait = time.Since(b.waitingSince)
		}
		if wait > limit {
			a.t.Errorf("new visitor %d waited %v for its page, want at most %v", i, wait, limit)
		}
	}
}

// checkWaits is like checkServed, and also checks the waits that are over.
func (a *audience) checkWaits(limit time.Duration) {
	a.t.Helper()
	a.checkServed(limit)

	a.mu.Lock()
	defer a.mu.Unlock()
	for i, b := range a.browsers {
		if b.longestWait > limit {
			a.t.Errorf("browsing visitor %d waited %v for a page, want at most %v", i, b.longestWait, limit)
		}
	}
	for _, d := range a.downloads {
		if d.longestPause > limit {
			a.t.Errorf("%v paused for %v, want data or a reset within %v", d, d.longestPause, limit)
		}
	}
}

// checkSurvivors checks that only the lost machines' downloads have broken.
func (a *audience) checkSurvivors(lost ...*mt.Machine) {
	a.t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, d := range a.downloads {
		isLost := slices.ContainsFunc(lost, func(m *mt.Machine) bool { return m.Name == d.machine })
		if !isLost && d.err != nil && d.err != io.EOF {
			a.t.Errorf("%v ended with %q, want it to outlast the loss of other machines", d, d.err)
		}
	}
}
