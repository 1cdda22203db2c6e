package overload

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/test/switches"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// A page is its HTML and further files, which a browser loads on six streams.
const (
	pageFiles, pageFileSize = 12, 8000
	browserStreams          = 6
	fileTimeout             = 90 * time.Second
)

// pageCounts counts visits by their result. An incomplete page was admitted, but lacks a file.
type pageCounts struct {
	whole, refused, incomplete int
	partRefused                int // of the incomplete ones
}

// loadPage reports whether the site has admitted the visit, and the first error.
func loadPage(v *mt.Visitor, site *mt.Site) (admitted bool, err error) {
	loadFile := func() error {
		_, err := v.GetLarge(site, pageFileSize, fileTimeout)
		return err
	}
	if err := loadFile(); err != nil {
		return !errors.Is(err, syscall.ECONNREFUSED), err
	}
	var streams errgroup.Group
	streams.SetLimit(browserStreams)
	for range pageFiles - 1 {
		streams.Go(loadFile)
	}
	return true, streams.Wait()
}

// offerPages lets the visitors load pages in turn, and waits for those.
func offerPages(visitors []*mt.Visitor, site *mt.Site, visits int, interval time.Duration) (c pageCounts) {
	var mu sync.Mutex
	var browsers sync.WaitGroup
	for i := range visits {
		browsers.Go(func() {
			admitted, err := loadPage(visitors[i%len(visitors)], site)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				c.whole++
			case admitted:
				c.incomplete++
				if errors.Is(err, syscall.ECONNREFUSED) {
					c.partRefused++
				}
			default:
				c.refused++
			}
		})
		time.Sleep(interval)
	}
	browsers.Wait()
	return c
}

// TestReturningVisitorsGetWholePages runs whole machines, whose lines carry half of what the visitors request.
func TestReturningVisitorsGetWholePages(t *testing.T) {
	switches.SkipUnlessLong(t)
	const (
		line   = 150_000 // bytes per second
		visits = 140     // each by another visitor, since overlapping pages would be one visit
	)
	// A cluster admits more visits than it can finish in time: 4 to 16 % of them have been incomplete.
	for machines, maxIncomplete := range map[int]float64{1: 0.05, 3: 0.25} {
		t.Run(fmt.Sprint(machines, " machines"), func(t *testing.T) {
			mt.Run(t, 1, func(t *testing.T, w *mt.World) {
				site := w.NewSite("notes")
				w.StartCluster(machines, site)
				visitors := meetVisitors(w, site, visits)
				lineTime := time.Duration(pageCost(w, site, visitors[:12])) * time.Second / line
				for _, m := range w.Machines {
					m.Edge.Line.SetRate(line)
				}

				got := offerPages(visitors, site, visits, lineTime/2)
				t.Logf("%+v, at %v of the line for each page", got, lineTime)
				if got.refused == 0 || got.partRefused > 0 || got.whole < visits/3 {
					t.Errorf("got %+v; want refusals, all of whole visits, and a third of the pages whole", got)
				}
				if share := float64(got.incomplete) / float64(got.whole+got.incomplete); share > maxIncomplete {
					t.Errorf("share of incomplete pages among the admitted ones = %.2f, want at most %.2f", share, maxIncomplete)
				}
			})
		})
	}
}

// meetVisitors returns visitors of the public profile that have each loaded a small file.
func meetVisitors(w *mt.World, site *mt.Site, n int) (visitors []*mt.Visitor) {
	for seed := range uint64(n) {
		visitors = append(visitors, w.NewPublicVisitor(netprofile.Public(), seed))
	}
	time.Sleep(20 * time.Second) // for their tunnels
	var requests sync.WaitGroup
	for _, v := range visitors {
		requests.Go(func() { _, _ = v.Get(site, fileTimeout) }) // a failure only leaves a newcomer
		time.Sleep(time.Second)
	}
	requests.Wait()
	time.Sleep(20 * time.Second) // ends their visits
	return visitors
}

// pageCost returns the bytes that the owner's uplink sends for a page.
func pageCost(w *mt.World, site *mt.Site, visitors []*mt.Visitor) int {
	line := &w.Owner(site).Edge.Line
	before := line.Sent()
	offerPages(visitors, site, len(visitors), time.Second)
	time.Sleep(20 * time.Second) // ends their visits
	return int(line.Sent()-before) / len(visitors)
}
