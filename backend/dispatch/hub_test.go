package dispatch

import (
	"bytes"
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
)

var discard = slog.New(slog.DiscardHandler)

// A sharedStore holds what the next owner would get.
type sharedStore struct {
	mu     sync.Mutex
	values map[uint64][]byte
	puts   int
}

func (s *sharedStore) Check() error { return nil }

func (s *sharedStore) Take() (map[uint64][]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.values), nil
}

func (s *sharedStore) Put(key uint64, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.values[key] = bytes.Clone(value)
	s.puts++
	return nil
}

func (s *sharedStore) Delete(keys ...uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range keys {
		delete(s.values, key)
	}
	return nil
}

// A watchedBackend records what its Port passes to it.
type watchedBackend struct {
	idleUser
	download.Streams
	port       *Port
	id         uint32 // of its stream
	disconnect func()

	received, disowned atomic.Int64
	adopted            atomic.Pointer[streamrecord.Record]
}

func (b *watchedBackend) Receive(sam.Packet)                 { b.received.Add(1) }
func (b *watchedBackend) Disown(uint32, streamrecord.Record) { b.disowned.Add(1) }

func (b *watchedBackend) EndOrphans(records map[uint32][]byte) {
	for _, record := range records {
		b.adopted.Store(new(testkit.Must(streamrecord.Parse(record))))
	}
}

// save reports a stream, and returns once the Hub has it.
func (b *watchedBackend) save(id uint32, r streamrecord.Record) {
	b.port.SaveStream(id, r.Bytes())
	synctest.Wait()
}

// A testCluster is a Hub with a backend in its own process, and one in another.
type testCluster struct {
	t             *testing.T
	hub           *Hub
	store         sharedStore
	drops         Drops
	continues     atomic.Bool
	local, remote *watchedBackend
}

func runCluster(t *testing.T, test func(*testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, store: sharedStore{values: map[uint64][]byte{}}}
		c.continues.Store(true)
		c.startHub()
		defer func() { c.hub.Close() }()

		c.local = c.newBackend("local")
		testkit.Check(t, c.hub.Attach(c.local.port))
		c.remote = c.newBackend("remote")
		c.connect(c.remote)
		test(c)
	})
}

func (c *testCluster) startHub() {
	sessions := testkit.Must(ratchet.New(ratchet.Config{Store: &c.store}))
	c.hub = testkit.Must(NewHub(Config{
		Endpoint:           endpoint.New(endpoint.Config{Sessions: sessions, Log: discard}),
		Destination:        visitor,
		IDKey:              make([]byte, affinity.KeySize),
		OrphanTimeout:      timeout,
		ContinuesDownloads: c.continues.Load,
		Drops:              &c.drops,
		Log:                discard,
	}))
}

// replaceHub starts the next owner, whose backend is the same.
func (c *testCluster) replaceHub() {
	c.hub.Close()
	synctest.Wait()
	c.startHub()
	testkit.Check(c.t, c.hub.Attach(c.local.port))
}

func (c *testCluster) newBackend(name string) *watchedBackend {
	b := &watchedBackend{port: NewPort(&c.drops), id: c.hub.ids.Join(affinity.Tag(name), 1)}
	b.port.EnableDownloads(nil, discard)
	b.port.Bind(name, false, b)
	b.port.Downloads().Bind(b)
	return b
}

func (c *testCluster) connect(b *watchedBackend) {
	ctx, cancel := context.WithCancel(c.t.Context())
	b.disconnect = func() {
		cancel()
		synctest.Wait()
	}
	near, far := memconn.Pair("owner")
	go c.hub.ServeConn(far)
	go b.port.Connect(ctx, func(context.Context) (net.Conn, error) { return near, nil })
	synctest.Wait()
}

// pass sweeps for that long. The Hub does not, since its Endpoint has no router.
func (c *testCluster) pass(d time.Duration) {
	for range d / sweepInterval {
		time.Sleep(sweepInterval)
		c.hub.sweep(time.Now())
		synctest.Wait()
	}
}

// takeDownload lets the owner adopt a download of the remote backend, which stays away.
func (c *testCluster) takeDownload() (id uint32) {
	c.remote.save(c.remote.id, downloadRecord(0))
	c.remote.disconnect()
	c.pass(2 * timeout)
	if r := c.local.adopted.Load(); r == nil || len(r.Download) == 0 {
		c.t.Fatalf("the owner's backend has adopted %+v, want the download", r)
	}
	return c.remote.id
}

