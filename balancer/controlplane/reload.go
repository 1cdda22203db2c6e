package controlplane

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/cluster/reloadpb"
)

// reloads passes an operator's request to reload a plugin to a backend, and the result back. Nothing
// is replicated: if the leader changes, the request fails.
type reloads struct {
	reloadpb.UnimplementedReloadsServer
	node *Node

	mu      sync.Mutex
	pending map[pki.Identity]*reloadOrder // at most one per backend
	added   chan struct{}                 // closed and replaced when an order is added
}

type reloadOrder struct {
	id      uint64
	service string
	taken   bool                  // guarded by reloads.mu
	result  chan *reloadpb.Result // buffered
}

func newReloads(n *Node) *reloads {
	return &reloads{node: n, pending: map[pki.Identity]*reloadOrder{}, added: make(chan struct{})}
}

// Reload implements reloadpb.ReloadsServer.
func (r *reloads) Reload(ctx context.Context, request *reloadpb.ReloadRequest) (*reloadpb.Result, error) {
	d, err := r.node.lookupAsLeader(ctx, request.GetDestination())
	if err != nil {
		return nil, err
	}
	d.log.Info("plugin reload requested", "backend", request.GetBackend(), "service", request.GetService())
	return r.send(ctx, d.backendIdentity(request.GetBackend()), request.GetService())
}

// send gives a backend an order, as reload.Verb.Order returns it, and waits for the result.
func (r *reloads) send(ctx context.Context, backend pki.Identity, text string) (*reloadpb.Result, error) {
	order := &reloadOrder{id: rand.Uint64() | 1, service: text, result: make(chan *reloadpb.Result, 1)}
	if !r.add(backend, order) {
		return nil, status.Error(codes.FailedPrecondition, "another reload is in progress on this backend")
	}
	defer r.remove(backend, order)

	pickup := time.NewTimer(reload.PickupTimeout)
	defer pickup.Stop()
	for {
		select {
		case result := <-order.result:
			return result, nil
		case <-pickup.C:
			r.mu.Lock()
			taken := order.taken
			order.taken = true // too late now
			r.mu.Unlock()
			if !taken {
				return nil, status.Error(codes.FailedPrecondition, "the backend does not respond: check that it is running")
			}
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

func (r *reloads) add(backend pki.Identity, order *reloadOrder) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending[backend] != nil {
		return false
	}
	r.pending[backend] = order
	close(r.added)
	r.added = make(chan struct{})
	return true
}

func (r *reloads) remove(backend pki.Identity, order *reloadOrder) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending[backend] == order {
		delete(r.pending, backend)
	}
}

// take returns a backend's order once. Without one, it returns a channel that signals new orders.
func (r *reloads) take(backend pki.Identity) (*reloadOrder, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	order := r.pending[backend]
	if order == nil || order.taken {
		return nil, r.added
	}
	order.taken = true
	return order, nil
}

// Next implements reloadpb.ReloadsServer.
func (r *reloads) Next(ctx context.Context, _ *reloadpb.NextRequest) (*reloadpb.Order, error) {
	backend, _, _ := caller(ctx)
	idle := time.NewTimer(reload.PollInterval)
	defer idle.Stop()
	for {
		changed := r.node.store.LeaderChanged()
		if leader := r.node.store.Leader(); !leader.Self {
			return &reloadpb.Order{LeaderAddress: leader.Addr}, nil
		}
		order, added := r.take(backend)
		if order != nil {
			return &reloadpb.Order{Leads: true, Id: order.id, Service: order.service}, nil
		}
		select {
		case <-added:
		case <-changed:
		case <-idle.C:
			return &reloadpb.Order{Leads: true}, nil
		case <-r.node.ctx.Done():
			return &reloadpb.Order{}, nil
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// Finish implements reloadpb.ReloadsServer.
func (r *reloads) Finish(ctx context.Context, result *reloadpb.Result) (*reloadpb.FinishReply, error) {
	backend, _, _ := caller(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if order := r.pending[backend]; order != nil && order.id == result.GetId() {
		delete(r.pending, backend)
		order.result <- result
	}
	return &reloadpb.FinishReply{}, nil
}

// maxReasonLength limits the error in a backend's result, in bytes.
const maxReasonLength = 2000

// A ReloadResult is a backend's answer to Conn.ReloadPlugin.
type ReloadResult struct {
	// Absent means that the backend has no such service.
	Absent bool
	// Error is why the backend kept the old version, or empty.
	Error string
	// Version is the version that the new process reports, and SHA256 its program's checksum in
	// hexadecimal.
	Version, SHA256 string
	// Copies names the copies of the plugin's data for the operator, if the reload has changed them.
	Copies string
	// StandsBy is why the plugin stays stopped, or empty.
	StandsBy string
}

// ReloadPlugin makes a backend of the named Destination reload a service, with the program and settings
// that the backend's own configuration names. It returns after the new version's probation. The Conn
// must be an operator's connection to the leader.
func (c *Conn) ReloadPlugin(ctx context.Context, destination, backend, service string) (ReloadResult, error) {
	r, err := reloadpb.NewReloadsClient(c.conn).Reload(ctx, &reloadpb.ReloadRequest{
		Destination: destination,
		Backend:     backend,
		Service:     service,
	})
	return ReloadResult{
		Absent:   r.GetAbsent(),
		Error:    graphicText(r.GetError(), maxReasonLength),
		Version:  graphicText(r.GetVersion(), 64),
		SHA256:   graphicText(r.GetSha256(), 64),
		Copies:   graphicText(r.GetCopies(), 4000),
		StandsBy: graphicText(r.GetStandsBy(), 200),
	}, plainError(err)
}

// PluginPrograms returns the checksums of the program that a backend's service runs, and of the one that a
// rollback would run. Each is empty if there is none. The arguments are those of ReloadPlugin.
func (c *Conn) PluginPrograms(ctx context.Context, destination, backend, service string) (running, earlier string, err error) {
	request := &reloadpb.ReloadRequest{
		Destination: destination,
		Backend:     backend,
		Service:     reload.Inspect.Order(service),
	}
	r, err := reloadpb.NewReloadsClient(c.conn).Reload(ctx, request)
	return graphicText(r.GetSha256(), 64), graphicText(r.GetRollbackSha256(), 64), plainError(err)
}

// graphicText returns up to limit bytes of a backend's text, without characters that control a terminal.
func graphicText(text string, limit int) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) {
			return r
		}
		return ' '
	}, text[:min(len(text), limit)])
}

var _ reloadpb.ReloadsServer = (*reloads)(nil)
