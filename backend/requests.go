package backend

import (
	"time"

	"github.com/onelease/onelease/backend/pluginpb"
)

// CountRequest adds an HTTP request to the metrics of node, if that has any. The latency is the time
// from the end of the request's header to the response's header. A Service from HTTP calls it for
// each response; other HTTP servers can do the same. It is safe for concurrent use.
func CountRequest(node Node, status int, latency time.Duration) {
	if counter, ok := as[interface{ CountRequest(int, time.Duration) }](node); ok {
		counter.CountRequest(status, latency)
	}
}

// A plugin reports its requests after requestBatchDelay, or once it has maxRequestBatch of them.
const (
	requestBatchDelay = 500 * time.Millisecond
	maxRequestBatch   = 1024
)

// CountRequest reports a request to the host. See the function CountRequest.
func (n *pluginNode) CountRequest(status int, latency time.Duration) {
	n.mu.Lock()
	n.requests = append(n.requests, &pluginpb.Request{Status: uint32(status), LatencyUs: latency.Microseconds()})
	pending := len(n.requests)
	n.mu.Unlock()
	switch pending {
	case 1:
		time.AfterFunc(requestBatchDelay, n.sendRequests)
	case maxRequestBatch:
		n.sendRequests()
	}
}

func (n *pluginNode) sendRequests() {
	n.mu.Lock()
	batch := &pluginpb.Requests{Requests: n.requests}
	n.requests = nil
	n.mu.Unlock()
	if len(batch.Requests) > 0 && n.ctx.Err() == nil {
		_ = n.send(&pluginpb.FromPlugin{Message: &pluginpb.FromPlugin_Requests{Requests: batch}}) // fails only if the host has exited
	}
}