// expectStored checks the record that the next owner would get. nil means none.
func (c *testCluster) expectStored(when string, id uint32, want *streamrecord.Record) {
	c.t.Helper()
	synctest.Wait()
	var got, wantBytes []byte
	for key, value := range testkit.Must(c.store.Take()) {
		if stored, isRecord := ratchet.RecordID(key); isRecord && stored == id {
			got = value
		}
	}
	if want != nil {
		wantBytes = want.Bytes()
	}
	if !bytes.Equal(got, wantBytes) {
		c.t.Errorf("%s: the stored record has %d bytes, want another of %d", when, len(got), len(wantBytes))
	}
}

// reachesLocal reports whether the owner's backend gets a visitor's packet.
func (c *testCluster) reachesLocal(protocol uint8, data []byte) bool {
	before := c.local.received.Load()
	c.hub.Receive(endpoint.Packet{Payload: payload.Payload{Protocol: protocol, Data: data}})
	synctest.Wait()
	return c.local.received.Load() > before
}

// dropsAsTaken reports whether the Hub drops another process's packet for that reason.
func (c *testCluster) dropsAsTaken(protocol uint8, data []byte) bool {
	before := c.drops.taken.Load()
	err := c.hub.Send(sam.Packet{Peer: visitor, Protocol: protocol, Data: data})
	return err == nil && c.drops.taken.Load() > before
}

func plainRecord(generation uint16) streamrecord.Record {
	r := downloadRecord(generation)
	r.Download = nil
	return r
}

func TestHubDropsOnlyThePacketsOfATakenStream(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		id, plainID := c.remote.id, c.hub.ids.Join(affinity.Tag("remote"), 2)
		c.remote.save(plainID, plainRecord(0))
		c.remote.save(id, downloadRecord(0))
		if c.dropsAsTaken(sam.ProtocolStreaming, packet(peerID, id)) {
			t.Error("a packet is dropped before its stream is taken")
		}
		c.remote.disconnect()
		c.pass(2 * timeout)

		for name, test := range map[string]struct {
			protocol uint8
			data     []byte
			want     bool
		}{
			"the download":          {sam.ProtocolStreaming, packet(peerID, id), true},
			"an orphan that is not": {sam.ProtocolStreaming, packet(peerID, plainID), false},
			"an unknown stream":     {sam.ProtocolStreaming, packet(peerID, id+1), false},
			"a truncated one":       {sam.ProtocolStreaming, packet(peerID, id)[:7:7], false},
			"a datagram":            {sam.ProtocolStreaming + 1, packet(peerID, id), false},
		} {
			if got := c.dropsAsTaken(test.protocol, test.data); got != test.want {
				t.Errorf("a packet of %s is dropped: %v, want %v", name, got, test.want)
			}
		}
	})
}

func TestHeirGetsTheVisitorsPackets(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		id := c.takeDownload()
		c.connect(c.remote)
		for _, when := range []string{"adopted", "opened again"} {
			if !c.reachesLocal(sam.ProtocolStreaming, packet(id, peerID)) || !c.reachesLocal(sam.ProtocolStreaming, packet(id, 0)) {
				t.Errorf("%s: the heir does not get an ack, or a reset without its sender's ID", when)
			}
			if c.reachesLocal(sam.ProtocolStreaming, packet(c.hub.ids.Join(affinity.Tag("remote"), 2), peerID)) {
				t.Errorf("%s: the heir gets a packet of another stream", when)
			}
			c.local.save(id, downloadRecord(1))
		}
		c.expectStored("opened again", id, new(downloadRecord(1)))

		c.local.adopted.Store(nil)
		c.pass(2 * timeout)
		if c.local.adopted.Load() != nil {
			t.Error("the heir's download is adopted again")
		}

		if !c.hub.streams.has(visitor.Hash()) {
			t.Error("the visitor's session is not in use")
		}
		c.local.port.SaveStream(id, nil)
		c.local.port.SaveStream(id, nil) // its orphan may end too
		c.expectStored("ended", id, nil)
		if c.reachesLocal(sam.ProtocolStreaming, packet(id, peerID)) || c.hub.streams.has(visitor.Hash()) {
			t.Error("the stream is still known after its end")
		}
	})
}

