package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/cluster/nodepb"
	"github.com/onelease/onelease/internal/lib/retry"
)

// If backends have the setting one-at-a-time, the ownership is exclusive: the owner is the chosen
// backend, and no other serves. This file has the rules that the election then follows.

const (
	// introductionTimeout is how long the first choice waits for the preferred backend to report that
	// it can serve, if that has only just connected.
	introductionTimeout = 5 * time.Second
	// promotionTimeout is how long the services of a backend that has just been chosen may take to
	// become healthy, since they may start only then.
	promotionTimeout = 30 * time.Second
	// loanTimeout is how long a loan waits for the copy of the sessions.
	loanTimeout = 3 * time.Second
)

// A choice holds the inputs of the election that come from the operator. It is guarded by owners.mu.
type choice struct {
	exclusive bool // the next ownership must be exclusive
	// preference lists the backends that may be chosen, best first. If it is empty, all may.
	preference []string
	requested  string // the backend that Choose waits for, or ""
	loan       loan
}

// A loan returns the sessions to a chosen backend that has lost them in a restart. Only an owner
// sends sessions, so a standby becomes the owner for a moment, without a permit.
type loan struct {
	lender string // the chosen backend; empty if there is no loan
	since  time.Time
	copied bool // the standby has sent all sessions
}

// lendLocked returns the backend to appoint after the chosen one has restarted.
func (o *owners) lendLocked(chosen *backendConn, now time.Time) *backendConn {
	borrower := chosen
	for _, l := range o.conns {
		if l.since.Before(borrower.since) && l.health.GetTakesPermits() && !l.stopping() {
			borrower = l
		}
	}
	if borrower != chosen {
		o.choice.loan = loan{lender: chosen.name, since: now}
	}
	return borrower
}

// noteCopied records that the owner's sessions have all been passed to the standbys.
func (o *owners) noteCopied() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.choice.loan.lender != "" {
		o.choice.loan.copied = true
		o.wakeUp()
	}
}

// isExclusive reports whether the latest ownership is exclusive.
func (d *destination) isExclusive() bool {
	return strings.HasSuffix(d.issued().EpochReason, exclusiveSuffix)
}

// updateChoiceLocked takes the setting from the owner, or else from any backend. An ownership stays
// exclusive until all backends have shown that they lack the setting.
func (o *owners) updateChoiceLocked(last ownership) {
	c := &o.choice
	lender := o.conns[c.loan.lender]
	if lender == nil || lender.stopping() || lender.heldOwnership == last || c.requested != "" {
		c.loan = loan{}
	}
	c.preference = nil
	for _, name := range append([]string{last.backend}, slices.Sorted(maps.Keys(o.conns))...) {
		if l := o.conns[name]; l != nil && len(c.preference) == 0 {
			c.preference = l.health.GetPreference()
		}
	}
	c.exclusive = len(c.preference) > 0
	if !c.exclusive && o.dest.isExclusive() {
		for name := range o.dest.issued().Delegations {
			c.exclusive = c.exclusive || o.conns[name] == nil
		}
	}
}

// objectionLocked returns why a backend must not be the owner while another can, or "".
func (o *owners) objectionLocked(l *backendConn) string {
	c := &o.choice
	servesAlone := c.exclusive || l.health.GetSam() == ""
	switch {
	case servesAlone && o.node.store.State().IsDrained(l.name):
		return "the backend is drained"
	case !c.exclusive:
		return ""
	case !l.health.GetTakesPermits():
		return "the backend runs an earlier release"
	case len(c.preference) > 0 && !slices.Contains(c.preference, l.name):
		return "one-at-a-time does not list it"
	}
	return ""
}

// failures returns the number of a backend's services that have failed.
func (l *backendConn) failures() int {
	if l.health.GetServiceError() == "" {
		return 0
	}
	return max(1, int(l.health.GetFailedServices()))
}

