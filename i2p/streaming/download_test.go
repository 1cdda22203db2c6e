package streaming

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// clusterBubble runs a test of a cluster whose visitor gets 200 kB/s, and is as strict as i2pd.
func clusterBubble(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		w := newUniformWire(1)
		w.delay = 200 * time.Millisecond
		w.rate = 200_000
		w.queue = time.Second
		w.strict = true
		test(t, newSimulatedCluster(t, w))
	})
}

var testFile = randomFile(1, 3_000_000)

func serveTestFile(w http.ResponseWriter, r *http.Request) {
	setResumable(w)
	http.ServeContent(w, r, "file.bin", time.Time{}, bytes.NewReader(testFile))
}

// begin starts a backend and a download of testFile, and returns when a third has arrived.
func (c *cluster) begin(fields ...string) (*member, *progress) {
	first := c.start(Config{}, http.HandlerFunc(serveTestFile))
	p := follow(c.connect().request("GET /file", fields...))
	p.reach(len(testFile) / 3)
	return first, p
}

func expectOutcome(t *testing.T, p *progress, want string, revisions ...[]byte) {
	t.Helper()
	if got := p.outcome(revisions...); got != want {
		t.Errorf("outcome of the download = %q, want %q", got, want)
	}
}

func expectCounts(t *testing.T, m *member, wantContinued, wantRefused uint64) {
	t.Helper()
	if continued, refused := download.Outcomes(m.Stats().Downloads); continued != wantContinued || refused != wantRefused {
		t.Errorf("the heir has continued %d downloads and refused %d, want %d and %d", continued, refused, wantContinued, wantRefused)
	}
}

// TestOtherExchangesAreNotRepeated checks that their requests reach neither a record nor the heir's service.
func TestOtherExchangesAreNotRepeated(t *testing.T) {
	withHeader := func(name, value string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(name, value)
			serveTestFile(w, r)
		}
	}
	for name, test := range map[string]struct {
		line    string
		fields  []string
		handler http.HandlerFunc
	}{
		"POST":              {"POST /secret", nil, serveTestFile},
		"no-store request":  {"GET /secret", []string{"cache-control: max-age=0, No-Store"}, serveTestFile},
		"no-store response": {"GET /secret", nil, withHeader("Cache-Control", "private, no-store")},
		"long request":      {"GET /secret", []string{"Cookie: " + strings.Repeat("x", download.MaxRequest)}, serveTestFile},
		"unknown length":    {"GET /secret", nil, func(w http.ResponseWriter, _ *http.Request) { setResumable(w); w.Write(testFile) }},
		"no ETag": {"GET /secret", nil, func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "file.bin", time.Time{}, bytes.NewReader(testFile))
		}},
		"no ranges": {"GET /secret", nil, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("ETag", `"file"`)
			w.Header().Set("Content-Length", fmt.Sprint(len(testFile)))
			w.Write(testFile)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			clusterBubble(t, func(t *testing.T, c *cluster) {
				c.start(Config{}, test.handler)
				p := follow(c.connect().request(test.line, test.fields...))
				p.reach(len(testFile) / 3)
				for _, record := range c.saved() {
					if bytes.Contains(record, []byte("secret")) {
						t.Error("a record has the request")
					}
				}

				c.lose()
				heir := c.takeOver(Config{}, test.handler)
				expectOutcome(t, p, "reset", testFile)
				if n := heir.requests.Load(); n != 0 || p.longestPause > 2*time.Second {
					t.Errorf("the heir's service got %d requests, and the reset took %v; want none, and at most 2s", n, p.longestPause)
				}
				expectCounts(t, heir, 0, 0)
			})
		})
	}
}

// writePart returns a handler that sends a part of testFile, and the rest once proceed is closed. If that is nil, it
// breaks the response off.
func writePart(isResumable bool, part int, proceed <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if isResumable {
			setResumable(w)
		}
		w.Header().Set("Content-Length", fmt.Sprint(len(testFile)))
		w.Write(testFile[:part])
		w.(http.Flusher).Flush()
		if proceed != nil {
			<-proceed
			w.Write(testFile[part:])
		}
	}
}

