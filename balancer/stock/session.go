package stock

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/leasesigning"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/raftstate/ledger"
)

// ErrSteppedDown closes a frontend's stream after the leadership was lost.
var ErrSteppedDown = status.Error(codes.Aborted, "this balancer is no longer the leader")

// A Stream queues messages for one frontend. Its methods must not block, and its values must be comparable.
type Stream interface {
	// Send queues a message, or closes the stream if the frontend does not read.
	Send(*controlpb.BalancerMessage)
	// Close disconnects the frontend. It may be called more than once.
	Close()
}

// An Admission is a frontend whose roles are committed, so that it can be attached.
type Admission struct {
	hello   *controlpb.Hello
	drained bool
	term    uint64 // of the commit
}

// Admit commits the roles of a frontend that has passed CheckRefuge. Its error is a gRPC status.
func (p *Planner) Admit(ctx context.Context, hello *controlpb.Hello) (Admission, error) {
	drained := p.cfg.Drained(hello.GetName()) && hello.GetMember()
	roles := ledger.Roles{Member: hello.GetMember(), Publisher: hello.GetPublisher(), Refuge: hello.GetRefuge()}
	if drained {
		roles = ledger.Roles{}
	}

	result, err := p.issuer.Apply(ctx, ledger.PutFrontend(hello.GetName(), p.hash, roles))
	if err != nil {
		return Admission{}, status.Errorf(leasesigning.ErrorCode(err), "frontend %.80q not accepted: %.200v", hello.GetName(), err)
	}
	return Admission{hello: hello, drained: drained, term: result.Term}, nil
}

// Attach registers a frontend and sends it a Welcome. If a frontend of that name is already
// attached, it has reconnected, and its old stream is closed. Attach may be called only between TakeOver and
// StepDown.
func (p *Planner) Attach(a Admission, stream Stream) *Session {
	p.mu.Lock()
	defer p.mu.Unlock()

	hello := a.hello
	f := p.frontends[hello.GetName()]
	if f == nil {
		f = &frontend{name: hello.GetName()}
		p.frontends[f.name] = f
	} else if f.attached {
		f.stream.Close()
	}

	f.member = hello.GetMember() || hello.GetRefuge()
	f.publisher = hello.GetPublisher()
	f.refuge = hello.GetRefuge()
	if f.publisher && !p.hadPublisher {
		p.hadPublisher = true
		if p.cfg.Unpublished {
			p.renewAllLocked() // the current LeaseSets are marked unpublished
		}
	}

	firstAttach := f.stream == nil
	f.attached = true
	f.stream = stream
	f.sentSeq = 0
	f.reported = false
	f.clockKnown = false
	f.roundTrip = time.Duration(hello.GetRoundTripMs()) * time.Millisecond

	p.reportRoutersLocked()
	p.noteClockLocked(f, hello.GetClockMs(), p.cfg.Now())
	f.sendLocked(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Welcome{
		Welcome: &controlpb.Welcome{
			Term:        a.term,
			Destination: p.cfg.Keys.Destination.Bytes(),
			Generation:  p.issuer.Generation(),
			StreamIdKey: p.cfg.StreamIDKey,
		},
	}})

	p.resumeDrainLocked(f, firstAttach, a.drained, hello.GetDrainUntilMs())
	if f.perRouter != nil && firstAttach {
		f.installLocked(f.perRouter, f.perRouterAt) // signed when this leader took over
	}
	p.log.Info("frontend attached", "frontend", f.name, "member", f.isMember(), "publisher", f.publisher, "refuge", f.refuge)
	return &Session{planner: p, frontend: f, stream: stream}
}

// A Session is one stream of a stock router's frontend. It lasts from Planner.Attach until Detach.
type Session struct {
	planner  *Planner
	frontend *frontend
	stream   Stream
}

