package streaming

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// TestLossyPathStartsSlowly checks that after a loss, a peer's next streams start with paced
// packets, and that other peers are not slowed down.
func TestLossyPathStartsSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(1)
		w.delay = 700 * time.Millisecond
		site, lossy, other := w.add(t, Config{}), w.add(t, Config{}), w.add(t, Config{})
		ln, _ := site.Listen(80)
		go func() {
			for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
				conn.Write(make([]byte, 20_000))
				conn.Close()
			}
		}()
		paced := func(visitor *end, lose bool) bool {
			sent := map[uint32]time.Time{}
			w.set(func() {
				w.drop = func(from *end, p *Packet) bool {
					if from != site || !sent[p.Seq].IsZero() {
						return false
					}
					sent[p.Seq] = time.Now()
					return lose && p.Seq == 5
				}
			})
			conn, err := visitor.Dial(t.Context(), site.remote, 0, 80)
			if err != nil {
				t.Fatal(err)
			}
			io.Copy(io.Discard, conn)
			conn.Close()
			time.Sleep(time.Minute)
			w.set(func() { w.drop = nil })
			return min(sent[1].Sub(sent[0]), sent[2].Sub(sent[1])) >= lossyLead
		}
		if first, next, others := paced(lossy, true), paced(lossy, false), paced(other, false); first || !next || others {
			t.Errorf("paced before the loss = %v, after it = %v, for another peer = %v; want false, true, false", first, next, others)
		}
		if time.Sleep(lossMemory); paced(lossy, false) {
			t.Error("streams are still paced after lossMemory, want the loss forgotten")
		}
	})
}
