package raftstate

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/ledger"
)

// heartbeats tracks the running calls of a Transport's heartbeat handler. A raft that shuts down does
// not wait for them, and panics if one saves a new term in a closed file.
type heartbeats struct {
	last atomic.Pointer[heartbeat] // the last one that needed raft's main loop; nil before the first

	mu      sync.Mutex
	stopped bool
	running sync.WaitGroup
}

// A heartbeat records that a leader was heard.
type heartbeat struct {
	leader ledger.Leader
	term   uint64
	at     time.Time
}

// begin registers a call, and reports whether it may proceed.
func (h *heartbeats) begin() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.stopped {
		h.running.Add(1)
	}
	return !h.stopped
}

// stop refuses further calls.
func (h *heartbeats) stop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped = true
}

// repeatHeartbeat repeats a request that is a heartbeat, if the follower's Preset is too short for the pause
// until the next one. A cluster has such followers while its Preset is being changed.
func (t *Transport) repeatHeartbeat(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest) {
	isHeartbeat := args.PrevLogEntry == 0 && args.LeaderCommitIndex == 0 && len(args.Entries) == 0
	if !isHeartbeat {
		return
	}
	longestPause := time.Duration(t.stream.heartbeat.Load()) / 5 // as in raft
	tolerated := cmp.Or(t.nodeInfos.get(string(id)).heartbeat, LAN().Heartbeat) / 2
	for delay := tolerated; delay < longestPause; delay += max(tolerated, LAN().Commit) {
		request := *args
		time.AfterFunc(delay, func() {
			_ = t.NetworkTransport.AppendEntries(id, addr, &request, new(raft.AppendEntriesResponse)) // raft learns of failures from its own
		})
	}
}

// The methods below have value receivers because released versions promote them from the embedded
// pointer, which puts them in the method set of Transport.

// SetHeartbeatHandler implements raft.Transport. The handler is not called after Close.
func (t Transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	if handle == nil {
		t.NetworkTransport.SetHeartbeatHandler(nil)
		return
	}
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if t.heartbeats.begin() {
			defer t.heartbeats.running.Done()
			t.routeHeartbeat(rpc, handle)
		}
	})
}

// routeHeartbeat calls raft's handler, unless the heartbeat would change this node's term or role. The handler would do
// that beside the main loop, where a deposed leader can then write an entry with its successor's term
// (github.com/hashicorp/raft issue 695). On a slow disk, two such calls could also store their terms in the wrong order.
func (t Transport) routeHeartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	s := t.stream.store.Load()
	request, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if s == nil || !ok {
		handle(rpc)
		return
	}
	term := s.Term()
	isRoutine := request.Term == term && s.raft.State() == raft.Follower
	if isRoutine || request.Term < term {
		handle(rpc)
		return
	}
	t.heartbeats.last.Store(&heartbeat{ledger.Leader{ID: string(request.ID), Addr: string(t.DecodePeer(request.Addr))}, request.Term, time.Now()})
	t.deliver(rpc)
}

// Close closes the connections, and waits for the heartbeats that are being handled.
func (t Transport) Close() error {
	t.heartbeats.stop()
	defer t.heartbeats.running.Wait()
	return t.NetworkTransport.Close()
}