// Handle handles one message from the frontend. After an error, which is a gRPC status, the stream must close.
func (s *Session) Handle(ctx context.Context, m *controlpb.FrontendMessage) error {
	p, f := s.planner, s.frontend
	switch kind := m.GetKind().(type) {
	case *controlpb.FrontendMessage_SessionRequest:
		return p.handleSessionRequest(f, kind.SessionRequest)
	case *controlpb.FrontendMessage_Pool:
		return p.handlePool(ctx, f, s.stream, kind.Pool)
	case *controlpb.FrontendMessage_Heartbeat:
		p.handleHeartbeat(f, kind.Heartbeat)
	case *controlpb.FrontendMessage_Installed:
		p.handleInstalled(f, kind.Installed)
	case *controlpb.FrontendMessage_ProbeReply:
		p.handleProbe(f, kind.ProbeReply)
	case *controlpb.FrontendMessage_LookReply:
		p.handleLookup(f, kind.LookReply)
	default:
		return status.Errorf(codes.InvalidArgument, "frontend %s sent an unexpected %T", f.name, m.GetKind())
	}
	return nil
}

// Irreplaceable reports whether no other router could take over from the frontend's router.
func (s *Session) Irreplaceable() bool {
	p := s.planner
	p.mu.Lock()
	defer p.mu.Unlock()

	f := p.frontends[s.frontend.name] // nil after StepDown or Forget
	return f != nil && p.countLocked(f.isReplaceableBy) == 0
}

// Detach records that the stream has closed, unless the frontend already has a newer stream.
func (s *Session) Detach() {
	p, f := s.planner, s.frontend
	p.mu.Lock()
	if f.stream == s.stream && p.frontends[f.name] == f {
		f.attached = false
		f.detachedAt = p.cfg.Now()
		f.sessionPending = false
		p.reportRoutersLocked()
		p.netDB.frontendLeft(f, f.detachedAt)
		p.renewAllLocked() // if the frontend does not return, its visitors need newer LeaseSets immediately
		p.log.Info("frontend detached", "frontend", f.name)
	}
	p.mu.Unlock()
	p.cfg.Wake()
}

// handleHeartbeat records the state of a frontend's backends, router and clock.
func (p *Planner) handleHeartbeat(f *frontend, m *controlpb.Heartbeat) {
	p.mu.Lock()
	defer p.mu.Unlock()

	f.backends = m.GetBackends()
	f.silent = m.GetRouterSilent()
	p.noteClockLocked(f, m.GetClockMs(), p.cfg.Now())
}

// handlePool commits a router's pool and applies it.
func (p *Planner) handlePool(ctx context.Context, f *frontend, s Stream, report *controlpb.Pool) error {
	leases, err := ctlwire.ParseLeases(report.GetLeases())
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "frontend %s: %v", f.name, err)
	}
	if _, err := p.issuer.Apply(ctx, ledger.ReportPool(f.name, ledger.Pool{Up: report.GetUp(), Leases: leases})); err != nil {
		return status.Errorf(leasesigning.ErrorCode(err), "cannot record the pool of %s: %v", f.name, err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if f.stream != s || p.frontends[f.name] != f {
		return ErrSteppedDown
	}

	now := p.cfg.Now()
	f.hybrid = report.GetHybrid()
	f.publishesLatest = report.GetPublishesLatest()
	p.setPoolLocked(f, report.GetUp(), report.GetRequested(), leases, now)
	p.updatePublisherLocked(f, now)
	p.cfg.Wake()
	return nil
}

// updatePublisherLocked sends a publisher the published LeaseSet, unless the publisher's router
// already has that LeaseSet or the LeaseSet is about to expire.
func (p *Planner) updatePublisherLocked(f *frontend, now time.Time) {
	if !f.publisher || !f.up || p.merged == nil || f.sentSeq == p.merged.Install.Seq {
		return
	}
	if p.merged.LeaseSet.Expires.After(p.issuer.Date(now).Add(minLeaseLifetime / 2)) {
		f.installLocked(p.merged, now)
	}
}

// handleInstalled records which LeaseSet a frontend's router has.
func (p *Planner) handleInstalled(f *frontend, reply *controlpb.Installed) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f.installError = reply.GetError()
	if f.installError != "" {
		p.log.Warn("frontend could not install LeaseSet", "frontend", f.name, "seq", reply.GetSeq(), "err", f.installError)
		return
	}
	f.installedSeq = max(f.installedSeq, reply.GetSeq())
	if p.mergedInstalledAt.IsZero() && p.hasMergedLocked(f) {
		p.mergedInstalledAt = p.cfg.Now()
	}
}
