package dispatch

import (
	"context"
	"encoding/binary"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
)

// An idleUser is a backend that does nothing.
type idleUser struct{ User }

func (idleUser) Receive(sam.Packet)        {}
func (idleUser) Moved(i2p.Hash, time.Time) {}
func (idleUser) SetIDKey([]byte) error     { return nil }

const (
	streamID = 77
	peerID   = 88
	timeout  = 5 * time.Second
)

var (
	visitor = testkit.Must(i2p.GenerateKeys()).Destination

	first       = claimant{session: "first", hasTag: true}
	earlierHeir = claimant{session: "earlier heir"}
	heir        = adopter{session: "heir", user: idleUser{}, continues: true}
)

func downloadRecord(generation uint16) streamrecord.Record {
	return streamrecord.Record{GotReply: true, PeerID: peerID, Peer: visitor, Generation: generation, Download: make([]byte, download.MaxRequest+100)}
}

// A testTable is a streamTable whose time is set by its test.
type testTable struct {
	streamTable
	now time.Time
}

func newTestTable() *testTable {
	return &testTable{streamTable{byID: map[uint32]*stream{}, byPeer: map[i2p.Hash]int{}, adopters: map[uint32]User{}}, time.Now()}
}

func (t *testTable) claim(c claimant, r streamrecord.Record) bool {
	return t.claimLocked(c, streamID, newStream(r.Bytes()))
}

// sweep lets time pass, and returns the record that the adopter receives, and the one that is sent to the backends.
func (t *testTable) sweep(d time.Duration, a adopter, attached ...string) (orphan, taken []byte) {
	sessions := map[string]bool{a.session: true}
	for _, session := range attached {
		sessions[session] = true
	}
	t.now = t.now.Add(d)
	result := t.adopt(sessions, t.now, timeout, a)
	return result.orphans[streamID], result.taken[streamID]
}

func packet(to, from uint32) []byte {
	return append(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, to), from), make([]byte, 14)...)
}

// routes reports whether the heir gets the visitor's packets, and whether other backends' packets are dropped.
func (t *testTable) routes(peerID uint32) (toHeir, isDropped bool) {
	in := sam.Packet{Protocol: sam.ProtocolStreaming, Data: packet(streamID, peerID)}
	return t.adopterOf(&in) != nil, t.isTaken(packet(peerID, streamID))
}

func TestBackendThatReturnsInTimeKeepsItsDownload(t *testing.T) {
	table := newTestTable()
	table.claim(first, downloadRecord(0))
	table.sweep(0, heir)
	table.sweep(timeout-1, heir)
	table.claim(first, downloadRecord(0))

	orphan, taken := table.sweep(time.Hour, heir, first.session)
	if toHeir, isDropped := table.routes(peerID); orphan != nil || taken != nil || toHeir || isDropped {
		t.Errorf("adopted: %v, taken: %v, routed to the heir: %v, dropped: %v; want none", orphan != nil, taken != nil, toHeir, isDropped)
	}
}

func TestHeirKeepsItsDownload(t *testing.T) {
	table := newTestTable()
	table.claim(first, downloadRecord(0))
	table.sweep(0, heir)
	orphan, _ := table.sweep(timeout, heir)
	if r := testkit.Must(streamrecord.Parse(orphan)); r.Generation != 1 || len(r.Download) == 0 {
		t.Fatalf("the heir got generation %d with a checkpoint of %d bytes, want 1 with the whole", r.Generation, len(r.Download))
	}

	if table.claim(first, downloadRecord(0)) {
		t.Error("the backend that has returned got its download back")
	}
	_, taken := table.sweep(0, heir, first.session)
	if r := testkit.Must(streamrecord.Parse(taken)); !r.Supersedes(downloadRecord(0)) || len(r.Download) > 0 {
		t.Errorf("that backend receives generation %d with a checkpoint of %d bytes, want 1 without any", r.Generation, len(r.Download))
	}

	sameID := downloadRecord(0)
	sameID.PeerID++
	table.claim(first, sameID)
	for id, want := range map[uint32]bool{peerID: true, sameID.PeerID: false} {
		if toHeir, isDropped := table.routes(id); toHeir != want || isDropped != want {
			t.Errorf("peer's stream %d: routed to the heir: %v, dropped: %v; want %v", id, toHeir, isDropped, want)
		}
	}
}

