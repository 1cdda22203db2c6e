package streaming

import (
	"errors"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/graceful"
)

func TestStopCountsResetsAtTheLimit(t *testing.T) {
	const limit = 10 * time.Second
	for after, want := range map[time.Duration]graceful.Cuts{limit - 1: {}, limit: {AtLimit: 1}} {
		bubble(t, Config{}, func(t *testing.T, _ *wire, a, b *end) {
			_, served := connect(t, a, b)
			b.GracefulStop().SetLimit(limit)
			time.Sleep(after)
			served.Reset()
			served.Close()
			if got := b.GracefulStop().Cuts(); got != want {
				t.Errorf("cuts by a service's reset after %v = %+v, want %+v", after, got, want)
			}
		})
	}
}

func TestStopCountsUnansweredRequest(t *testing.T) {
	for isAnswered, want := range map[bool]int{false: 1, true: 0} {
		bubble(t, Config{}, func(t *testing.T, _ *wire, a, b *end) {
			visitor, served := connect(t, a, b)
			served.awaited.Store(false) // as from Node.Listen
			visitor.Write([]byte("request"))
			served.Read(make([]byte, 10))
			if isAnswered {
				served.Write([]byte("page"))
			}
			b.GracefulStop().SetLimit(time.Minute)
			b.GracefulStop().Deliver()
			b.Close()
			if got := b.GracefulStop().Cuts().Total(); got != want {
				t.Errorf("cuts with answered = %v: got %d, want %d", isAnswered, got, want)
			}
		})
	}
}

// TestStopOutlastsPause also has a stream that was idle before, which is no silence.
func TestStopOutlastsPause(t *testing.T) {
	for limit, pause := range map[time.Duration]time.Duration{30 * time.Second: 6 * time.Second, 5 * time.Minute: 25 * time.Second} {
		bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
			visitor, served := connect(t, a, b)
			time.Sleep(vanishedTimeout)
			w.set(func() { w.cut = true })
			time.AfterFunc(pause, func() { w.set(func() { w.cut = false }) })
			served.Write([]byte("page"))
			served.Close()
			b.GracefulStop().SetLimit(limit)
			b.GracefulStop().Deliver()
			b.Close()
			if n, _, err := sink(visitor); n != 4 || err != nil {
				t.Errorf("after a pause of %v the visitor read %d bytes, %v; want the page", pause, n, err)
			}
		})
	}
}

// TestReturningPeerLearnsOfTheStop has a visitor that only reads, and has missed the reset.
func TestReturningPeerLearnsOfTheStop(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		visitor, served := connect(t, a, b)
		time.Sleep(time.Second)
		w.set(func() { w.cut = true })
		served.Write([]byte("page"))
		b.GracefulStop().SetLimit(5 * time.Minute)
		time.Sleep(vanishedTimeout + 2*time.Second)
		w.set(func() { w.cut = false })

		visitor.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, _, err := sink(visitor); !errors.Is(err, ErrReset) {
			t.Errorf("read after the outage = %v, want ErrReset", err)
		}
		if cuts := b.GracefulStop().Cuts(); cuts.Total() != 0 {
			t.Errorf("cuts = %+v, want none for a vanished peer", cuts)
		}
	})
}

func TestStopWaitsForPausedReader(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, _ *wire, a, b *end) {
		const size = 4 << 20 // more than both ends buffer
		visitor, served := connect(t, a, b)
		go func() {
			served.Write(make([]byte, size))
			served.Close()
		}()
		b.GracefulStop().SetLimit(5 * time.Minute)
		time.Sleep(2 * vanishedTimeout)
		if n, _, err := sink(visitor); n != size || err != nil {
			t.Errorf("the visitor read %d bytes, %v; want %d", n, err, size)
		}
	})
}

func TestDeliverDoesNotWaitForFeed(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, _ *wire, a, b *end) {
		feed, _ := connect(t, a, b)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for err := error(nil); err == nil; time.Sleep(20 * time.Millisecond) {
				_, err = feed.Write([]byte("news"))
			}
		}()
		time.Sleep(5 * time.Second)
		began := time.Now()
		a.GracefulStop().SetLimit(time.Minute)
		a.GracefulStop().Deliver()
		if took := time.Since(began); took > graceful.FlushTimeout {
			t.Errorf("Deliver took %v, want at most %v", took, graceful.FlushTimeout)
		}
		feed.Reset()
		<-ended
	})
}