// compareFitness orders backends by how well they could serve alone, best first. Failures are
// counted, so that a service that is down everywhere does not prevent the failover of another.
func compareFitness(a, b *backendConn) int {
	return cmp.Or(falseFirst(a.health.GetRoutersError() != "", b.health.GetRoutersError() != ""), a.failures()-b.failures())
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// compareLocked orders the candidates for an exclusive ownership, best first.
func (c *choice) compareLocked(a, b *backendConn, now time.Time) int {
	return cmp.Or(
		compareFitness(a, b), falseFirst(now.Before(a.probationUntil), now.Before(b.probationUntil)),
		slices.Index(c.preference, a.name)-slices.Index(c.preference, b.name),
	)
}

// awaitsPreferredLocked reports whether the first choice should wait, because a backend that is
// preferred to next has not had the time to show that it can serve.
func (o *owners) awaitsPreferredLocked(next *backendConn, now time.Time) bool {
	if next == nil || !o.choice.exclusive || o.dest.isExclusive() {
		return false
	}
	preferred := o.choice.preference[:max(0, slices.Index(o.choice.preference, next.name))]
	return slices.ContainsFunc(preferred, func(name string) bool {
		return o.conns[name] != nil && now.Sub(o.conns[name].since) < introductionTimeout
	})
}

// orderedLocked returns the backend that the operator's settings and commands put in place of the
// current owner, or nil. next is the best backend.
func (o *owners) orderedLocked(current, next *backendConn) *backendConn {
	requested, loan := o.conns[o.choice.requested], o.choice.loan
	switch {
	case loan.lender != "" && (loan.copied || time.Since(loan.since) > loanTimeout):
		return o.conns[loan.lender]
	case loan.lender != "":
		return nil
	case o.choice.exclusive && !o.dest.isExclusive():
		return next
	case !o.choice.exclusive && o.dest.isExclusive():
		return current
	case requested != nil && requested != current:
		return requested
	case o.objectionLocked(current) != "":
		return next
	}
	return nil
}

// describeChoiceLocked adds the choice to the leader's status.
func (o *owners) describeChoiceLocked(s *controlpb.Status, last ownership) {
	s.Exclusive, s.Preference = o.choice.exclusive, o.choice.preference
	p := o.permitLocked()
	switch {
	case !s.Exclusive || (p.granted == last && p.recall == 0 && time.Now().Before(p.endsAt)):
	case o.successorLocked(time.Now(), nil) == nil:
		s.Unreachable = fmt.Sprintf("one-at-a-time lists %s, but none of them is connected, upgraded and in service", strings.Join(s.Preference, ", "))
	default:
		s.Unreachable = cmp.Or(s.Unreachable, "one machine serves at a time, and none has the leader's permit yet")
	}
}

// Choose implements nodepb.NodesServer. It returns once the backend has been appointed.
func (s nodeService) Choose(ctx context.Context, r *nodepb.ChooseRequest) (*nodepb.ChooseReply, error) {
	d, err := s.node.lookupAsLeader(ctx, r.GetDestination())
	if err != nil {
		return nil, err
	}
	name := r.GetBackend()
	defer d.owners.withdrawRequest(name)
	for {
		reply, err := d.owners.request(name)
		if err != nil || (d.ownership().backend == name && d.isExclusive()) {
			return reply, err
		}
		if !retry.Sleep(ctx, recheckInterval) {
			return nil, grpcError(ctx.Err())
		}
	}
}

// request makes the election prefer a backend to all others, if it can be chosen.
func (o *owners) request(name string) (*nodepb.ChooseReply, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l, objection := o.conns[name], ""
	switch {
	case !o.node.store.Leader().Self:
		return nil, status.Error(codes.Unavailable, "this balancer is no longer the leader")
	case !o.choice.exclusive:
		return nil, status.Errorf(codes.FailedPrecondition, "all machines serve site %s: to choose one, set one-at-a-time", o.dest.name)
	case o.choice.requested != "" && o.choice.requested != name:
		objection = "another command is choosing " + o.choice.requested
	case l == nil:
		objection = "the backend is not connected; the connected ones are " + strings.Join(slices.Sorted(maps.Keys(o.conns)), ", ")
	case l.stopping():
		objection = "the backend is stopping"
	case name == o.dest.ownership().backend: // it may not have reached a router yet
	default:
		objection = cmp.Or(o.objectionLocked(l), l.health.GetRoutersError())
	}
	if objection != "" {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot choose %.80q: %s", name, objection)
	}
	o.choice.requested = name
	o.wakeUp()
	return &nodepb.ChooseReply{ServiceError: l.health.GetServiceError()}, nil
}

func (o *owners) withdrawRequest(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.choice.requested == name {
		o.choice.requested = ""
	}
}