func TestReleasedDownloadIsAdoptedImmediately(t *testing.T) {
	released := downloadRecord(0)
	released.Released = true
	for c, record := range map[claimant]streamrecord.Record{first: released, earlierHeir: downloadRecord(1)} {
		for _, continues := range []bool{true, false} {
			table, to := newTestTable(), heir
			to.continues = continues
			table.claim(c, record)
			orphan, taken := table.sweep(0, to, c.session)
			r, err := streamrecord.Parse(orphan)
			if err != nil || !r.Supersedes(record) || r.Released || (len(r.Download) > 0) != continues || taken == nil {
				t.Errorf("claim of the %s, heir continues: %v: adopted generation %d with %d bytes, %v", c.session, continues, r.Generation, len(r.Download), err)
			}
		}
	}
}

// TestWithdrawalIsStoredImmediately checks that the next owner gets no checkpoint which its backend no longer obeys.
func TestWithdrawalIsStoredImmediately(t *testing.T) {
	table, plain := newTestTable(), downloadRecord(0)
	plain.Download = nil
	for i, step := range []struct {
		record streamrecord.Record
		want   bool
	}{{plain, false}, {downloadRecord(0), true}, {plain, true}} {
		table.claim(first, step.record)
		if got := table.byID[streamID].saveAt.IsZero(); got != step.want {
			t.Errorf("record %d is stored immediately: %v, want %v", i, got, step.want)
		}
	}
}

// A recordingHub keeps the sizes of the records that it gets, and answers nothing.
type recordingHub struct {
	sam.Router
	mu    sync.Mutex
	sizes []int
}

func (h *recordingHub) Destination() (i2p.Destination, bool) { return visitor, true }

func (h *recordingHub) PeerEvent(_, _ string, e sam.PeerEvent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if e.Type == sam.PeerStream {
		h.sizes = append(h.sizes, len(e.Record))
	}
}

func (h *recordingHub) take() (sizes []int) {
	time.Sleep(time.Second)
	h.mu.Lock()
	defer h.mu.Unlock()
	sizes, h.sizes = h.sizes, nil
	return sizes
}

func TestOnlyAnHeirGetsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub, log := new(recordingHub), slog.New(slog.DiscardHandler)
		server := sam.NewServer(sam.ServerConfig{Router: hub, Logger: log})
		defer server.Close()
		testkit.Check(t, server.SetIDKey(make([]byte, 32)))
		port := NewPort(new(Drops))
		port.EnableDownloads(nil, log)
		port.Bind("web", false, idleUser{})
		near, far := memconn.Pair("owner")
		go server.ServeConn(far)
		go port.Connect(t.Context(), func(context.Context) (net.Conn, error) { return near, nil })
		hub.take()

		record := downloadRecord(0)
		whole, plain := len(record.Bytes()), len(withoutDownload(record))
		expect := func(step string, wantHeir bool, want ...int) {
			t.Helper()
			if got := hub.take(); !slices.Equal(got, want) || port.Downloads().HasHeir() != wantHeir {
				t.Errorf("%s: the Hub got records of %v bytes, and is an heir: %v; want %v and %v", step, got, port.Downloads().HasHeir(), want, wantHeir)
			}
		}

		port.SaveStream(streamID, record.Bytes())
		expect("first checkpoint", false, plain)
		record.Download[0]++
		port.SaveStream(streamID, record.Bytes())
		expect("next checkpoint", false)
		server.Notify(sam.PeerEvent{Type: eventHeir})
		expect("offer of an heir", true, whole)
		server.Notify(sam.PeerEvent{Type: eventNoHeir})
		expect("its withdrawal", false, plain)
	})
}

func TestHeirServesOnlyWorkingPorts(t *testing.T) {
	for _, test := range []struct {
		weight  int
		healthy bool
		ports   map[uint16]bool
		want    bool
	}{
		{1, true, nil, true},
		{0, true, nil, false},
		{1, false, nil, false},
		{1, false, map[uint16]bool{80: true, 81: false}, true},
		{1, false, map[uint16]bool{80: false, 0: true}, false},
		{1, true, map[uint16]bool{0: true}, true},
		{1, true, map[uint16]bool{81: true}, false},
	} {
		port := NewPort(new(Drops))
		port.SetShare(test.weight, test.healthy, test.ports)
		if got := (portDuty{Port: port}).Serves(80); got != test.want {
			t.Errorf("%+v: Serves(80) = %v", test, got)
		}
	}
}