// mayHoldBack returns how many written bytes of a response may wait for further ones.
func mayHoldBack(isResumable bool, written int) int {
	const defaultPayload = 1812
	if isResumable && written >= checkpointStep {
		return defaultPayload - 1
	}
	return 0
}

// TestPartOfAResponseArrives checks how much is held back of a handler that sends a part and then waits.
func TestPartOfAResponseArrives(t *testing.T) {
	for _, isResumable := range []bool{false, true} {
		for _, part := range []int{1, 5000, checkpointStep + 1, 1_500_001, len(testFile) - 1} {
			clusterBubble(t, func(t *testing.T, c *cluster) {
				proceed := make(chan struct{})
				c.start(Config{}, writePart(isResumable, part, proceed))

				began := time.Now()
				p := follow(c.connect().request("GET /file"))
				p.reach(part - mayHoldBack(isResumable, part))
				if took, limit := time.Since(began), time.Duration(4+part/150_000)*time.Second; took > limit {
					t.Errorf("a part of %d bytes took %v, want at most %v", part, took, limit)
				}
				time.Sleep(3 * time.Minute)
				close(proceed)
				expectOutcome(t, p, "intact", testFile)
			})
		}
	}
}

// TestBrokenOffResponseKeepsItsData checks that a service which closes too early still has its bytes delivered.
func TestBrokenOffResponseKeepsItsData(t *testing.T) {
	for _, isResumable := range []bool{false, true} {
		clusterBubble(t, func(t *testing.T, c *cluster) {
			const part = 2_000_001
			c.start(Config{}, writePart(isResumable, part, nil))
			got, err := io.ReadAll(c.connect().request("GET /file"))
			least := part - mayHoldBack(isResumable, part)
			if err != io.ErrUnexpectedEOF || len(got) < least || !bytes.HasPrefix(testFile[:part], got) {
				t.Errorf("got %d bytes and %v, want at least the first %d and an unexpected EOF", len(got), err, least)
			}
		})
	}
}

// TestCheckpointsEndWithTheirDownload checks downloads and pages on one stream, and how many records they cost.
func TestCheckpointsEndWithTheirDownload(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		c.start(Config{}, fileServer{file: testFile})
		conn := c.connect()
		for range 2 {
			io.Copy(io.Discard, conn.request("GET /"))
			before := c.saves.Load()
			p := follow(conn.request("GET /file"))
			p.reach(len(testFile) / 2)
			if n := c.checkpoints(); n != 1 {
				t.Errorf("%d records have a checkpoint during a download, want 1", n)
			}

			expectOutcome(t, p, "intact", testFile)
			time.Sleep(time.Second)
			if n := c.checkpoints(); n != 0 {
				t.Errorf("%d records have a checkpoint after a download, want none", n)
			}
			if got, limit := c.saves.Load()-before, int64(len(testFile)/checkpointStep+2); got > limit {
				t.Errorf("a download saved %d records, want at most %d", got, limit)
			}
		}
	})
}

func TestDownloadContinues(t *testing.T) {
	for name, test := range map[string]struct {
		fields []string
		want   []byte
	}{
		"whole":   {nil, testFile},
		"range":   {[]string{"Range: bytes=700001-"}, testFile[700001:]},
		"cookies": {[]string{"Cookie: " + strings.Repeat("x", 4000)}, testFile},
	} {
		t.Run(name, func(t *testing.T) {
			clusterBubble(t, func(t *testing.T, c *cluster) {
				_, p := c.begin(test.fields...)
				c.lose()
				heir := c.takeOver(Config{}, http.HandlerFunc(serveTestFile))
				expectOutcome(t, p, "intact", test.want)
				expectCounts(t, heir, 1, 0)
				if p.longestPause > 2*time.Second {
					t.Errorf("longest pause = %v, want at most 2s", p.longestPause)
				}
			})
		})
	}
}

