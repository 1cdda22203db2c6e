package streaming

import (
	"io"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

func TestDelivery(t *testing.T) {
	const requests = 6
	for name, test := range map[string]struct {
		peers, size                  int
		losesData                    bool
		patience                     time.Duration
		wantSampled, wantUndelivered int
	}{
		"small pages":            {requests, 100, false, time.Minute, requests, 0},
		"downloads":              {requests, 900_000, false, 5 * time.Minute, requests, 0},
		"lost pages":             {requests, meanPage, true, time.Minute, requests, requests},
		"visitors that give up":  {requests, meanPage, true, 20 * time.Second, requests, requests},
		"visitors that cancel":   {requests, meanPage, true, 2 * time.Second, 0, 0},
		"lost pages of one peer": {1, meanPage, true, time.Minute, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			runJamTown(t, Limits{NoLoadShedding: true}, func(t *testing.T, tn *town, _ *fillingEnd) {
				tn.patience = test.patience
				tn.wire.set(func() {
					tn.wire.rate = 100_000 // so that the downloads outlast deliveryTimeout
					tn.wire.drop = func(from *end, p *Packet) bool { return test.losesData && from == tn.site && p.Seq > 2 }
				})
				var v *end
				for i := range requests {
					if i < test.peers {
						v = tn.newVisitor()
					}
					tn.get(v, test.size, false)
					time.Sleep(2 * sampleInterval)
				}

				time.Sleep(deliveryTimeout)
				if got := tn.site.Stats(); got.Sampled != test.wantSampled || got.Undelivered != test.wantUndelivered {
					t.Errorf("%d of %d are undelivered, want %d of %d", got.Undelivered, got.Sampled, test.wantUndelivered, test.wantSampled)
				}
				time.Sleep(deliveryMemory)
				if got := tn.site.Stats().Sampled; got != 0 {
					t.Errorf("Sampled = %d after %v, want 0", got, deliveryMemory)
				}
			})
		})
	}
}

// TestDeliveryOfFeeds has an event every 2 s and a round trip of 2.5 s, so one event is always in flight.
func TestDeliveryOfFeeds(t *testing.T) {
	const visitors = 6
	for name, test := range map[string]struct {
		lostAfter       uint32 // the site's last sequence number that arrives
		wantUndelivered int
	}{
		"healthy":                    {math.MaxUint32, 0},
		"lost after its first event": {1, visitors},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newUniformWire(1)
				w.delay = 1250 * time.Millisecond
				site := w.add(t, Config{})
				w.drop = func(from *end, p *Packet) bool { return from == site && p.Seq > test.lostAfter }
				for range visitors {
					visitor, feed := connect(t, w.add(t, Config{}), site)
					go io.Copy(io.Discard, visitor)
					go func() {
						for ok := true; ok; ok = retry.Sleep(t.Context(), 2*time.Second) {
							io.WriteString(feed, "data: tick\n\n")
						}
					}()
				}

				time.Sleep(time.Minute)
				if got := site.Stats(); got.Sampled != visitors || got.Undelivered != test.wantUndelivered {
					t.Errorf("%d of %d are undelivered, want %d of %d", got.Undelivered, got.Sampled, test.wantUndelivered, visitors)
				}
			})
		})
	}
}
