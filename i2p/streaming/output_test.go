package streaming

import (
	"io"
	"testing"
	"time"
)

// outage cuts the wire for a minute in the middle of a transfer and then calls Nudge. It returns
// how long the next 3 MiB take to arrive.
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
		t.Error("Nudge sent no packets")
	}
	return (<-drained).Sub(start)
}

func TestNudgeRevivesADownload(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go io.Copy(writerOnly{accepted}, noise(1, 10<<20))
		if took := outage(t, w, b, a, dialled); took > 3*time.Second {
			t.Errorf("3 MiB took %v after the outage, want at most 3s", took)
		} else {
			t.Logf("3 MiB took %v after the outage", took)
		}
	})
}

// TestNudgeRevivesAnUpload checks that a nudge from the receiver of an upload makes the sender
// retransmit.
func TestNudgeRevivesAnUpload(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go io.Copy(writerOnly{dialled}, noise(1, 10<<20))
		if took := outage(t, w, b, a, accepted); took > 3*time.Second {
			t.Errorf("3 MiB took %v after the outage, want at most 3s", took)
		}
	})
}

// TestNudgeOfIdleStream checks that a nudge on an idle stream makes the peer reply, whether the
// peer has received data or only the SYN reply.
func TestNudgeOfIdleStream(t *testing.T) {
	for _, sendData := range []bool{false, true} {
		uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
			dialled, accepted := connect(t, a, b)
			if sendData {
				accepted.Write([]byte("hello"))
				dialled.Read(make([]byte, 5))
			}
			time.Sleep(time.Minute)
			for range 3 {
				before := b.Stats().PacketsIn
				if n := b.Nudge(a.remote.Hash, time.Now()); n != 1 {
					t.Errorf("Nudge sent %d packets, want 1", n)
				}
				time.Sleep(time.Second)
				if n := b.Stats().PacketsIn - before; n != 1 {
					t.Errorf("received %d packets in reply, want 1", n)
				}
			}
			if n := b.Nudge(b.remote.Hash, time.Now()); n != 0 {
				t.Errorf("Nudge sent %d packets to a remote without streams, want 0", n)
			}
		})
	}
}

// TestNudgeOfAHealthyStream checks that a nudge without packet loss, as during a drain, does not
// slow the stream down.
func TestNudgeOfAHealthyStream(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go io.Copy(writerOnly{accepted}, noise(1, 10<<20))
		io.CopyN(io.Discard, dialled, 2<<20)
		before := windowOf(accepted)
		b.Nudge(a.remote.Hash, time.Now())
		io.CopyN(io.Discard, dialled, 200<<10)
		if after := windowOf(accepted); after < before {
			t.Errorf("window after Nudge = %v, want at least %v", after, before)
		}
	})
}

func windowOf(st *Stream) float64 {
	st.flow.mu.Lock()
	defer st.flow.mu.Unlock()
	return st.flow.window
}

// TestTimeoutOutgrowsAQueue checks that one long silence raises the timeout only fourfold, but that
// repeated ones raise it further, until a round trip can be measured again.
func TestTimeoutOutgrowsAQueue(t *testing.T) {
	var c timing
	c.smooth(100 * time.Millisecond)
	for _, want := range []time.Duration{4 * c.rto, 16 * c.rto, 64 * c.rto, maxKeptRTO} {
		c.keepBackoff(time.Minute)
		if c.rto != want {
			t.Errorf("timeout after a silence = %v, want %v", c.rto, want)
		}
	}
}
