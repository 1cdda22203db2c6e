package raftstate

import (
	"sync"

	"github.com/hashicorp/raft"
)

// heartbeats tracks the running calls of a Transport's heartbeat handler. A raft that shuts down does
// not wait for them, and panics if one saves a new term in a closed file.
type heartbeats struct {
	mu      sync.Mutex
	stopped bool
	running sync.WaitGroup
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
			handle(rpc)
		}
	})
}

// Close closes the connections, and waits for the heartbeats that are being handled.
func (t Transport) Close() error {
	t.heartbeats.stop()
	defer t.heartbeats.running.Wait()
	return t.NetworkTransport.Close()
}
