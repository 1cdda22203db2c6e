package streaming

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// A finishedPage is a stream whose visitor has read and acked a page.
type finishedPage struct {
	*wire
	site              *end
	dialled, accepted *Stream
}

func newFinishedPage(t *testing.T, seed uint64) finishedPage {
	p := finishedPage{wire: newUniformWire(seed)}
	p.site = p.add(t, Config{})
	p.dialled, p.accepted = connect(t, p.add(t, Config{}), p.site)
	testkit.Must(p.accepted.Write([]byte("page")))
	testkit.Must(io.ReadFull(p.dialled, make([]byte, 4)))
	time.Sleep(5 * time.Second)
	return p
}

func (p finishedPage) closeVisitor() {
	p.dialled.CloseWrite()
	time.Sleep(5 * time.Second)
}

func (p finishedPage) setLoss(loss float64) { p.set(func() { p.loss = loss }) }

func (p finishedPage) wantEOF(t *testing.T, within time.Duration) {
	t.Helper()
	p.dialled.SetReadDeadline(time.Now().Add(within))
	if _, err := p.dialled.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the visitor's Read = %v, want io.EOF within %v", err, within)
	}
}

// TestUnackedCloseEndsNormally has a visitor that falls silent after its CLOSE, as i2pd does.
func TestUnackedCloseEndsNormally(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFinishedPage(t, 1)
		p.closeVisitor()
		p.setLoss(1)
		before := p.site.Stats()

		p.accepted.CloseWrite()
		time.Sleep(15 * time.Second)
		if open := p.site.Stats().Open; open != 0 {
			t.Errorf("%d streams are open after 15 s, want 0", open)
		}

		time.Sleep(5 * time.Minute)
		after := p.site.Stats()
		if sent := after.PacketsOut - before.PacketsOut; sent != 1+maxCloseRepeats || after.Timeouts != 0 {
			t.Errorf("sent %d packets and counted %d timeouts, want the CLOSE, two repeats, and no timeout", sent, after.Timeouts)
		}
		if err := inspect(p.accepted, func() error { return p.accepted.err }); err != nil {
			t.Errorf("the stream ended with %v, want no error", err)
		}
	})
}

// TestUnfinishedStreamDoesNotEndNormally checks each condition of that end.
func TestUnfinishedStreamDoesNotEndNormally(t *testing.T) {
	for name, c := range map[string]struct {
		visitorCloses bool
		unacked       string
		want          error
	}{
		"data is unacked":            {true, "more", ErrReset},
		"the visitor has not closed": {false, "", ErrTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newFinishedPage(t, 1)
			if c.visitorCloses {
				p.closeVisitor()
			}
			p.setLoss(1)
			testkit.Must(p.accepted.Write([]byte(c.unacked)))
			p.accepted.Close()

			time.Sleep(closedAckTimeout - time.Second)
			if open := p.site.Stats().Open; open != 1 {
				t.Errorf("%s: %d streams are open after almost a minute, want 1", name, open)
			}

			time.Sleep(time.Hour)
			if err := inspect(p.accepted, func() error { return p.accepted.err }); !errors.Is(err, c.want) {
				t.Errorf("%s: the stream ended with %v, want %v", name, err, c.want)
			}
		})
	}
}

func TestLastCloseOutlastsShortOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFinishedPage(t, 1)
		p.closeVisitor()
		p.setLoss(1)
		p.accepted.Close()

		time.Sleep(lastRepeatDelay)
		p.setLoss(0)
		p.wantEOF(t, 5*time.Second)
	})
}

// TestLateVisitorGetsTheClose loses all copies of the CLOSE, and the ack of the visitor's own.
func TestLateVisitorGetsTheClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFinishedPage(t, 1)
		p.dialled.CloseWrite()
		p.setLoss(1)
		p.accepted.Close()

		time.Sleep(30 * time.Second)
		if open := p.site.Stats().Open; open != 0 {
			t.Fatalf("%d streams are open after the outage, want 0", open)
		}
		p.setLoss(0)
		p.wantEOF(t, 2*maxRTO)
	})
}

// TestHalfClosedVisitorReadsAll has a visitor that closes its side before the response, on a bad path.
func TestHalfClosedVisitorReadsAll(t *testing.T) {
	for seed := range 200 {
		synctest.Test(t, func(t *testing.T) {
			p := newFinishedPage(t, uint64(seed))
			p.setLoss(0.05)
			p.closeVisitor()

			size := 200 * seed
			testkit.Must(p.accepted.Write(make([]byte, size)))
			p.accepted.Close()
			p.dialled.SetReadDeadline(time.Now().Add(time.Minute))
			if got, err := io.ReadAll(p.dialled); len(got) != size || err != nil {
				t.Errorf("seed %d: read %d bytes with error %v, want %d and the EOF", seed, len(got), err, size)
			}
		})
	}
}
