package streaming

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// The page of a browser: the HTML, and then its parts on six connections.
const htmlSize, partSize, parts, browserPage = 20_000, 12_700, 17, htmlSize + parts*partSize

const browserStreams = 6

var errPart = errors.New("the page lacks a part")

func (tn *town) browse(v *end) error {
	if err := tn.fetch(v, htmlSize, 2*time.Minute); err != nil {
		return err
	}
	var connections errgroup.Group
	connections.SetLimit(browserStreams)
	for range parts {
		connections.Go(func() error { return tn.fetch(v, partSize, 2*time.Minute) })
	}
	if err := connections.Wait(); err != nil {
		return fmt.Errorf("%w: %w", errPart, err)
	}
	return nil
}

// TestPagesAreWhole has so many streams that about 30 lose one of their first two packets. One in 1,200 streams
// loses its copy too.
func TestPagesAreWhole(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runTown(t, townConfig{}, func(t *testing.T, tn *town) {
		const pages = 40
		errs := make([]error, pages)
		for i := range errs {
			v := tn.newVisitor()
			tn.running.Go(func() { errs[i] = tn.browse(v) })
			time.Sleep(5 * time.Second)
		}
		tn.running.Wait()
		if failures := slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(failures) > 2 {
			t.Errorf("%d of %d pages failed, want at most 2: %v", len(failures), pages, failures)
		}
	})
}

// TestSlowAndDistantVisitors checks that false timeouts neither fail a page nor send much of it twice.
func TestSlowAndDistantVisitors(t *testing.T) {
	for name, profile := range map[string]netprofile.Profile{
		"a round trip of 4 s":   {RoundTrip: 4 * time.Second, Rate: 50_000},
		"a round trip of 9.5 s": {RoundTrip: 9500 * time.Millisecond, Rate: 50_000},
		"a round trip of 15 s":  {RoundTrip: 15 * time.Second, Rate: 50_000},
		"a tunnel of 8 kB/s":    {RoundTrip: 2 * time.Second, Rate: 8_000},
	} {
		t.Run(name, func(t *testing.T) {
			runTown(t, townConfig{}, func(t *testing.T, tn *town) {
				v := tn.newVisitor()
				tn.wire.set(func() { v.profile = profile })
				start := time.Now()
				testkit.Check(t, tn.browse(v))
				cost := float64(tn.site.sentBytes()) / browserPage
				t.Logf("%v, and %.2f bytes for each byte", time.Since(start), cost)
				if cost > 1.35 {
					t.Errorf("bytes sent for each byte of the page = %.2f, want at most 1.35", cost)
				}
			})
		})
	}
}

// TestQueuedStreamIsNotTimedOut has a tunnel so slow that the last of six files waits for longer than its timeout.
func TestQueuedStreamIsNotTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, start := newPlain(t, netprofile.Profile{RoundTrip: time.Second, Rate: 15_000}, Limits{}, 0), time.Now()
		p.arrive(parts)
		time.Sleep(time.Minute)
		if got := p.count(start, time.Now()); got.unfinished > 0 {
			t.Errorf("got %v; want a whole page", got)
		}
		if got := p.site.Stats().Retransmits; got > 0 {
			t.Errorf("retransmissions on a path without loss = %d, want 0", got)
		}
	})
}

// TestOvertakenStreamTimesOut loses a whole response, while a download keeps the same path busy.
func TestOvertakenStreamTimesOut(t *testing.T) {
	runTown(t, townConfig{}, func(t *testing.T, tn *town) {
		const roundTrip = time.Second
		v := tn.newVisitor()
		tn.wire.set(func() { v.profile = netprofile.Profile{RoundTrip: roundTrip, Rate: 50_000} })
		tn.get(v, 2<<20, false)
		time.Sleep(5 * time.Second)

		download, lostUntil := tn.site.streamsWith(v.remote.Hash)[0], time.Now().Add(2*roundTrip)
		tn.wire.set(func() {
			tn.wire.drop = func(from *end, p *Packet) bool {
				return from == tn.site && p.ReceiveID != download.id && time.Now().Before(lostUntil)
			}
		})
		testkit.Check(t, tn.fetch(v, 100, initialRTO+3*roundTrip))
	})
}

// TestNextStreamInheritsTheTimeout leaves a pause in which the visitor has no stream.
func TestNextStreamInheritsTheTimeout(t *testing.T) {
	runTown(t, townConfig{}, func(t *testing.T, tn *town) {
		v := tn.newVisitor()
		tn.wire.set(func() { v.profile = netprofile.Profile{RoundTrip: 6 * time.Second} })
		testkit.Check(t, tn.fetch(v, partSize, time.Minute))
		time.Sleep(2 * time.Minute)
		before := tn.site.Stats().Retransmits
		testkit.Check(t, tn.fetch(v, partSize, time.Minute))
		if got := tn.site.Stats().Retransmits - before; got > 0 {
			t.Errorf("retransmissions of the second stream = %d, want 0", got)
		}
	})
}

// TestLostResponseIsResentWhole loses everything until the first timeout, as a dead tunnel does. No NACK can
// report those packets.
func TestLostResponseIsResentWhole(t *testing.T) {
	runTown(t, townConfig{}, func(t *testing.T, tn *town) {
		const roundTrip = 1500 * time.Millisecond
		v, revivesAt := tn.newVisitor(), time.Now().Add(initialRTO)
		tn.wire.set(func() {
			v.profile = netprofile.Profile{RoundTrip: roundTrip}
			tn.wire.drop = func(from *end, _ *Packet) bool { return from == tn.site && time.Now().Before(revivesAt) }
		})
		testkit.Check(t, tn.fetch(v, htmlSize, initialRTO+4*roundTrip))
	})
}

func TestHalfClosedDownloadSurvivesAnOutage(t *testing.T) {
	runTown(t, townConfig{}, func(t *testing.T, tn *town) {
		const size, outage = 600_000, 30 * time.Second
		for range 10 {
			conn := testkit.Must(tn.newVisitor().Dial(t.Context(), tn.site.remote, 0, 80))
			tn.running.Go(func() {
				defer conn.Close()
				time.Sleep(time.Until(tn.site.epoch.Add(time.Minute)))
				conn.SetDeadline(time.Now().Add(10 * time.Minute))
				binary.Write(conn, binary.BigEndian, uint32(size))
				conn.CloseWrite()
				if n, err := io.Copy(io.Discard, conn); n != size || err != nil {
					t.Errorf("read %d of %d bytes: %v", n, size, err)
				}
			})
		}
		time.Sleep(time.Until(tn.site.epoch.Add(time.Minute + 8*time.Second)))
		tn.wire.set(func() { tn.wire.cut = true })
		time.Sleep(outage)
		tn.wire.set(func() { tn.wire.cut = false })
	})
}
