package serviceset

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/replication"
	"github.com/onelease/onelease/monitor/admin"
)

// With replicate-data, the site's group says on which machine the plugin may run. This file holds and releases it for a
// replication.Agent.

// Replicated returns the index of the service with replicate-data, or -1.
func Replicated(services []Service) int {
	return slices.IndexFunc(services, func(s Service) bool { return s.ReplicateData })
}

// checkReplicated refuses a site whose takeover would leave a plugin's files behind.
func checkReplicated(all []Service) error {
	at := Replicated(all)
	for i, other := range all {
		if at >= 0 && i != at && other.isManaged() {
			const format = "replicate-data covers one plugin of a site, so the files of service %s would stay behind: " +
				"give that a site of its own, or unmanaged-data = true if it keeps no data"
			return tomlconf.At(fmt.Errorf(format, other.Name), "service", at, "replicate-data")
		}
	}
	return nil
}

// A replicator holds a Set's part in replication.
type replicator struct {
	agent *replication.Agent // nil unless the process is a machine of a cluster
	// isAwaited means that this machine is chosen, and that its group keeps the plugin from running.
	isAwaited atomic.Bool
	// isTakingOver means that this machine has become the holder, and that a Change keeps the plugin from starting.
	isTakingOver atomic.Bool
	wanted       string // see wantedService; only Follow uses it
}

// errTakeover ends a trial at once, so that visitors need not wait until the deployment misses the previous holder.
var errTakeover = errors.New("the machine with the replicated data was lost during the trial, and this one has taken over: apply again")

// SetReplicaDialer lets the Set replicate its data. dial connects to AcceptReplica of the same site on another machine. It
// must be called before GuardData.
func (set *Set) SetReplicaDialer(dial Dialer) {
	set.replicator.agent = replication.New(replication.Config{Dir: set.config.Dir, Dial: dial, Logger: set.log})
}

// AcceptReplica takes over a connection from another member of the site's group.
func (set *Set) AcceptReplica(conn net.Conn) {
	if set.replicator.agent == nil {
		conn.Close()
		return
	}
	set.replicator.agent.Accept(conn)
}

func (r *replicator) hasCopy() bool { return r.agent != nil && r.agent.HasCopy() }

func (r *replicator) close() {
	if r.agent != nil {
		r.agent.Close()
	}
}

func isGrouped(live fence.LiveCopy) bool {
	return live.Group.GetState() != controlpb.Group_STATE_DISSOLVED
}

// runsReplicated reports whether a plugin counts as having data because of replicate-data, before it has written any.
func (u *unit) runsReplicated() bool {
	return u.set.replicator.agent != nil && u.snapshot().ReplicateData && u.plugin != nil && u.hasProcess()
}

// checkReplication returns why a change must not give the site the service s, or nil.
func (set *Set) checkReplication(s Service) error {
	store := set.storeOf(s.Name)
	switch {
	case s.UnmanagedData && set.replicator.hasCopy() && set.pluginNamed(s.Name) != nil && set.pluginNamed(s.Name).isManaged():
		return errors.New("its data is replicated, so unmanaged-data cannot follow at once: first deploy it without replicate-data")
	case !s.ReplicateData:
		return nil
	}

	if err := replication.Check(store, set.scopeOf(s), !set.isNotLive()); err != nil {
		return fmt.Errorf("replicate-data cannot cover its data: %w", err)
	}
	return nil
}

// surveyReplication repeats the check for a running plugin.
func (u *unit) surveyReplication() {
	var err error
	if u.snapshot().ReplicateData && !u.isHeld() {
		err = replication.Check(u.store(), u.scope(), true)
	}
	u.replicationErr.Store(&err)
}

// followAgent passes the facts to the agent, and adds its report.
func (g *dataGuard) followAgent(report *fence.DataReport, live fence.LiveCopy, hasStopped, isChanging bool) replication.Verdict {
	set := g.set
	r := &set.replicator
	if r.agent == nil && isGrouped(live) {
		return replication.Stop
	}
	if r.agent == nil {
		return replication.Unreplicated
	}

	facts := replication.Facts{
		LiveCopy:      live,
		OwnServices:   report.Services,
		HasStopped:    hasStopped,
		IsStarting:    set.mover.isRestarting.Load(),
		ShowsLiveCopy: report.Copy == live.Copy,
	}
	if !isChanging { // a change may be undone
		r.wanted = ""
	}
	for _, u := range set.managed() {
		if !isChanging && u.snapshot().ReplicateData {
			r.wanted = u.Name
		}
		if !isChanging && u.Name == live.Group.GetService() {
			facts.StartErr = u.resumptionErr()
		}
		if err := u.replicationErr.Load(); err != nil && *err != nil {
			facts.Obstacle = *err
		}
	}
	facts.Wanted = r.wanted

	verdict, groupReport := r.agent.Follow(facts)
	report.Group = groupReport
	if isGrouped(live) {
		report.Move = r.agent.MoveReport()
	}
	r.isTakingOver.Store(verdict == replication.Run && isChanging && !g.last.IsLive)
	if live.Place != fence.Unknown {
		g.setAwaited(verdict == replication.Stop && live.Place == fence.Here)
	}
	return verdict
}

