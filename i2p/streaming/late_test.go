package streaming

import (
	"io"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// expectReset reads a stream until it is reset.
func expectReset(t *testing.T, st *Stream, limit time.Duration) {
	t.Helper()
	testkit.Check(t, st.SetReadDeadline(time.Now().Add(limit)))
	_, err := io.Copy(io.Discard, st)
	wantError(t, err, ErrReset)
}

// TestResetFillsAGap loses a packet of a download just before its reset. The visitor then accepts neither
// the oldest number in flight nor the next one, and sends only acks.
func TestResetFillsAGap(t *testing.T) {
	for name, reset := range map[string]func(*site, *Stream){
		"by the service": func(_ *site, st *Stream) { st.Reset() },
		"by a stop":      func(s *site, _ *Stream) { s.ResetAll() },
	} {
		t.Run(name, func(t *testing.T) {
			siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
				download, served := connect(t, visitor, s.end)
				openWindow(t, served, download)
				lost := served.oldestUnacked() + 2
				w.set(func() {
					w.strict = true
					w.drop = func(from *end, p *Packet) bool { return from == s.end && p.Seq == lost && len(p.Payload) > 0 }
				})

				testkit.Must(served.Write(make([]byte, 10_000)))
				time.Sleep(time.Millisecond)
				reset(s, served)
				expectReset(t, download, time.Second)
			})
		})
	}
}

// openWindow transfers a megabyte, and returns when that is acked.
func openWindow(t *testing.T, from, to *Stream) {
	go from.Write(make([]byte, 1<<20))
	testkit.Must(io.CopyN(io.Discard, to, 1<<20))
	time.Sleep(time.Second)
}

// TestCutStreamIsReset loses all that a site sends while it cuts the stream of an idle visitor.
func TestCutStreamIsReset(t *testing.T) {
	for name, next := range map[string]func(*site){
		"by the same process": func(*site) {},
		"by its successor":    (*site).restart,
	} {
		t.Run(name, func(t *testing.T) {
			siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
				idle, served := connect(t, visitor, s.end)
				openWindow(t, served, idle)
				w.set(func() { w.strict, w.cut = true, true })
				s.ResetAll()
				time.Sleep(time.Second)
				w.set(func() { w.cut = false })

				next(s)
				expectReset(t, idle, cutProbeDelay)
				time.Sleep(3 * time.Minute)
				if left := s.saved(); len(left) > 0 {
					t.Errorf("%d records remain, want 0", len(left))
				}
			})
		})
	}
}

// TestCutLeavesEndedStreamsAlone checks that a cut sends and stores nothing for streams that have ended before.
func TestCutLeavesEndedStreamsAlone(t *testing.T) {
	siteBubble(t, func(t *testing.T, w *wire, visitor *end, s *site) {
		closed, served := connect(t, visitor, s.end)
		closed.Close()
		served.Close()
		reset, _ := connect(t, visitor, s.end)
		reset.Reset()
		time.Sleep(10 * time.Second)
		before := s.packets()

		s.ResetAll()
		time.Sleep(time.Second)
		if left := s.saved(); len(left) > 0 {
			t.Errorf("%d records, want 0", len(left))
		}
		time.Sleep(3 * time.Minute)
		if sent := s.packets() - before; sent > 0 {
			t.Errorf("the site sent %d packets, want 0", sent)
		}
	})
}

func (st *Stream) oldestUnacked() uint32 {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.una
}
