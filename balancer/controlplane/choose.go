package controlplane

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

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file lets the operator change which backend is chosen.

// listTimeout is how long Choose waits for one-at-a-time to list a backend. A new list reaches the leader with
// the backends' next heartbeats, which may be after onelease apply or reload has returned.
const listTimeout = 5 * time.Second

// resumeTimeout is how long Choose waits for the plugins that were stopped until the choice.
const resumeTimeout = 5 * time.Second

// Choose implements nodepb.NodesServer. It returns once the backend has been appointed.
func (s nodeService) Choose(ctx context.Context, r *nodepb.ChooseRequest) (*nodepb.ChooseReply, error) {
	d, err := s.node.lookupAsLeader(ctx, r.GetDestination())
	if err != nil {
		return nil, err
	}
	if r.GetAll() {
		err := d.owners.chooseAll()
		return &nodepb.ChooseReply{Chosen: d.issued().Choice.Chosen}, err
	}

	files := d.dateOwnFiles(ctx, r) // before its plugins start, and write
	if err := d.owners.chooseInGroup(r); err != nil {
		return nil, err
	}

	name := r.GetBackend()
	defer d.owners.withdrawRequest(name)
	listDeadline := time.Now().Add(listTimeout)
	var appointedAt time.Time
	for {
		isResuming := d.owners.isResuming(name) // first, so that the reply is no older
		reply, err := d.owners.request(r, listDeadline)
		if err != nil {
			return nil, err
		}
		appointedAt = trueSince(reply != nil, appointedAt, time.Now())
		if reply != nil && (!isResuming || time.Since(appointedAt) >= resumeTimeout) {
			reply.WrittenUnix = files.GetWrittenUnix()
			reply.Empty = files.GetEmpty()
			return reply, nil
		}
		if !retry.Sleep(ctx, recheckInterval) {
			return nil, grpcError(ctx.Err())
		}
	}
}

// isResuming reports whether a backend's plugins have yet to serve its data.
func (o *owners) isResuming(name string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	l := o.conns[name]
	if l == nil || !o.choiceLocked().HasData() {
		return false
	}
	placement := l.health.GetPlacement()
	return !placement.GetLive() || placement.GetStarting() || l.health.GetServiceError() != ""
}

// request makes the election prefer a backend to all others, if it can be chosen. The reply is nil until
// the backend has been appointed. A backend that one-at-a-time does not list is refused only after listDeadline.
func (o *owners) request(r *nodepb.ChooseRequest, listDeadline time.Time) (*nodepb.ChooseReply, error) {
	name := r.GetBackend()
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.factsLocked(o.dest.ownership(), time.Now())
	l := o.conns[name]
	objection := ""
	switch {
	case !o.node.store.Leader().Self:
		return nil, status.Error(codes.Unavailable, "this balancer is no longer the leader")
	case !e.Choice.Exclusive() && !e.Choice.HasData():
		return nil, status.Errorf(codes.FailedPrecondition, "all machines serve site %s, which has no data: to choose one, set one-at-a-time", o.dest.site())
	case o.move != nil:
		objection = "another command is moving the site to " + o.move.to.name
	case o.requested != "" && o.requested != name:
		objection = "another command is choosing " + o.requested
	case l == nil:
		objection = "the backend is not connected; the connected ones are " + strings.Join(slices.Sorted(maps.Keys(o.conns)), ", ")
	case l.health.GetStopping():
		objection = "the backend is stopping"
	case slices.Contains(e.Drained, name):
		objection = fmt.Sprintf("the backend is drained: first run \"onelease undrain %s\"", name)
	case leavesData(e, name) && !r.GetDropData():
		objection = whyDataStays(e, name)
	case e.Choice.Lost && e.Find(name).Unexamined: // its plugins must start again, to read the data
		return nil, nil
	case e.Choice.Lost:
		e.Requested = name
		objection = cmp.Or(e.Objection(e.Find(name)), l.health.GetRoutersError())
	case name == e.Choice.Chosen && name == e.Owner && e.Exclusive:
		return &nodepb.ChooseReply{ServiceError: l.health.GetServiceError()}, nil
	case !e.IsListed(name) && e.Now.Before(listDeadline):
		return nil, nil
	case !e.IsListed(name) && slices.Contains(l.health.GetPreference(), name):
		objection = "the cluster's one-at-a-time does not list it yet, although its own does: see docs/applications.md#change-the-list"
	case !e.IsListed(name) && e.Choice.Chosen != "" && e.Find(e.Choice.Chosen) == nil:
		objection = fmt.Sprintf("one-at-a-time does not list it; if %s is lost for good, first run \"onelease cluster remove %[1]s\"", e.Choice.Chosen)
	default:
		e.Requested = name
		objection = cmp.Or(e.Objection(e.Find(name)), l.health.GetRoutersError())
	}
	if objection != "" {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot choose %.80q: %s", name, objection)
	}
	o.requested = name
	o.wakeUp()
	return nil, nil
}

