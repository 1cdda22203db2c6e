package backendtest

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/sam"
)

// A peer holds the state common to all remote Destinations on a Net: keys, and a session with one
// of the frontends' routers.
type peer struct {
	*i2p.Keys

	net         *Net
	unpublished bool
	path        *netprofile.Wire // nil unless the Net uses the public profile
	in, out     wire
	deliver     func(sam.Packet) // handles a received packet
	stop        func()

	mu           sync.Mutex
	frontend     int
	sessionStart time.Time // when the session started
	sent         []int     // packets sent, by frontend
}

// newPeer returns a peer that starts a session with the given frontend. The caller must then call
// join.
func (n *Net) newPeer(frontend int, unpublished bool) *peer {
	n.t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		n.t.Fatal(err)
	}
	return &peer{
		Keys:         keys,
		net:          n,
		unpublished:  unpublished,
		path:         n.newPath(),
		in:           newWire(),
		out:          newWire(),
		frontend:     frontend,
		sessionStart: time.Now(),
		sent:         make([]int, len(n.frontends)),
	}
}

// join adds r to the Net.
func (n *Net) join(r *peer) {
	if !r.unpublished {
		for _, f := range n.frontends {
			f.Name(r.Destination.Base32(), r.Destination)
		}
	}
	n.group.Go(r.in.run)
	n.group.Go(r.out.run)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.remotes[r.Destination] = r
}

// receive handles a packet that arrived through a frontend.
func (r *peer) receive(frontend int, p sam.Packet) {
	r.mu.Lock()
	if frontend != r.frontend && !r.net.behindEdges() {
		if r.unpublished {
			r.mu.Unlock()
			return
		}
		if time.Since(r.sessionStart) > SessionAge {
			r.frontend = frontend
			r.sessionStart = time.Now()
		}
	}
	r.mu.Unlock()
	r.deliver(p)
}

// route returns the frontend that carries r. Behind edges, it first moves r off a failed one.
func (r *peer) route() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.net.frontends
	if !r.net.behindEdges() || !all[r.frontend].downFor(failoverDelay) {
		return r.frontend
	}
	for step := range all {
		if next := (r.frontend + step) % len(all); !all[next].downFor(0) {
			r.frontend = next
			break
		}
	}
	return r.frontend
}

// send sends a copy of p through the frontend that carries r.
func (r *peer) send(p sam.Packet) {
	i := r.route()
	frontend := r.net.frontends[i]
	r.mu.Lock()
	r.sent[i]++
	r.mu.Unlock()
	r.net.carry(p, r.path.ToSite, r.out, frontend.Deliver)
}

// Use makes r send through another frontend, in a new session.
func (r *peer) Use(frontend int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.frontend = frontend
	r.sessionStart = time.Now()
}

// Frontend returns the frontend that r sends through.
func (r *peer) Frontend() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.frontend
}

// Sent returns how many packets r has sent through a frontend.
func (r *peer) Sent(frontend int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sent[frontend]
}
