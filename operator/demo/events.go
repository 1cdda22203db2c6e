package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
)

// pollInterval is the time between checks of the events.
const pollInterval = 50 * time.Millisecond

// An event is one kill or drain, and its observed effects.
type event struct {
	report  EventReport
	at      time.Time
	leases  []i2p.Lease          // the target's leases, as last reported before the event
	signed  <-chan time.Duration // receives the time until the next leader signed
	restart *restart             // of a killed plugin
}

// killNext kills the given part. For a router, frontend or drain it chooses a member that is still
// alive.
func (r *run) killNext(part string) error {
	switch part {
	case killLeader:
		return r.killLeader()
	case killPlugin:
		return r.killPlugin()
	case killBackend:
		r.killBackend()
		return nil
	}
	name := r.victim()
	e := r.startEvent(part, name)
	e.leases = r.leasesOf(name)
	r.noteLosses(e)
	if part == killDrain {
		r.print(e.at, "draining "+name)
		return r.world.site.Drain(name, true)
	}
	r.world.tally.Kill(e.at)
	if part == killRouter {
		r.world.network.Router(name).Kill()
	} else {
		r.world.site.KillFrontend(name)
	}
	r.print(e.at, fmt.Sprintf("killed %s of %s", part, name))
	return nil
}

// startEvent records an event that happens now.
func (r *run) startEvent(kind, target string) *event {
	e := &event{at: time.Now(), report: EventReport{Kind: kind, Target: target}}
	e.report.AtMS = e.at.Sub(r.start).Milliseconds()
	r.events = append(r.events, e)
	if r.world.probes != nil {
		r.world.probes.recordEvent(e.at)
	}
	return e
}

// removesLeases reports whether an event of that kind should remove leases from the netDB.
func removesLeases(kind string) bool {
	return kind == killRouter || kind == killFrontend || kind == killDrain
}

// killLeader kills the leading balancer. No request should be affected.
func (r *run) killLeader() error {
	leader := r.world.local.Leader()
	if leader == nil {
		return errors.New("there is no leader to kill: this machine is too busy for 250 ms elections")
	}
	term, _ := r.world.local.Issued()
	e := r.startEvent(killLeader, leader.Name())
	signed := make(chan time.Duration, 1)
	e.signed = signed
	leader.Kill()
	go func() { signed <- r.awaitTerm(term, e.at) }()
	r.print(e.at, "killed the leading balancer, "+e.report.Target)
	return nil
}

// awaitTerm returns how long after the kill a later term first signed a LeaseSet, or 0 on timeout.
func (r *run) awaitTerm(term uint64, at time.Time) time.Duration {
	for time.Since(at) < netDBTimeout {
		if now, _ := r.world.local.Issued(); now > term {
			return time.Since(at)
		}
		time.Sleep(time.Millisecond)
	}
	return 0
}

// checkSigned records that the next leader has signed, if it has.
func (r *run) checkSigned(e *event, now time.Time) {
	select {
	case took := <-e.signed:
		if took > 0 {
			e.report.RecoveredMS = milliseconds(took)
			r.print(now, fmt.Sprintf("the next leader has signed its first LeaseSet, %d ms after the kill", took.Milliseconds()))
		}
	default:
	}
}

// print prints a line with the elapsed time.
func (r *run) print(now time.Time, line string) {
	r.display.print(fmt.Sprintf("%5.1f s  %s", now.Sub(r.start).Seconds(), line))
}

// victim returns the member to kill next. It prefers the member that took over the fewest visitors
// from members killed earlier: a visitor that has just moved cannot move again for two minutes,
// because stock routers do not replace a recent session. Among equal members it prefers the one
// that serves the fewest visitors, since those visitors cannot spread over all other members. It
// avoids members without visitors.
func (r *run) victim() string {
	remotes := r.remotesByMember()
	if r.initial == nil {
		r.initial = remotes
	}
	cost := func(name string) int {
		taken := remotes[name] - r.initial[name]
		if remotes[name] == 0 {
			return len(r.world.clients)
		}
		return taken*2*len(r.world.clients) + remotes[name]
	}
	best := ""
	for _, name := range slices.Sorted(maps.Keys(remotes)) {
		if !r.killed(name) && (best == "" || cost(name) < cost(best)) {
			best = name
		}
	}
	return best
}

