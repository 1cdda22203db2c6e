package sambridge

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// lastWrite exceeds what a stream and its peer buffer.
var lastWrite = strings.Repeat("x", 4_000_000)

// exitAfterWriting acts like a program that exits. The kernel still passes on what that has left in its socket.
func exitAfterWriting(control, out *client, text string) {
	control.Close()
	go func() {
		defer out.Close()
		io.WriteString(out, text)
	}()
}

// expectAll reads slowly, and checks that it gets text and a normal end.
func (c *client) expectAll(text string) {
	c.t.Helper()
	time.Sleep(10 * time.Second)
	if received, err := io.Copy(io.Discard, c.r); received != int64(len(text)) || err != nil {
		c.t.Errorf("the peer read %d of %d bytes, and error %v; want all, and a normal end", received, len(text), err)
	}
	c.Close()
}

// openToPeer creates a session "site", and connects it to a session "peer".
func (w *world) openToPeer(options string) (control, out, in *client) {
	w.session("STYLE=STREAM ID=peer")
	in = w.accept("peer")
	control = w.session(options)
	out = w.stream("site", w.destOf("peer"))
	in.line()
	out.transfer(in, "the stream is open")
	return control, out, in
}

func TestExitAfterWriting(t *testing.T) {
	switches.SkipUnlessSlow(t)
	own := "STYLE=STREAM ID=site DESTINATION=" + testkit.Keys(t).Base64()
	for _, test := range []struct {
		name        string
		hasSiteKeys bool
		text        string
		meanwhile   func(w *siteWorld, options string, in *client)
	}{
		{name: "own keys", text: lastWrite},
		{name: "buffered text", text: lastWrite[:50_000]},
		{name: "site", hasSiteKeys: true, text: lastWrite},
		{name: "own keys, reconnected", text: lastWrite, meanwhile: reconnect},
		{name: "site, reconnected", hasSiteKeys: true, text: lastWrite, meanwhile: reconnect},
		{name: "reconnected, and exited again", text: lastWrite, meanwhile: func(w *siteWorld, options string, _ *client) {
			w.session(options).Close()
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			inSiteWorld(t, func(w *siteWorld) {
				options := own
				if test.hasSiteKeys {
					options = w.siteWords("")
				}
				control, out, in := w.openToPeer(options)

				exitAfterWriting(control, out, test.text)
				if test.meanwhile != nil {
					test.meanwhile(w, options, in)
				}
				in.expectAll(test.text)
			})
		})
	}
}

// reconnect checks that the same keys get a session that can be reached, without waiting for the delivery.
func reconnect(w *siteWorld, options string, _ *client) {
	began := time.Now()
	w.session(options)
	if took := time.Since(began); took > time.Second {
		w.t.Errorf("the next session took %v, want at most 1s", took)
	}

	in := w.accept("site")
	out := w.stream("visitor", w.destOf("site"))
	in.line()
	out.transfer(in, "hello again")
}

// TestReconnectWithOtherOptions has a delivery that takes longer than a session may take to open.
func TestReconnectWithOtherOptions(t *testing.T) {
	options := "STYLE=STREAM ID=site DESTINATION=" + testkit.Keys(t).Base64()
	inWorld(t, func(c *Config) { c.Limits.OpenTime = 8 * time.Second }, func(w *world) {
		control, out, in := w.openToPeer(options)
		exitAfterWriting(control, out, lastWrite)

		go in.expectAll(lastWrite)
		w.session(options + " inbound.length=1")
		synctest.Wait()
	})
}

func TestStalledPeerDoesNotLockOutOtherOptions(t *testing.T) {
	options := "STYLE=STREAM ID=site DESTINATION=" + testkit.Keys(t).Base64()
	inWorld(t, nil, func(w *world) {
		control, out, _ := w.openToPeer(options)
		exitAfterWriting(control, out, lastWrite)

		began := time.Now()
		w.session(options + " inbound.length=1")
		if took := time.Since(began); took >= time.Minute {
			t.Errorf("the next session took %v, want less than a minute", took)
		}
	})
}

func TestDestinationEndsAfterItsDelivery(t *testing.T) {
	for name, isRead := range map[string]bool{"read": true, "never read": false} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(w *world) {
				control, out, in := w.openToPeer("STYLE=STREAM ID=site")
				exitAfterWriting(control, out, lastWrite)

				if isRead {
					in.expectAll(lastWrite)
				} else {
					time.Sleep(deliveryTimeout)
				}
				time.Sleep(5 * time.Second)
				if n := w.hosting.Destinations(); n != 1 {
					t.Errorf("%d Destinations remain, want only the peer's", n)
				}
				if !isRead {
					in.expectReset()
				}
			})
		})
	}
}

// TestOpenStreamOfAClosedSession has a client that does not exit, so its data may be incomplete.
func TestOpenStreamOfAClosedSession(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		control, out, in := w.openToPeer("STYLE=STREAM ID=site")
		control.Close()

		began := time.Now()
		in.expectReset()
		out.expectReset()
		if took := time.Since(began); took > 2*lastWriteTimeout {
			t.Errorf("the reset took %v, want about %v", took, lastWriteTimeout)
		}
	})
}

func TestExitAfterASilentConnect(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		keys := testkit.Keys(t)
		control := w.session("STYLE=STREAM ID=site")
		out := w.hello()
		out.send("STREAM CONNECT ID=site SILENT=true DESTINATION=" + keys.Destination.Base32())
		synctest.Wait()
		exitAfterWriting(control, out, "goodbye")

		time.Sleep(time.Second)
		w.session("STYLE=STREAM ID=peer DESTINATION=" + keys.Base64())
		in := w.accept("peer")
		in.line()
		in.expectAll("goodbye")
	})
}

func TestDrainAwaitsAnExitedProgram(t *testing.T) {
	inSiteWorld(t, func(w *siteWorld) {
		control, out, in := w.openToPeer(w.siteWords(""))
		exitAfterWriting(control, out, lastWrite)
		go in.expectAll(lastWrite)

		began := time.Now()
		w.bridge.DrainSite(context.Background())
		if took := time.Since(began); took < 10*time.Second || took >= deliveryTimeout {
			t.Errorf("the drain took %v, want as long as the peer reads", took)
		}
		time.Sleep(time.Minute)
	})
}
