package streaming

import (
	"testing"
	"time"
)

// A reroutingEnd has one path. When that is reported as failed, it gets an empty, fast one.
type reroutingEnd struct{ *end }

func (reroutingEnd) PeerDone(*Remote)                         {}
func (reroutingEnd) Admit(*Remote, bool) time.Duration        { return 0 }
func (reroutingEnd) Measured(*Remote, Round) (_, chosen bool) { return false, false }

func (e reroutingEnd) PathFailed(*Remote) {
	e.wire.set(func() { e.wire.rate, e.line.busyUntil = 2<<20, time.Time{} })
}

// TestTricklingPathIsLeft checks that transfers leave a path that slows to two packets a second,
// although its acks keep the retransmission timer from firing.
func TestTricklingPathIsLeft(t *testing.T) {
	for _, streams := range []int{1, 4} {
		highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
			b.setLink(reroutingEnd{b})
			for range streams {
				startDownload(t, a, b)
			}
			time.Sleep(15 * time.Second)
			w.set(func() { w.rate, w.queue = 4000*streams, 10*time.Minute })
			time.Sleep(25 * time.Second)
			if got := bytesDuring(a, 5*time.Second) / 5; got < 100_000 {
				t.Errorf("%d streams: %d bytes a second 25 s after the path slowed, want at least 100000", streams, got)
			}
		})
	}
}

// TestSlowVisitorIsNotStalled checks that a link that is slow on every path still carries mostly
// new data.
func TestSlowVisitorIsNotStalled(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		const rate = 4000
		b.setLink(numberedEnd{&multipathEnd{end: b}, 0})
		w.set(func() { w.rate = rate })
		startDownload(t, a, b)
		time.Sleep(time.Minute)
		if got := bytesDuring(a, 3*time.Minute) / 180; got < rate*3/4 {
			t.Errorf("%d bytes a second, want at least %d", got, rate*3/4)
		}
	})
}
