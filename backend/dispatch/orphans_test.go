package dispatch

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// A probingUser is a backend that holds the orphan which it is probing.
type probingUser struct {
	idleUser
	download.Streams

	mu     sync.Mutex
	orphan *streamrecord.Record
}

func (u *probingUser) EndOrphans(records map[uint32][]byte) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.orphan = new(testkit.Must(streamrecord.Parse(records[streamID])))
}

func (u *probingUser) Disown(_ uint32, owners streamrecord.Record) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.orphan != nil && owners.Supersedes(*u.orphan) {
		u.orphan = nil
	}
}

// A testOwner is a Hub whose backend has yet to adopt the download of a missing backend.
type testOwner struct {
	*Hub
	t       *testing.T
	user    probingUser
	inDoubt atomic.Bool
}

func runOwner(t *testing.T, test func(*testOwner)) {
	synctest.Test(t, func(t *testing.T) {
		o, log := &testOwner{t: t}, slog.New(slog.DiscardHandler)
		o.Hub = testkit.Must(NewHub(Config{
			Endpoint:           endpoint.New(endpoint.Config{Sessions: testkit.Must(ratchet.New(ratchet.Config{})), Log: log}),
			IDKey:              make([]byte, 32),
			OrphanTimeout:      timeout,
			ContinuesDownloads: func() bool { return true },
			InDoubt:            o.inDoubt.Load,
			Drops:              new(Drops),
			Log:                log,
		}))
		defer o.Close()

		port := NewPort(new(Drops))
		port.EnableDownloads(nil, log)
		port.Bind("web", false, &o.user)
		port.Downloads().Bind(&o.user)
		testkit.Check(t, o.Attach(port))
		o.pass(time.Second)
		o.streams.claim(first, streamID, downloadRecord(0).Bytes())
		test(o)
	})
}

// pass sweeps for that long. The Hub does not, since its Endpoint has no router.
func (o *testOwner) pass(d time.Duration) {
	for range d / sweepInterval {
		time.Sleep(sweepInterval)
		o.sweep(time.Now())
	}
}

func (o *testOwner) doubtFor(d time.Duration) {
	o.inDoubt.Store(true)
	o.pass(d)
	o.inDoubt.Store(false)
}

func (o *testOwner) expectProbing(when string, want bool) {
	o.t.Helper()
	o.user.mu.Lock()
	defer o.user.mu.Unlock()
	if got := o.user.orphan != nil; got != want {
		o.t.Fatalf("%s: the backend probes the orphan: %v, want %v", when, got, want)
	}
	if want && len(o.user.orphan.Download) == 0 {
		o.t.Errorf("%s: the orphan has lost its checkpoint", when)
	}
}

func TestOwnerInDoubtAdoptsNothing(t *testing.T) {
	runOwner(t, func(o *testOwner) {
		o.doubtFor(time.Minute)
		o.expectProbing("in doubt", false)
		o.pass(timeout)
		o.expectProbing("while the backend may still attach", false)
		o.pass(sweepInterval)
		o.expectProbing("after the timeout", true)
	})
}

func TestPausedOwnerAwaitsBackendsAgain(t *testing.T) {
	runOwner(t, func(o *testOwner) {
		o.pass(time.Second)
		time.Sleep(10 * time.Second)
		o.pass(timeout)
		o.expectProbing("after the pause", false)
	})
}

func TestElectionDelaysNoAdoption(t *testing.T) {
	runOwner(t, func(o *testOwner) {
		o.doubtFor(3 * time.Second)
		o.pass(timeout - 3*time.Second + sweepInterval)
		o.expectProbing("after the timeout", true)
	})
}

func TestProbesNeedTheOwnership(t *testing.T) {
	runOwner(t, func(o *testOwner) {
		o.pass(2 * timeout)
		o.expectProbing("as the owner", true)
		o.doubtFor(sweepInterval)
		o.expectProbing("in doubt", false)
		o.pass(sweepInterval)
		o.expectProbing("confirmed again", true)
		o.Close()
		o.expectProbing("replaced", false)
	})
}

func TestDoubtLeavesAContinuedDownload(t *testing.T) {
	runOwner(t, func(o *testOwner) {
		o.pass(2 * timeout)
		o.streams.claim(claimant{session: o.Sessions()[0].ID, local: &o.user}, streamID, downloadRecord(1).Bytes())
		o.doubtFor(time.Minute)
		o.expectProbing("after the heir has opened the stream", true)
	})
}

func TestLostHeirsDownloadIsReset(t *testing.T) {
	table := newTestTable()
	table.putLocked(streamID, newStream(downloadRecord(1).Bytes()))
	table.sweep(0, heir)

	result := table.adopt(nil, table.now.Add(timeout), timeout, heir)
	r := testkit.Must(streamrecord.Parse(result.orphans[streamID]))
	if len(r.Download) > 0 || result.lostHeirs != 1 {
		t.Errorf("adopted with a checkpoint of %d bytes, and %d refusals; want none and 1", len(r.Download), result.lostHeirs)
	}
	if table.byID[streamID].saveAt.IsZero() {
		t.Error("the record is not due to be stored, so the next owner would refuse the download again")
	}
}

// TestMergeRevealsALostHeir has a table that has the download's first record, and gets a later one from another backend.
func TestMergeRevealsALostHeir(t *testing.T) {
	for _, isReleased := range []bool{false, true} {
		table := newTestTable()
		table.putLocked(streamID, newStream(downloadRecord(0).Bytes()))
		later := downloadRecord(1)
		later.Released = isReleased
		table.merge(streamID, later)
		table.sweep(0, heir)

		orphan, _ := table.sweep(timeout, heir)
		if r := testkit.Must(streamrecord.Parse(orphan)); (len(r.Download) > 0) != isReleased {
			t.Errorf("the heir has released it: %v; adopted with a checkpoint of %d bytes", isReleased, len(r.Download))
		}
	}
}

// BenchmarkSweep has as many half-open orphans and other streams as the limits allow.
func BenchmarkSweep(b *testing.B) {
	const halfOpen, others = 4096, 8192
	table := newTestTable()
	for id := range uint32(halfOpen + others) {
		table.putLocked(id, &stream{Record: streamrecord.Record{PeerID: id, GotReply: id >= halfOpen}, session: heir.session})
		if id < halfOpen {
			table.adopters[id] = heir.user
		}
	}
	for b.Loop() {
		table.sweep(0, heir)
	}
}