// TestHeirGetsNoFurtherRequest checks that a request behind a download, which the lost backend may have read,
// is not served twice.
func TestHeirGetsNoFurtherRequest(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		c.start(Config{}, http.HandlerFunc(serveTestFile))
		conn := c.connect()
		p := follow(conn.request("GET /file"))
		p.reach(len(testFile) / 3)
		c.lose()
		io.WriteString(conn, "POST /order HTTP/1.1\r\nHost: site\r\n\r\n")

		heir := c.takeOver(Config{}, http.HandlerFunc(serveTestFile))
		expectOutcome(t, p, "intact", testFile)
		if _, err := conn.in.ReadByte(); err != io.EOF || heir.requests.Load() != 1 {
			t.Errorf("after the download: %v, with %d requests at the heir; want EOF, and 1", err, heir.requests.Load())
		}
	})
}

func TestHeirRefuses(t *testing.T) {
	other := bytes.Clone(testFile)
	other[12345]++
	breakOff := func(w http.ResponseWriter, _ *http.Request) {
		setResumable(w)
		w.Header().Set("Content-Length", fmt.Sprint(len(testFile)))
		w.Write(testFile[:1_500_000])
	}
	for _, test := range []struct {
		reason   error
		config   Config
		handler  http.Handler
		requests int64
		limit    time.Duration
	}{
		{download.ErrNotAdmitted, Config{Blocked: func(i2p.Hash) bool { return true }}, fileServer{file: testFile}, 0, 2 * time.Second},
		{download.ErrNoService, Config{}, nil, 0, 7 * time.Second},
		{download.ErrResponse, Config{}, http.NotFoundHandler(), 1, 7 * time.Second},
		{download.ErrResponse, Config{}, fileServer{file: testFile[1:]}, 1, 7 * time.Second},
		{download.ErrContent, Config{}, fileServer{file: other}, 1, 7 * time.Second},
		{download.ErrBrokenOff, Config{}, http.HandlerFunc(breakOff), 1, 7 * time.Second},
		{download.ErrTooSlow, Config{}, fileServer{file: testFile, perByte: 100 * time.Microsecond}, 1, 12 * time.Second},
	} {
		t.Run(test.reason.Error(), func(t *testing.T) {
			clusterBubble(t, func(t *testing.T, c *cluster) {
				_, p := c.begin("Cookie: secret")
				c.lose()
				heir := c.takeOver(test.config, test.handler)
				expectOutcome(t, p, "reset", testFile)
				expectCounts(t, heir, 0, 1)
				if n := heir.requests.Load(); n != test.requests || p.longestPause > test.limit {
					t.Errorf("the service got %d requests, and the reset took %v; want %d, and at most %v", n, p.longestPause, test.requests, test.limit)
				}
				if log := c.logged(); !strings.Contains(log, test.reason.Error()) || strings.Contains(log, "secret") {
					t.Errorf("log = %q, want the reason and no part of the request", log)
				}

				time.Sleep(5 * time.Minute)
				if n := len(c.saved()); n != 0 {
					t.Errorf("%d records are left, want none", n)
				}
			})
		})
	}
}

// TestVanishedVisitorCostsNoRequest checks that the heir repeats a request only for a visitor that answers.
func TestVanishedVisitorCostsNoRequest(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		c.begin()
		c.lose()
		time.Sleep(5 * time.Second)
		c.wire.set(func() { c.wire.cut = true })
		heir := c.takeOver(Config{}, http.HandlerFunc(serveTestFile))

		time.Sleep(5 * time.Minute)
		expectCounts(t, heir, 0, 1)
		if requests, records := heir.requests.Load(), len(c.saved()); requests != 0 || records != 0 {
			t.Errorf("the service got %d requests, and %d records are left; want none", requests, records)
		}
	})
}