// leavesData reports whether the choice of a backend would leave data behind on a member of the cluster.
func leavesData(e *election.Election, name string) bool {
	if e.Choice.IsUnsettled() {
		others := slices.DeleteFunc(e.Holders(), func(holder string) bool { return holder == name })
		return len(others)+len(e.Unreported()) > 0
	}
	if e.Choice.Lost {
		return e.Choice.Missing
	}
	return e.Choice.HasData() && name != e.Choice.Chosen
}

// whyDataStays explains the refusal of a choice that leavesData.
func whyDataStays(e *election.Election, name string) string {
	remedy := fmt.Sprintf("to serve the files that %s has instead, add --drop data", name)
	switch chosen := e.Choice.Chosen; {
	case chosen == "" && len(e.Holders()) > 1 && len(e.Unreported()) == 0:
		return fmt.Sprintf("the site's data is split over %s, and cannot be merged for you; %s", strings.Join(e.Holders(), ", "), remedy)
	case chosen == "":
		return fmt.Sprintf("%s may have the site's data; %s", strings.Join(append(e.Holders(), e.Unreported()...), ", "), remedy)
	case e.Choice.Missing:
		return fmt.Sprintf("%s had the site's data, and may get it back: mount its volume, or put its directory back; %s", chosen, remedy)
	case e.Find(chosen) == nil:
		return fmt.Sprintf("%s has the site's data, and is not connected: start it; %s", chosen, remedy)
	}
	return fmt.Sprintf("%s has the site's data, and the command has not carried it: run that of the leader's version; %s", e.Choice.Chosen, remedy)
}

func (o *owners) withdrawRequest(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.requested == name {
		o.requested = ""
	}
}

// chooseAll ends one-at-a-time, unless a backend would bring it back. A site with data stays where it is.
func (o *owners) chooseAll() error {
	o.stepMu.Lock()
	defer o.stepMu.Unlock()
	o.mu.Lock()
	e := o.factsLocked(o.dest.ownership(), time.Now())
	o.mu.Unlock()
	if !e.Choice.Exclusive() {
		return nil
	}
	if e.Choice.HasData() && len(e.Choice.Machines) == 0 {
		return status.Errorf(codes.FailedPrecondition, "only %s has the data of site %s: if all machines may serve their own files, set unmanaged-data", e.Choice.Chosen, o.dest.site())
	}

	for _, name := range slices.Sorted(slices.Values(e.Known)) {
		switch c := e.Find(name); {
		case c == nil:
			return status.Errorf(codes.FailedPrecondition, "cannot end one-at-a-time while %s is not connected: start or remove it", name)
		case len(c.List) > 0:
			return status.Errorf(codes.FailedPrecondition, "cannot end one-at-a-time while %s has that setting: remove it there, and restart", name)
		}
	}
	defer o.wakeUp()
	if !e.Choice.HasData() {
		return grpcError(o.storeChoice(e.Choice, ledger.Choice{Group: e.Choice.Group}))
	}
	next := e.Choice
	next.Machines = nil
	next.FailoverDelay = 0
	next.StandIn = false
	return grpcError(o.storeChoice(e.Choice, next))
}