// remotesByMember counts the visitors that each member serves.
func (r *run) remotesByMember() map[string]int {
	count := map[string]int{}
	for name, f := range r.world.frontends() {
		count[name] = f.Remotes
	}
	return count
}

func (r *run) killed(name string) bool {
	return slices.ContainsFunc(r.events, func(e *event) bool { return e.report.Target == name })
}

// leasesOf returns a frontend's tunnels, as the balancer knows them.
func (r *run) leasesOf(name string) []i2p.Lease {
	var leases []i2p.Lease
	for _, f := range r.world.balancers().GetFrontends() {
		if f.GetName() != name {
			continue
		}
		for _, l := range f.GetLeases() {
			leases = append(leases, i2p.Lease{Gateway: i2p.Hash(l.GetGateway()), Tunnel: l.GetTunnelId()})
		}
	}
	return leases
}

// checkEvents records how far the demo has recovered from each kill.
func (r *run) checkEvents(now time.Time) {
	r.world.balancers()
	for _, e := range r.events {
		switch e.report.Kind {
		case killLeader:
			r.checkSigned(e, now)
			continue
		case killPlugin:
			r.checkPlugin(e, now)
			continue
		}
		if removesLeases(e.report.Kind) && e.report.LeasesGoneMS == nil && r.gone(e) {
			e.report.LeasesGoneMS = milliseconds(now.Sub(e.at))
			r.print(now, fmt.Sprintf("the leases of %s have left the netDB", e.report.Target))
		}
		if e.report.RecoveredMS == nil {
			r.checkRecovered(e, now)
		}
		if e.report.Kind == killDrain && e.report.EmptiedMS == nil && r.remotesByMember()[e.report.Target] == 0 {
			e.report.EmptiedMS = milliseconds(now.Sub(e.at))
			r.world.network.Router(e.report.Target).Kill()
			r.print(now, "no visitor is left on "+e.report.Target+": stopped it")
		}
	}
}

func (r *run) checkRecovered(e *event, now time.Time) {
	if took, ok := r.world.tally.Recovery(e.at); ok {
		e.report.RecoveredMS = milliseconds(took)
		r.print(now, "every visitor is served again")
	}
}

// gone reports whether no floodfill lists a lease of e's target.
func (r *run) gone(e *event) bool {
	for _, floodfill := range r.world.network.Floodfills() {
		raw, ok := floodfill.Lookup(r.world.dest.Hash())
		if !ok {
			continue
		}
		if ls, _, err := i2p.ParseLeaseSet2(raw); err != nil || lists(ls, e.leases) {
			return false
		}
	}
	return true
}

func lists(ls *i2p.LeaseSet2, leases []i2p.Lease) bool {
	for _, l := range ls.Leases {
		if slices.ContainsFunc(leases, l.SameTunnel) {
			return true
		}
	}
	return false
}

// inNetDB reports whether the netDB returns the last LeaseSet signed. One that was signed a moment
// ago may still be in transit: i2pd publishes at most every 20 s.
func (r *run) inNetDB(ctx context.Context) bool {
	const timeout = 25 * time.Second
	for tries := 0; tries < int(timeout/pollInterval) && ctx.Err() == nil; tries++ {
		_, raw := r.world.published()
		r.world.balancers()
		if signed := r.world.merged.GetLeaseSet(); raw != nil && bytes.Equal(raw, signed) {
			return true
		}
		retry.Sleep(ctx, pollInterval)
	}
	return false
}