// TestStopReleasesDownloads checks each way in which a stopping backend breaks a stream off.
func TestStopReleasesDownloads(t *testing.T) {
	stream := func(m *member) *Stream { return m.openStreams()[0] }
	for name, breakOff := range map[string]func(*member){
		"Reset":       func(m *member) { stream(m).Reset() },
		"Close":       func(m *member) { stream(m).Close() },
		"CloseWrite":  func(m *member) { stream(m).CloseWrite() },
		"ResetAll":    func(m *member) { m.ResetAll() },
		"Stack.Close": func(m *member) { m.Close() },
	} {
		for _, situation := range []string{"stop", "stop without an heir", "no stop"} {
			t.Run(name+"/"+situation, func(t *testing.T) {
				clusterBubble(t, func(t *testing.T, c *cluster) {
					first, p := c.begin()
					c.hasHeir.Store(situation != "stop without an heir")
					if situation != "no stop" {
						first.GracefulStop().Begin()
					}
					breakOff(first)
					time.Sleep(20 * time.Second)

					if situation != "stop" {
						select {
						case <-p.done:
						default:
							t.Errorf("the visitor still waits, want the end of its stream")
						}
						return
					}
					c.takeOver(Config{}, http.HandlerFunc(serveTestFile))
					expectOutcome(t, p, "intact", testFile)
					if stop := first.GracefulStop(); stop.Cuts().Total() != 0 || stop.PassedOn() != 1 {
						t.Errorf("the stop has cut %+v, and passed on %d; want no cut, and 1", stop.Cuts(), stop.PassedOn())
					}
				})
			})
		}
	}
}

// TestLostResetOfAStopIsRepeated checks a response that cannot be continued, whose service resets it as its machine exits.
func TestLostResetOfAStopIsRepeated(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		first, p := c.begin("Cache-Control: no-store")
		first.GracefulStop().Begin()
		c.wire.set(func() { c.wire.cut = true })
		first.openStreams()[0].Reset()
		first.Close()

		c.wire.set(func() { c.wire.cut = false })
		time.Sleep(5 * time.Second)
		c.takeOver(Config{}, nil)
		expectOutcome(t, p, "reset", testFile)
	})
}

// TestDrainedHeirRepeatsNoRequest checks a drained owner that finds no successor.
func TestDrainedHeirRepeatsNoRequest(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		_, p := c.begin()
		c.lose()
		c.hasHeir.Store(false)
		c.isDrained.Store(true)
		heir := c.takeOver(Config{}, http.HandlerFunc(serveTestFile))
		expectOutcome(t, p, "reset", testFile)
		expectCounts(t, heir, 0, 1)
		if n := heir.requests.Load(); n != 0 || p.longestPause > 10*time.Second {
			t.Errorf("the service got %d requests, and the reset took %v; want none, and at most 10s", n, p.longestPause)
		}
	})
}

// TestStopLetsADownloadFinish checks that a stop releases nothing before its limit.
func TestStopLetsADownloadFinish(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		first, p := c.begin()
		first.GracefulStop().SetLimit(time.Minute)
		expectOutcome(t, p, "intact", testFile)
	})
}

// TestDisown checks that a backend gives up only the stream that was taken from it, and sends no reset.
func TestDisown(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		first, p := c.begin()
		id := first.openStreams()[0].id
		own := testkit.Must(streamrecord.Parse(c.saved()[id]))
		taken := own
		taken.Generation++
		otherStream := taken
		otherStream.PeerID++

		streams := first.backend.Streams()
		streams.Disown(id, own)
		streams.Disown(id, otherStream)
		if !streams.HasDownloads() {
			t.Fatal("the backend has given up a stream that was not taken")
		}
		streams.Disown(id, taken)
		if n := first.Stats().Open; n != 0 {
			t.Errorf("%d streams are open, want none", n)
		}

		time.Sleep(10 * time.Second)
		c.takeOver(Config{}, http.HandlerFunc(serveTestFile))
		expectOutcome(t, p, "intact", testFile)
	})
}
