// Package backendtest provides in-memory frontends and peers for tests of backends and services.
//
//	keys, _ := i2p.GenerateKeys()
//	f := backendtest.NewFrontend(keys.Destination)
//	defer f.Close()
//	host, _ := host.NewHost(host.Config{
//		Frontends: []host.Frontend{{Name: "f", Dial: f.Dial}},
//	})
//	f.Deliver(packet)      // as if the router had received it
//	sent := f.Sent()       // the packets sent to the router
//
// A Frontend is an in-memory sam.Server, so backends are tested against the real protocol; it works
// inside testing/synctest. To simulate whole routers, see package simnet.
package backendtest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/memconn"
)

// A Frontend serves one Destination in memory.
type Frontend struct {
	server *sam.Server
	conns  sync.WaitGroup
	// owner is the Frontend that backends attach to, if this one is a router of NewEdgeNet.
	owner *Frontend

	mu          sync.Mutex
	dest        i2p.Destination
	down        bool
	downAt      time.Time
	pipes       []*pipe
	sent        []sam.Packet
	onSend      func(sam.Packet)
	onLookup    func(string)
	statusDelay time.Duration
	status      error
	names       map[string]i2p.Destination
}

// NewFrontend returns a running Frontend. It must be closed.
func NewFrontend(dest i2p.Destination) *Frontend { return newFrontend(dest, sam.ServerConfig{}) }

// NewRefuge is like NewFrontend, for a standby router.
func NewRefuge(dest i2p.Destination) *Frontend {
	return newFrontend(dest, sam.ServerConfig{Refuge: true})
}

// NewShared is like NewFrontend, for several named backends. It takes the frontend's name and the
// 32-byte stream ID key.
func NewShared(dest i2p.Destination, name string, idKey []byte) *Frontend {
	f := newFrontend(dest, sam.ServerConfig{Name: name})
	if err := f.server.SetIDKey(idKey); err != nil {
		panic(err)
	}
	return f
}

func newFrontend(dest i2p.Destination, cfg sam.ServerConfig) *Frontend {
	f := &Frontend{dest: dest, names: make(map[string]i2p.Destination)}
	cfg.Router = samRouter{f}
	cfg.Logger = slog.New(slog.DiscardHandler)
	f.server = sam.NewServer(cfg)
	return f
}

// Dial connects to the Frontend. Use it as host.Frontend.Dial.
func (f *Frontend) Dial(context.Context) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.down {
		return nil, errors.New("the frontend is down")
	}
	client, server := memconn.Pair("frontend")
	p := newPipe(server)
	f.pipes = append(f.pipes, p)
	f.conns.Go(func() { f.server.ServeConn(p) })
	return client, nil
}

// attached returns the Frontend to which the backends behind f are attached.
func (f *Frontend) attached() *Frontend { return cmp.Or(f.owner, f) }

func (f *Frontend) markDownLocked() {
	if !f.down {
		f.down = true
		f.downAt = time.Now()
	}
}

// downFor reports whether the Frontend has been down for at least d.
func (f *Frontend) downFor(d time.Duration) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.down && time.Since(f.downAt) >= d
}

// Sessions describes the attached backends.
func (f *Frontend) Sessions() []sam.SessionInfo { return f.attached().server.Sessions() }

// Deliver hands a packet to the attached backends.
func (f *Frontend) Deliver(p sam.Packet) {
	if f.owner == nil || !f.downFor(0) {
		f.attached().server.Deliver(p)
	}
}

// Sent returns the packets from backends since the last call.
func (f *Frontend) Sent() []sam.Packet {
	f.mu.Lock()
	defer f.mu.Unlock()
	sent := f.sent
	f.sent = nil
	return sent
}

// OnSend passes each packet from a backend to handle instead of Sent. handle must not block; p.Data
// is valid only during the call.
func (f *Frontend) OnSend(handle func(p sam.Packet)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onSend = handle
}

// Status makes the Frontend report err as the status of packets after a delay, as a LeaseSet lookup
// would. By default success is reported immediately.
func (f *Frontend) Status(after time.Duration, err error) {
	f = f.attached()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.statusDelay = after
	f.status = err
}

// Name makes lookups of name return dest.
func (f *Frontend) Name(name string, dest i2p.Destination) {
	f = f.attached()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.names[name] = dest
}

// OnLookup calls handle with each name that is looked up.
func (f *Frontend) OnLookup(handle func(name string)) {
	f = f.attached()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onLookup = handle
}

// SetDraining notifies the attached backends whether the router is draining.
func (f *Frontend) SetDraining(draining bool) { f.server.SetDraining(draining) }

// SetPublished notifies the attached backends of the date of the router's LeaseSet.
func (f *Frontend) SetPublished(published uint32) { f.server.SetPublished(published) }

// SessionDown closes the sessions as if the router were lost. The backends are notified, and none
// can attach until Up.
func (f *Frontend) SessionDown() {
	f.mu.Lock()
	f.markDownLocked()
	f.mu.Unlock()
	f.server.CloseSessions("the router is down")
}

// Kill resets all connections and accepts no more until Up.
func (f *Frontend) Kill() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.markDownLocked()
	for _, p := range f.pipes {
		p.reset()
	}
	f.pipes = nil
}

// Up undoes SessionDown and Kill, and resumes frozen connections.
func (f *Frontend) Up() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.down = false
	for _, p := range f.pipes {
		p.thaw()
	}
	f.server.RouterUp()
}

// Freeze stops all connections without closing them, as a stopped process does, and accepts no more
// until Up.
func (f *Frontend) Freeze() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.markDownLocked()
	for _, p := range f.pipes {
		p.freeze()
	}
}

// Close stops the Frontend and waits for its goroutines.
func (f *Frontend) Close() {
	f.Kill()
	f.server.Close()
	f.conns.Wait()
}

// samRouter is the sam.Router of a Frontend.
type samRouter struct{ f *Frontend }

func (h samRouter) Destination() (i2p.Destination, bool) {
	h.f.mu.Lock()
	defer h.f.mu.Unlock()
	return h.f.dest, !h.f.down
}

func (h samRouter) Send(p sam.Packet) error {
	h.f.mu.Lock()
	onSend := h.f.onSend
	delay := h.f.statusDelay
	status := h.f.status
	if onSend == nil {
		p.Data = append([]byte(nil), p.Data...)
		h.f.sent = append(h.f.sent, p)
	}
	h.f.mu.Unlock()
	if onSend != nil {
		onSend(p)
	}
	if id := p.ID; id != 0 { // capturing p would move it to the heap
		// With Go 1.26, timers that are already due can crash the race detector when
		// several goroutines of a synctest bubble start them concurrently.
		report := func() { h.f.server.Status(id, status) }
		if delay > 0 {
			time.AfterFunc(delay, report)
		} else {
			go report()
		}
	}
	return nil
}

func (h samRouter) Lookup(_ context.Context, name string) (i2p.Destination, error) {
	h.f.mu.Lock()
	defer h.f.mu.Unlock()
	if h.f.onLookup != nil {
		h.f.onLookup(name)
	}
	if d, ok := h.f.names[name]; ok {
		return d, nil
	}
	return i2p.Destination{}, sam.ResultKeyNotFound
}

var _ sam.Router = samRouter{}