// TestOnlyAnOpenDownloadIsRoutedToItsHeir has claims that do not make the owner's backend an adopter.
func TestOnlyAnOpenDownloadIsRoutedToItsHeir(t *testing.T) {
	released := downloadRecord(1)
	released.Released = true
	runCluster(t, func(c *testCluster) {
		c.local.save(c.local.id, downloadRecord(0))
		c.local.save(c.remote.id, released)
		c.remote.save(c.remote.id+1, plainRecord(1))
		if n := len(c.hub.streams.adopters); n != 0 {
			t.Errorf("%d streams have an adopter, want none", n)
		}
	})
}

func TestReturningBackendDisownsItsDownload(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		id := c.takeDownload()
		c.connect(c.remote)
		c.pass(timeout)
		if n := c.remote.disowned.Load(); n != 1 {
			t.Errorf("the backend was asked %d times to disown the stream, want once", n)
		}

		c.remote.disconnect()
		c.connect(c.remote)
		c.pass(timeout)
		if n := c.remote.disowned.Load(); n != 1 {
			t.Errorf("the backend was asked %d times, want it not to claim the stream again", n)
		}

		c.local.save(id, downloadRecord(1))
		c.remote.port.SaveStream(id, nil)
		c.expectStored("ended by its former backend", id, new(downloadRecord(1)))
		if !c.reachesLocal(sam.ProtocolStreaming, packet(id, peerID)) {
			t.Error("the former backend has ended the heir's stream")
		}
	})
}

func TestPortKeepsRecordsThatAreNotSuperseded(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		port, id := c.remote.port, c.remote.id
		c.remote.save(id, downloadRecord(1))
		port.disown(id, []byte("malformed"))
		if n := c.remote.disowned.Load(); n != 0 {
			t.Error("a malformed record has reached the streams")
		}
		port.disown(id, downloadRecord(1).Bytes())
		if len(port.records) != 1 {
			t.Error("the Port has dropped a record of the same generation")
		}
	})
}

// TestPortWithoutDownloads checks a backend that is in no cluster.
func TestPortWithoutDownloads(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		b := &watchedBackend{port: NewPort(&c.drops), id: c.hub.ids.Join(affinity.Tag("plain"), 1)}
		b.port.Bind("plain", false, b)
		c.connect(b)
		b.save(b.id, plainRecord(0))
		b.port.disown(b.id, plainRecord(1).Bytes())
		if len(b.port.records) != 1 {
			t.Error("the Port has dropped its record")
		}
	})
}

func TestHubOffersToBeAnHeir(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		expect := func(when string, want bool) {
			t.Helper()
			if got := c.remote.port.Downloads().HasHeir(); got != want {
				t.Errorf("%s: the remote backend has an heir: %v, want %v", when, got, want)
			}
			if c.local.port.Downloads().HasHeir() {
				t.Errorf("%s: the owner's backend is its own heir", when)
			}

			record := downloadRecord(0)
			record.Download[0] = byte(len(when)) // so that it is no repetition
			c.local.save(c.local.id, record)
			if !want {
				record.Download = nil
			}
			c.expectStored(when, c.local.id, &record)
		}

		expect("at first", true)
		c.continues.Store(false)
		c.pass(sweepInterval)
		expect("once withdrawn", false)
		c.continues.Store(true)
		c.pass(sweepInterval)
		expect("renewed", true)

		c.remote.disconnect()
		c.remote.save(c.remote.id, downloadRecord(0))
		if c.remote.port.Downloads().HasHeir() {
			t.Error("a detached backend has an heir")
		}
	})
}

// TestReleaseWithoutAnHeir checks that the Hub resets such a download, and gets no record of it before it has answered.
func TestReleaseWithoutAnHeir(t *testing.T) {
	released := downloadRecord(0)
	released.Released = true
	runCluster(t, func(c *testCluster) {
		c.continues.Store(false)
		c.pass(sweepInterval)
		c.remote.save(c.remote.id, released)
		c.pass(sweepInterval)
		if r := c.local.adopted.Load(); r == nil || r.Generation != 1 || len(r.Download) > 0 {
			t.Errorf("adopted %+v, want the next generation without a checkpoint", r)
		}

		c.remote.port.current.Load().heir.Store(nil) // as if the Hub had never answered
		if got := c.remote.port.recordForHub(released.Bytes()); got != nil {
			t.Errorf("such a Hub gets a record of %d bytes, want none", len(got))
		}
	})
}

