package streaming

import (
	"io"
	"testing"
	"time"
)

// outage cuts the wire for a minute in the middle of a transfer, nudges, and returns how long
// it takes until data flows again.
func outage(t *testing.T, w *wire, nudger *end, remote *end, reader io.Reader) time.Duration {
	io.CopyN(io.Discard, reader, 2<<20)
	w.set(func() { w.cut = true })
	time.Sleep(10 * time.Second)
	io.CopyN(io.Discard, reader, 0)
	time.Sleep(50 * time.Second)
	drained := make(chan time.Time)
	w.set(func() { w.cut = false })
	start := time.Now()
	go func() {
		io.CopyN(io.Discard, reader, 3<<20)
		drained <- time.Now()
	}()
	if nudger.Nudge(remote.remote.Hash, time.Now()) == 0 {
		t.Error("nothing was sent")
	}
	return (<-drained).Sub(start)
}

func TestNudgeRevivesADownload(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go io.Copy(writerOnly{accepted}, noise(1, 10<<20))
		if took := outage(t, w, b, a, dialled); took > 3*time.Second {
			t.Errorf("3 MiB took %v after the outage", took)
		} else {
			t.Logf("3 MiB took %v after the outage", took)
		}
	})
}

// The receiver of an upload nudges, so that the sender sends again.
func TestNudgeRevivesAnUpload(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go io.Copy(writerOnly{dialled}, noise(1, 10<<20))
		if took := outage(t, w, b, a, accepted); took > 3*time.Second {
			t.Errorf("3 MiB took %v after the outage", took)
		}
	})
}

// On an idle stream a nudge makes the peer answer, whether it has received data or only the SYN
// reply.
func TestNudgeOfIdleStream(t *testing.T) {
	for _, talk := range []bool{false, true} {
		bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
			dialled, accepted := connect(t, a, b)
			if talk {
				accepted.Write([]byte("hello"))
				dialled.Read(make([]byte, 5))
			}
			time.Sleep(time.Minute)
			for range 3 {
				before := b.Stats().PacketsIn
				if n := b.Nudge(a.remote.Hash, time.Now()); n != 1 {
					t.Errorf("%d packets", n)
				}
				time.Sleep(time.Second)
				if n := b.Stats().PacketsIn - before; n != 1 {
					t.Errorf("%d packets came in answer", n)
				}
			}
			if n := b.Nudge(b.remote.Hash, time.Now()); n != 0 {
				t.Errorf("%d packets to a remote without streams", n)
			}
		})
	}
}

// A nudge without a loss, as in a drain, does not slow the stream down.
func TestNudgeOfAHealthyStream(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go io.Copy(writerOnly{accepted}, noise(1, 10<<20))
		io.CopyN(io.Discard, dialled, 2<<20)
		before := windowOf(accepted)
		b.Nudge(a.remote.Hash, time.Now())
		io.CopyN(io.Discard, dialled, 200<<10)
		if after := windowOf(accepted); after < before {
			t.Errorf("window %v, was %v", after, before)
		}
	})
}

// The SYN reply has a lead on all packets but one, so that routers on the way that swap packets do
// not have i2pd end the stream.
func TestReplyHasALead(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		w.delay = time.Second
		sent := map[uint32]time.Time{}
		w.drop = func(from *end, p *Packet) bool {
			if from == b && (p.Seq != 0 || p.Flags&FlagSync != 0) {
				sent[p.Seq] = time.Now()
			}
			return false
		}
		ln, err := b.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			if conn, err := ln.Accept(); err == nil {
				io.Copy(conn, noise(1, 20_000))
			}
		}()
		conn, err := a.Dial(t.Context(), b.remote, 7, 80)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.CopyN(io.Discard, conn, 20_000); err != nil {
			t.Fatal(err)
		}
		w.set(func() {
			if one, two := sent[1].Sub(sent[0]), sent[2].Sub(sent[0]); one > 20*time.Millisecond || two < replyLead || two > 2*replyLead {
				t.Errorf("the packets after the SYN reply went %v and %v after it", one, two)
			}
		})
	})
}

func windowOf(st *Stream) float64 {
	st.flow.mu.Lock()
	defer st.flow.mu.Unlock()
	return st.flow.window
}
