package streaming

import (
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// withNextGeneration returns the records as an owner has them after two further takeovers.
func withNextGeneration(records map[uint32][]byte) map[uint32][]byte {
	for id, encoded := range records {
		r := testkit.Must(streamrecord.Parse(encoded))
		r.Generation += 2
		records[id] = r.Bytes()
	}
	return records
}

// startUnansweredTakeover starts a download of 100 s, and an heir that has probed its visitor in vain. Like Java I2P,
// the visitor accepts a reset with any number.
func startUnansweredTakeover(c *cluster, file []byte) (*progress, *member) {
	c.start(Config{}, fileServer{file: file})
	p := follow(c.connect().request("GET /file"))
	p.reach(1_000_000)
	c.lose()
	time.Sleep(5 * time.Second)

	c.wire.set(func() {
		c.wire.strict = false
		c.wire.cut = true
	})
	heir := c.takeOver(Config{}, fileServer{file: file})
	time.Sleep(10 * time.Second)
	return p, heir
}

func TestSecondAdoptionEndsEarlierProbes(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		file := randomFile(2, 20_000_000)
		p, heir := startUnansweredTakeover(c, file)
		heir.EndOrphans(withNextGeneration(c.saved()))
		c.wire.set(func() { c.wire.cut = false })

		expectOutcome(t, p, "intact", file)
		expectCounts(t, heir, 1, 0)
	})
}

func TestDisownedOrphanIsNotProbed(t *testing.T) {
	clusterBubble(t, func(t *testing.T, c *cluster) {
		p, heir := startUnansweredTakeover(c, randomFile(2, 3_000_000))
		for id, encoded := range withNextGeneration(c.saved()) {
			heir.downloads.Streams().Disown(id, testkit.Must(streamrecord.Parse(encoded)))
		}
		c.wire.set(func() { c.wire.cut = false })
		time.Sleep(80 * time.Second)

		select {
		case <-p.done:
			t.Errorf("the download has ended with %v, want it left to another backend", p.err)
		default:
		}
		if requests, records := heir.requests.Load(), c.checkpoints(); requests != 0 || records != 1 {
			t.Errorf("the backend has repeated %d requests, and left %d records; want 0 and 1", requests, records)
		}
	})
}

// TestCutOffBackendResetsNoStalledDownload breaks a download off in each way. It is released only if an heir may have it.
func TestCutOffBackendResetsNoStalledDownload(t *testing.T) {
	for name, breakOff := range map[string]func(*Stream){
		"reset": func(st *Stream) { st.Reset() },
		"close": func(st *Stream) { st.Close() },
		"cut":   func(st *Stream) { st.cut(ErrReset) },
	} {
		for _, test := range []struct{ isCutOff, isStalled bool }{{true, true}, {true, false}, {false, true}} {
			clusterBubble(t, func(t *testing.T, c *cluster) {
				file := randomFile(2, 5_000_000)
				m := c.start(Config{}, fileServer{file: file})
				follow(c.connect().request("GET /file")).reach(1_000_000)
				c.isCutOff.Store(test.isCutOff)
				c.wire.set(func() { c.wire.cut = test.isStalled })
				time.Sleep(minTakeoverTime + time.Second)

				breakOff(m.openStreams()[0])
				time.Sleep(2 * cutProbeDelay)
				if isReleased := c.checkpoints() == 1; isReleased != (test.isCutOff && test.isStalled) {
					t.Errorf("%s, %+v: the download is released: %v", name, test, isReleased)
				}
			})
		}
	}
}