// setAwaited keeps the visitors of a chosen machine waiting, instead of refusing them, until its plugin has started.
func (g *dataGuard) setAwaited(isAwaited bool) {
	m := &g.set.mover
	switch wasAwaited := g.set.replicator.isAwaited.Swap(isAwaited); {
	case isAwaited == wasAwaited:
	case isAwaited:
		m.isRestarting.Store(false)
		m.resumingAt = time.Time{}
		m.setPaused(true)
	default:
		m.isRestarting.Store(true) // resumeAfterMove ends the pause
	}
}

// followTenure lets the plugin run on the checkout, which is the live copy.
func (g *dataGuard) followTenure(report *fence.DataReport, live fence.LiveCopy, withState []string, isChanging bool) {
	if isChanging {
		report.IsLive = g.last.IsLive
	} else {
		if !g.last.IsLive { // a takeover
			g.set.mover.isRestarting.Store(true)
			g.set.mover.setPaused(true)
		}
		if live.Copy != 0 {
			report.Copy = live.Copy
		}
		g.takeLiveCopy(report, live, withState)
	}

	g.setVerdict(placed)
	for _, u := range g.set.managed() {
		u.isFresh.Store(false)
	}
}

// standBy holds the plugin while this machine is not both the group's holder and chosen.
func (g *dataGuard) standBy(report *fence.DataReport, live fence.LiveCopy, hasStopped bool) {
	switch {
	case live.Place == fence.Here:
		g.set.holder.hold(holding{reason: "the replicated data is between holders", isMove: true})
		return
	case live.Place == fence.Lost:
		g.holdUntilCommand(live)
		report.LacksData = true
		report.Prepared = hasStopped
	case !isGrouped(live): // the leader has yet to learn of this machine's copy, or that is being closed
		g.set.holder.hold(holding{reason: "the replicated data is between holders"})
		g.setVerdict(refused)
		return
	default:
		g.set.holder.hold(holding{reason: live.Chosen + " holds the site's replicated data"})
	}

	for _, u := range g.set.managed() {
		if store := u.store(); store.IsCheckout() && store.Record().GivenUp.IsZero() { // the group has all of its writes
			_ = store.SetRecord(plugindata.Record{GivenUp: time.Now()})
		}
	}
	g.giveUp(report, live, hasStopped)
	g.record(nil)
}

// checkAlone reports replicate-data on a machine without a cluster. The leader's status covers the others.
func (set *Set) checkAlone(s *admin.Snapshot) {
	hasKey := func(u *unit) bool { return u.snapshot().ReplicateData }
	if set.replicator.agent == nil && slices.ContainsFunc(set.current(), hasKey) {
		s.Advise("replicas", false, "", "the site would not survive the loss of its machine, since a takeover needs a cluster of three")
		admin.MeasureIf(s, "onelease_data_survives_holder", false)
	}
}

// HasReplica reports whether this machine has the files of a member of the site's group.
func (set *Set) HasReplica() bool { return set.replicator.hasCopy() }

// holderTimeout is how long a Change waits for a group that is being founded, or is electing its holder.
const holderTimeout = 30 * time.Second

// awaitHolder waits for that. The plugin's new version could otherwise have no trial.
func (set *Set) awaitHolder() {
	for deadline := time.Now().Add(holderTimeout); set.replicator.isAwaited.Load() && time.Now().Before(deadline); {
		time.Sleep(startPollInterval)
	}
}

// passOnReplicatedData gives the site to another machine before a planned stop, unless a Change keeps the plugin running.
func (set *Set) passOnReplicatedData(ctx context.Context, timeout time.Duration) {
	if set.replicator.agent == nil || set.holder.isFrozen() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	set.replicator.agent.Leave(ctx)
}

// AwaitReplication waits for a while until replicate-data, or its removal, has taken effect.
func (set *Set) AwaitReplication(ctx context.Context) {
	if set.replicator.agent == nil {
		return
	}

	wanted := ""
	for _, u := range set.managed() {
		if u.snapshot().ReplicateData {
			wanted = u.Name
		}
	}
	set.replicator.agent.AwaitSettled(ctx, wanted)
}
