package controlplane

import (
	"bytes"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/cluster/visitors"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/raftstate/ledger"
)

// surveyTimeout is how long the leader waits for the backends' reports on their visitors.
const surveyTimeout = 8 * time.Second

// visitorService passes the replicated blocks to the backends, and collects their busiest visitors for
// an operator. Visitors that are not blocked are never stored or logged.
type visitorService struct {
	visitorpb.UnimplementedVisitorsServer
	node *Node

	mu      sync.Mutex
	queries map[uint64]*visitorQuery
	changed chan struct{} // closed and replaced when a query is added or answered
}

type visitorQuery struct {
	destination i2p.Hash
	limit       uint32
	reports     map[string]*visitorpb.Report // by backend; guarded by visitorService.mu
}

func newVisitorService(n *Node) *visitorService {
	return &visitorService{node: n, queries: map[uint64]*visitorQuery{}, changed: make(chan struct{})}
}

// Visitors returns the client that lists and blocks visitors, for use by the packages of this module.
func (c *Conn) Visitors() visitorpb.VisitorsClient { return visitorpb.NewVisitorsClient(c.conn) }

// Survey implements visitorpb.VisitorsServer.
func (s *visitorService) Survey(ctx context.Context, request *visitorpb.SurveyRequest) (*visitorpb.SurveyReply, error) {
	if err := s.node.requireLeader(ctx); err != nil {
		return nil, err
	}
	hash, err := s.node.resolve(request.GetDestination())
	if err != nil {
		return nil, err
	}
	if change := request.GetChange(); change != nil {
		if err := s.commit(ctx, hash, change); err != nil {
			return nil, err
		}
	}
	reports := s.collect(ctx, &visitorQuery{hash, request.GetLimit(), map[string]*visitorpb.Report{}}, request.GetBackends())
	return &visitorpb.SurveyReply{Blocks: visitors.EncodeBlocks(s.blocks(hash).Current()), Reports: reports}, nil
}

func (s *visitorService) blocks(destination i2p.Hash) admission.Blocks {
	return s.node.store.State().Destination(destination).Blocks
}

func (s *visitorService) commit(ctx context.Context, destination i2p.Hash, change *visitorpb.Change) error {
	if len(change.GetVisitor()) != i2p.HashSize {
		return status.Error(codes.InvalidArgument, "the visitor is not a hash")
	}
	visitor := i2p.Hash(change.GetVisitor())
	now := time.Now()
	var until time.Time
	if seconds := change.GetSeconds(); seconds > 0 {
		until = now.Add(time.Duration(seconds) * time.Second)
	}
	command := ledger.Block(destination, visitor, until, now)
	if change.GetUnblock() {
		if err := s.node.store.Barrier(ctx); err != nil {
			return grpcError(err)
		}
		if !s.blocks(destination).Has(visitor) {
			return status.Error(codes.NotFound, admission.ErrNotBlocked.Error())
		}
		command = ledger.Unblock(destination, visitor, now)
	}
	if err := s.dropExpired(ctx, destination, now); err != nil {
		return grpcError(err)
	}
	_, err := s.node.store.Apply(ctx, command)
	return grpcError(err)
}

// dropExpired drops the expired blocks of all other Destinations, which share ledger.MaxBlocks. A command
// drops only those of its own, and must do the same in every release.
func (s *visitorService) dropExpired(ctx context.Context, except i2p.Hash, now time.Time) error {
	for hash, d := range s.node.store.State().Destinations {
		if hash == except || len(admission.Blocks(d.Blocks).Current()) == len(d.Blocks) {
			continue
		}
		var nobody i2p.Hash
		if _, err := s.node.store.Apply(ctx, ledger.Unblock(hash, nobody, now)); err != nil {
			return err
		}
	}
	return nil
}

// collect returns the reports that arrive until the named backends have all sent one, or surveyTimeout
// has passed.
func (s *visitorService) collect(ctx context.Context, q *visitorQuery, backends []string) map[string]*visitorpb.Report {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	id := rand.Uint64() | 1
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queries[id] = q
	defer delete(s.queries, id)
	s.notifyLocked()
	for ctx.Err() == nil && slices.ContainsFunc(backends, func(name string) bool { return q.reports[name] == nil }) {
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		s.mu.Lock()
	}
	return maps.Clone(q.reports)
}

func (s *visitorService) notifyLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// Next implements visitorpb.VisitorsServer.
func (s *visitorService) Next(ctx context.Context, report *visitorpb.Report) (*visitorpb.Order, error) {
	backend, _, _ := caller(ctx)
	idle := time.NewTimer(visitors.PollInterval)
	defer idle.Stop()
	for {
		leaderChanged := s.node.store.LeaderChanged()
		if leader := s.node.store.Leader(); !leader.Self {
			return &visitorpb.Order{LeaderAddress: leader.Addr}, nil
		}
		hash, err := s.node.resolve(backend.Destination)
		if err != nil {
			return nil, err
		}
		order, changed := s.exchange(hash, backend.Name, report)
		if err := s.addBlocks(ctx, order, hash, report.GetBlocksDigest()); err != nil {
			return nil, err
		}
		if order.GetQuery() != 0 || order.GetReplacesBlocks() {
			return order, nil
		}
		select {
		case <-changed:
		case <-leaderChanged:
		case <-idle.C:
			return order, nil
		case <-s.node.ctx.Done():
			return &visitorpb.Order{}, nil
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// exchange records a backend's report. It returns an order with a query that the backend has yet to
// answer, if there is one, and a channel that signals new queries.
func (s *visitorService) exchange(destination i2p.Hash, backend string, report *visitorpb.Report) (*visitorpb.Order, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	order := &visitorpb.Order{Leads: true}
	for id, q := range s.queries {
		switch {
		case q.destination != destination || q.reports[backend] != nil:
		case id == report.GetQuery():
			q.reports[backend] = &visitorpb.Report{Usage: report.GetUsage()[:min(len(report.GetUsage()), visitors.MaxListed)]}
			s.notifyLocked()
		default:
			order.Query = id
			order.Limit = q.limit
		}
	}
	return order, s.changed
}

// addBlocks adds a Destination's blocks to an order, unless the backend has them already.
func (s *visitorService) addBlocks(ctx context.Context, order *visitorpb.Order, destination i2p.Hash, digest []byte) error {
	if bytes.Equal(visitors.Digest(visitors.EncodeBlocks(s.blocks(destination))), digest) {
		return nil
	}
	// A new leader may not have applied the latest block yet, and must not lift it.
	if err := s.node.store.Barrier(ctx); err != nil {
		return grpcError(err)
	}
	order.ReplacesBlocks = true
	order.Blocks = visitors.EncodeBlocks(s.blocks(destination))
	return nil
}

var _ visitorpb.VisitorsServer = (*visitorService)(nil)
