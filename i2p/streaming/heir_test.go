package streaming

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/test/switches"
)

// A lossScene describes the backends of TestRightBytesOrReset.
type lossScene struct {
	name     string
	isSlow   bool // the services are slower than the visitor
	stalls   bool // they pause near the loss
	releases bool // the first backend lets go by itself
	returns  bool // it comes back while the heir serves, and its retransmissions arrive
	losses   int
	// differsAt, if set, returns the first offset at which the heirs' file differs.
	differsAt func(random *rand.Rand, lossAt, size int) int
	minIntact float64 // the share of downloads that must arrive
}

func anywhere(random *rand.Rand, _, size int) int { return random.IntN(size) }

// nearTheLoss covers the bytes that were in flight, and the end of the checkpoint.
func nearTheLoss(random *rand.Rand, lossAt, size int) int {
	return min(lossAt+random.IntN(1_100_000), size-1)
}

var lossScenes = []lossScene{
	{name: "crash", losses: 1, minIntact: 0.9},
	{name: "two crashes", losses: 2, minIntact: 0.9},
	{name: "release", losses: 1, releases: true, minIntact: 0.9},
	{name: "return", losses: 1, returns: true, minIntact: 0.9},
	{name: "other content", losses: 2, differsAt: anywhere},
	{name: "other content near the loss", losses: 1, differsAt: nearTheLoss},
	{name: "return with other content", losses: 1, returns: true, differsAt: nearTheLoss},
	{name: "slow service", losses: 1, isSlow: true, differsAt: nearTheLoss},
	{name: "stalling service", losses: 2, stalls: true, returns: true},
}

// TestRightBytesOrReset loses backends at random moments, on a line that loses, reorders and holds back packets.
func TestRightBytesOrReset(t *testing.T) { testLosses(t, 10) }

func TestRightBytesOrResetWithManySeeds(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a thousand downloads
	testLosses(t, 120)
}

func testLosses(t *testing.T, seeds int) {
	for _, scene := range lossScenes {
		t.Run(scene.name, func(t *testing.T) {
			t.Parallel()
			intact := 0
			for seed := range uint64(seeds) {
				synctest.Test(t, func(t *testing.T) {
					switch outcome := scene.run(t, seed); outcome {
					case "intact":
						intact++
					case "reset":
					default:
						t.Errorf("seed %d: outcome = %q, want the right bytes or a prompt reset", seed, outcome)
					}
				})
			}
			t.Logf("%d of %d downloads were intact", intact, seeds)
			if float64(intact) < scene.minIntact*float64(seeds) {
				t.Errorf("%d of %d downloads were intact, want a share of %v", intact, seeds, scene.minIntact)
			}
		})
	}
}

// roughWire returns a wire that loses 5 % of the packets, and reorders them.
func roughWire(seed uint64) *wire {
	w := newWire(seed)
	w.profile = netprofile.Profile{}
	w.delay = 700 * time.Millisecond
	w.jitter = 600 * time.Millisecond
	w.loss = 0.05
	w.duplicate = 0.01
	w.rate = 50_000
	w.queue = 4 * time.Second
	return w
}

func (s lossScene) run(t *testing.T, seed uint64) string {
	random := rand.New(rand.NewPCG(seed, 0))
	file := randomFile(seed, 2_500_000+random.IntN(2000))
	lossAt := 100_000 + random.IntN(len(file)-300_000)
	heirsFile := bytes.Clone(file)
	if s.differsAt != nil {
		for i := s.differsAt(random, lossAt, len(file)); i < len(file); i++ {
			heirsFile[i]++
		}
	}
	service := func(file []byte) fileServer {
		server := fileServer{file: file, seed: random.Uint64()}
		if s.isSlow {
			server.perByte = 50 * time.Microsecond
		}
		if s.stalls {
			server.stallAt = lossAt + random.IntN(200_000)
		}
		return server
	}

	c := newSimulatedCluster(t, roughWire(seed))
	first := c.start(Config{}, service(file))
	conn := c.connect()
	io.Copy(io.Discard, conn.request("GET /"))
	p := follow(conn.request("GET /file"))
	p.reach(lossAt)
	c.wire.set(func() { c.wire.strict = true })

	// The last packets are held up in a tunnel, and arrive among those of the heir.
	c.wire.set(func() { first.distance = time.Duration(random.IntN(12_000)) * time.Millisecond })
	time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
	if s.releases {
		first.backend.Streams().ReleaseDownloads()
		time.Sleep(2 * saveDelay)
	}
	for range s.losses {
		c.lose()
		time.Sleep(time.Duration(random.IntN(6000)) * time.Millisecond)
		c.takeOver(Config{}, service(heirsFile))
		time.Sleep(time.Duration(random.IntN(8000)) * time.Millisecond)
	}
	if s.returns {
		c.letRetransmit(first)
	}

	outcome := p.outcome(file, heirsFile)
	limit := 45 * time.Second
	if s.stalls {
		limit += time.Minute
	}
	if outcome == "reset" && p.longestPause > limit {
		return fmt.Sprint("reset after ", p.longestPause)
	}
	return outcome
}

// letRetransmit lets a lost backend send the packets again that it had sent before. An owner drops even those.
func (c *cluster) letRetransmit(lost *member) {
	var sentBefore uint32
	lost.eachStream(func(st *Stream) { sentBefore = st.download.sendLimit })
	c.wire.set(func() {
		drop := c.wire.drop
		c.wire.drop = func(from *end, p *Packet) bool {
			isRetransmission := from == lost.end && p.Flags&FlagReset == 0 && p.Seq < sentBefore
			return !isRetransmission && drop(from, p)
		}
	})
	lost.Nudge(c.visitor.remote.Hash, time.Now())
}