// TestWhenRecordsAreStored checks the delay of a remote backend's ordinary stream, which a download does not have.
func TestWhenRecordsAreStored(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		plain := plainRecord(0)
		ids := []uint32{c.remote.id, c.hub.ids.Join(affinity.Tag("remote"), 2), c.hub.ids.Join(affinity.Tag("remote"), 3)}
		c.local.save(c.local.id, plain)
		c.expectStored("a local stream", c.local.id, &plain)
		c.remote.save(ids[0], downloadRecord(0))
		c.expectStored("a download", ids[0], new(downloadRecord(0)))

		opening := plain
		opening.GotReply = false
		c.remote.save(ids[1], opening)
		c.remote.save(ids[1], plain)
		c.pass(remoteSaveDelay - sweepInterval)
		c.expectStored("a young stream", ids[1], nil)
		c.pass(sweepInterval)
		c.expectStored("an older stream", ids[1], &plain)

		puts := c.store.puts
		c.pass(timeout)
		if c.store.puts != puts {
			t.Errorf("%d unchanged records were stored again, want none", c.store.puts-puts)
		}

		c.remote.save(ids[2], plain)
		c.remote.disconnect()
		c.pass(sweepInterval)
		c.expectStored("a stream whose backend is missing", ids[2], &plain)
	})
}

func TestHubRefusesAnotherBackendsID(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		c.remote.save(c.local.id, downloadRecord(0))
		c.expectStored("claimed by another backend", c.local.id, nil)
	})
}

// TestRestartedBackendMayReuseAnID checks that only a stream which was taken reserves its ID.
func TestRestartedBackendMayReuseAnID(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		next := downloadRecord(0)
		next.PeerID++
		c.remote.save(c.remote.id, downloadRecord(0))
		c.remote.save(c.remote.id, next)
		c.expectStored("the next stream", c.remote.id, &next)
	})
}

// TestDownloadsPassToTheNextOwner has a download whose backend is lost with the owner, and one whose backend attaches again.
func TestDownloadsPassToTheNextOwner(t *testing.T) {
	for _, isLost := range []bool{true, false} {
		runCluster(t, func(c *testCluster) {
			c.remote.save(c.remote.id, downloadRecord(0))
			c.replaceHub()
			if !isLost {
				c.connect(c.remote)
			}
			c.pass(2 * timeout)

			r := c.local.adopted.Load()
			if isContinued := r != nil && len(r.Download) > 0; isContinued != isLost {
				t.Errorf("the backend is lost: %v; the next owner has adopted %+v", isLost, r)
			}
		})
	}
}

func TestNextOwnerStoresTheRecordsAgain(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		c.remote.save(c.remote.id, downloadRecord(0))
		c.hub.Close()
		sessions := testkit.Must(ratchet.New(ratchet.Config{Store: &c.store}))
		next := endpoint.New(endpoint.Config{Sessions: sessions, Log: discard})
		keys := slices.Collect(maps.Keys(testkit.Must(c.store.Take())))
		testkit.Check(t, c.store.Delete(keys...)) // its own successors have none of them yet

		new(streamTable).init(next)
		c.expectStored("at the next owner", c.remote.id, new(downloadRecord(0)))
	})
}

// TestAttachingBackendClaimsItsStreams has a download that is no longer protected.
func TestAttachingBackendClaimsItsStreams(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		c.remote.save(c.remote.id, downloadRecord(0))
		c.remote.disconnect()
		c.remote.save(c.remote.id, plainRecord(0))
		c.connect(c.remote)
		c.expectStored("attached again", c.remote.id, new(plainRecord(0)))
	})
}

// TestOnlyANewAnswerRepeatsTheRecords has the answer of each sweep, and a late one of an earlier Hub.
func TestOnlyANewAnswerRepeatsTheRecords(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		c.local.save(c.local.id, downloadRecord(0))
		puts := c.store.puts
		c.pass(timeout)
		c.local.port.setHeir(new(attachment), eventNoHeir)
		if c.store.puts != puts {
			t.Errorf("the record was stored %d more times, want none", c.store.puts-puts)
		}
	})
}

// TestReleasedDownloadOutlastsItsStream checks that the record stays when its former backend's stream ends.
func TestReleasedDownloadOutlastsItsStream(t *testing.T) {
	released := downloadRecord(0)
	released.Released = true
	runCluster(t, func(c *testCluster) {
		c.remote.save(c.remote.id, released)
		c.remote.port.SaveStream(c.remote.id, nil)
		c.expectStored("released", c.remote.id, &released)
	})
}

// TestOwnersBackendDisownsWhatItHasReleased checks that it keeps no record with which it would claim the stream later.
func TestOwnersBackendDisownsWhatItHasReleased(t *testing.T) {
	released := downloadRecord(0)
	released.Released = true
	runCluster(t, func(c *testCluster) {
		c.local.save(c.local.id, released)
		c.pass(sweepInterval)
		if n := len(c.local.port.records); n != 0 {
			t.Errorf("the Port has %d records, want none", n)
		}
	})
}

// TestWhichLostStreamsCountAsRefused checks that only a download which its lost heir could still have sent counts.
func TestWhichLostStreamsCountAsRefused(t *testing.T) {
	for name, test := range map[string]struct {
		record    streamrecord.Record
		continues bool
		want      uint64
	}{
		"an heir's download":           {downloadRecord(1), true, 1},
		"at an owner that is no heir":  {downloadRecord(1), false, 0},
		"an heir's unprotected stream": {plainRecord(1), true, 0},
		"a first backend's download":   {downloadRecord(0), true, 0},
	} {
		runCluster(t, func(c *testCluster) {
			c.remote.save(c.remote.id, test.record)
			c.continues.Store(test.continues)
			c.replaceHub()
			c.pass(2 * timeout)

			_, refused := download.Outcomes(c.local.port.Downloads().Counts())
			if r := c.local.adopted.Load(); refused != test.want || r == nil || !r.Supersedes(test.record) {
				t.Errorf("%s: %d refusals, and adopted as %+v; want %d, and the next generation", name, refused, r, test.want)
			}
		})
	}
}

// TestMergeKeepsWhatItCannotOutdate has a record of the same generation, and a stream that is claimed.
func TestMergeKeepsWhatItCannotOutdate(t *testing.T) {
	unclaimed, claimed := newTestTable(), newTestTable()
	unclaimed.putLocked(streamID, newStream(downloadRecord(0).Bytes()))
	unclaimed.merge(streamID, downloadRecord(0))
	claimed.claim(first, downloadRecord(0))
	claimed.merge(streamID, downloadRecord(1))

	for name, table := range map[string]*testTable{"unclaimed": unclaimed, "claimed": claimed} {
		if len(table.byID[streamID].Download) == 0 {
			t.Errorf("the %s stream has lost its checkpoint", name)
		}
	}
}

func TestReturnedOrphanHasNoAdopter(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		id := c.takeDownload()
		c.hub.streams.takeBack()
		if c.hub.streams.adopterOf(&sam.Packet{Protocol: sam.ProtocolStreaming, Data: packet(id, peerID)}) != nil {
			t.Error("the visitor's packets still go to the adopter")
		}

		c.local.port.SaveStream(id, nil)
		if !c.hub.streams.has(visitor.Hash()) {
			t.Error("its former adopter has ended the stream")
		}
	})
}

// TestEndedDownloadIsNotClaimed checks a stream that ends while its backend has no owner.
func TestEndedDownloadIsNotClaimed(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		c.remote.disconnect()
		c.remote.save(c.remote.id, downloadRecord(0))
		c.remote.port.SaveStream(c.remote.id, nil)
		c.connect(c.remote)
		c.expectStored("ended", c.remote.id, nil)
	})
}

func TestMergeTakesOnlyStreams(t *testing.T) {
	runCluster(t, func(c *testCluster) {
		c.remote.save(c.remote.id, downloadRecord(0))
		values := testkit.Must(c.store.Take())
		c.remote.port.SaveStream(c.remote.id, nil)
		synctest.Wait()

		for _, key := range slices.Collect(maps.Keys(values)) {
			if _, isRecord := ratchet.RecordID(key); isRecord {
				values[key+4] = []byte("a record of something else")
				values[key+9] = values[key] // a value of another kind
			}
		}
		c.hub.Merge(values)
		if n := len(c.hub.streams.byID); n != 1 {
			t.Errorf("the Hub has %d streams, want 1", n)
		}
		c.pass(sweepInterval)
		c.expectStored("merged", c.remote.id, new(plainRecord(0)))
	})
}
