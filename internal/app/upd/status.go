package upd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/app/routerd"
	"github.com/onelease/onelease/internal/app/watch"
)

// A Status is the status of a Process: that of its first site, and a list of all if there is a [[site]].
type Status struct {
	Parts
	Sites []SiteStatus `json:"sites,omitempty"`
}

// Parts has the status of each part of a site, as if it ran by itself.
type Parts struct {
	Destination string                 `json:"destination"` // b32
	Balancer    watch.ClusterStatus    `json:"balancer"`
	Frontends   []watch.FrontendStatus `json:"frontends"` // one for each router
	Backend     daemon.Status          `json:"backend"`
	// Retired is null while the site publishes its LeaseSet.
	Retired *Retirement `json:"retired,omitempty"`
}

// A SiteStatus is the status of one of several sites.
type SiteStatus struct {
	Name string `json:"name"`
	// Main is set for the site without a [[site]] table. The checks and metrics of the others carry their name.
	Main  bool `json:"main,omitempty"`
	Ready bool `json:"ready"`
	Parts
}

func (s *Site) state() *state {
	l := s.view.state()
	l.draining, l.retired = s.draining.Load(), s.retirement.status()
	if l.retired != nil { // the routers that only publish have ended
		l.Frontends = slices.DeleteFunc(l.Frontends, func(f frontend.Status) bool { return f.Publisher && !f.Member })
	}
	return l
}

func (s *Site) status() Parts { return s.view.status(s.state(), s.set) }

// A View produces the checks, metrics and status of a Node that has all parts in this process. Sites
// use it, and so do programs with a Node of their own.
type View struct {
	Node *onelease.Node
	// Name may be empty.
	Name        string
	Destination string    // b32
	Since       time.Time // when it was started
}

// Snapshot returns the Node's current state, with its first backend and without services.
func (v *View) Snapshot() *admin.Snapshot {
	state := v.state()
	shown := v.show(state, &daemon.Set{})
	if state.Own != nil {
		for _, r := range state.Own.Routers {
			routerd.AddEmbedded(shown, r.Name, r.Embedded)
		}
	}
	return shown
}

// A state is a Node's status at one time, with what only its Site knows.
type state struct {
	onelease.Status
	at       time.Time
	draining bool
	retired  *Retirement // nil while it publishes
}

func (v *View) state() *state {
	s := &state{Status: v.Node.Status(), at: time.Now()}
	s.Leader = cmp.Or(s.Leader, &controlpb.Status{})
	return s
}

func (v *View) status(l *state, set *daemon.Set) Parts {
	status := Parts{
		Destination: v.Destination, Balancer: watch.ClusterStatusOf(l.Leader, l.at),
		Backend: daemon.StatusOf(l.Backend, set, v.Since), Retired: l.retired,
	}
	if status.Balancer.LeaderAddress == "" { // there is no other balancer
		status.Balancer.Leader = ""
	}
	status.Backend.Destination, status.Backend.Draining = v.Destination, l.draining
	for _, f := range l.Frontends {
		status.Frontends = append(status.Frontends, watch.StatusOf(f))
	}
	return status
}

// show returns the metrics of all parts, and checks whether a visitor would find the Destination and
// be served.
func (v *View) show(l *state, set *daemon.Set) *admin.Snapshot {
	status := v.status(l, set)
	shown := &admin.Snapshot{Role: admin.RoleUp, Name: v.Name, Status: Status{Parts: status}}
	if aRouter := func(f frontend.Status) bool { return f.Draining }; l.draining || !slices.ContainsFunc(l.Frontends, aRouter) {
		shown.Need("drain", !l.draining, "none", "it is stopping, and accepts no new streams") // else "drain NAME" follows
	}
	shown.Brief = brief(l)
	shown.Need("disk", l.StoreErr == nil, "the last write succeeded",
		fmt.Sprintf("no LeaseSet can be signed: %v; check free space and permissions of --dir", l.StoreErr))
	if l.Own != nil {
		daemon.CheckReachable(shown, l.Own)
		daemon.MeasureOwn(shown, l.Own)
	} else {
		shown.Need("reachable", l.Leader.GetLeader() && l.Leader.GetUnreachable() == "", "a member has inbound tunnels", cmp.Or(l.Leader.GetUnreachable(), "the balancer does not run"))
	}
	checkLeader(shown, l.Leader, l.at)
	checkRoles(shown, l.Frontends)
	l.retired.show(shown, l.at)
	daemon.CheckFrontends(shown, l.Backend.Frontends)
	set.Watch(shown, status.Backend.Services)
	daemon.Measure(shown, l.Backend, l.draining)
	if l.Leader.GetLeader() { // else its counters would fall to 0, and rise by all they had
		watch.MeasureLeader(shown, l.Leader)
	}
	for _, f := range l.Frontends {
		shown.Join(watch.Frontend(f, nil, l.at), f.Name)
	}
	return shown
}

func (s *Site) watch() *admin.Snapshot {
	shown := s.view.show(s.state(), s.set)
	if s.stopped() {
		shown.Checks = nil
		shown.Need("running", false, "", fmt.Sprintf("the site has stopped: %v; SIGHUP starts it again", cmp.Or(s.err, errFinished)))
		shown.Checks[0].Advisory = s.retirement.status() != nil
	}
	return shown
}

var errFinished = errors.New("its services have finished, or another process serves it")

// Watch returns the checks, metrics and status of all sites. The process is ready while all of them are.
func (p *Process) Watch() *admin.Snapshot {
	sites, removed := p.Sites(), p.removedSites()
	shown := &admin.Snapshot{Role: admin.RoleUp}
	shared := p.LastReload.AddTo(new(admin.Snapshot)) // concerns all sites
	for _, r := range p.routers.embedded() {
		routerd.AddEmbedded(shared, r.Name, r.Own.Running)
	}
	var status Status
	for i, s := range sites {
		part := s.watch()
		for _, c := range shared.Checks {
			if !c.OK && s.name != "" { // so that the view of one site shows the problem
				part.Checks = append(part.Checks, c)
			}
		}
		if i == 0 {
			status, shown.Brief = part.Status.(Status), part.Brief
		}
		if p.HasSiteTables() {
			status.Sites = append(status.Sites, SiteStatus{Name: s.Name(), Main: s.name == "", Ready: part.Ready(), Parts: part.Status.(Status).Parts})
			shown.Brief = fmt.Sprintf("%d sites", len(sites))
		}
		shown.JoinSite(s.name, part)
	}
	for _, s := range removed {
		shown.Advise(s.Name()+"/removed", false, "", "the site was removed, and its open streams are draining")
	}
	shown.JoinSite("", shared)
	shown.Status = status
	return shown
}

// brief describes a site in a few words.
func brief(l *state) string {
	up := 0
	for _, f := range l.Frontends {
		if f.RouterUp {
			up++
		}
	}
	return fmt.Sprintf("%d of %d routers%s", up, len(l.Frontends), watch.Brief(l.Leader.GetMerged(), l.at))
}

// checkLeader makes the LeaseSet necessary for a site to be ready; the balancer's other checks
// are advisory. checkRoles has those of the frontends.
func checkLeader(shown *admin.Snapshot, s *controlpb.Status, now time.Time) {
	for _, c := range watch.LeaderChecks(s, now) {
		switch c.Name {
		case "frontends", "reachable":
			continue
		case "leaseset":
			c.Advisory = false
		}
		shown.Checks = append(shown.Checks, c)
	}
}

// checkRoles adds the routers' checks. The site is ready while a member and a publisher are up.
func checkRoles(shown *admin.Snapshot, frontends []frontend.Status) {
	members, publishers := 0, 0
	for _, f := range frontends {
		shown.Advise("router "+f.Name, f.RouterUp, "session held", "no session: "+orConnecting(f.RouterError))
		if f.Draining {
			shown.Advise("drain "+f.Name, false, "", watch.OutOfService(f.DrainUntil))
		}
		if f.RouterUp && f.Member && !f.Refuge {
			members++
		}
		if f.RouterUp && f.Publisher {
			publishers++
		}
	}
	shown.NeedRoles(members, publishers)
}

func orConnecting(text string) string {
	if text == "" {
		return "still connecting"
	}
	return text
}

// The progress of a start is checked every fastPoll during fastPollPeriod, and then every slowPoll,
// since a router may be unreachable for days.
const (
	fastPoll       = 200 * time.Millisecond
	fastPollPeriod = 2 * time.Minute
	slowPoll       = 5 * time.Second
)

// A progress remembers which steps of the start are in the log.
type progress struct {
	site       *Site
	routers    map[string]routerProgress
	published  bool
	served     uint32 // by so many routers
	everywhere bool
}

type routerProgress struct{ up, tunnels bool }

// logProgress logs the steps of the start, until all members serve or ctx is canceled. The returned
// function stops it and waits.
func (s *Site) logProgress(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	done.Go(func() {
		p := &progress{site: s, routers: map[string]routerProgress{}}
		ticker := time.NewTicker(fastPoll)
		defer ticker.Stop()
		for !p.everywhere {
			select {
			case <-ticker.C:
				p.log(s.state())
				if time.Since(s.since) > fastPollPeriod {
					ticker.Reset(slowPoll)
				}
			case <-ctx.Done():
				return
			}
		}
	})
	return func() {
		cancel()
		done.Wait()
	}
}

func (p *progress) log(l *state) {
	after := l.at.Sub(p.site.since).Round(100 * time.Millisecond)
	members := uint32(0)
	for _, f := range l.Frontends {
		p.logRouter(f, after)
		if f.Member && !f.Refuge {
			members++
		}
	}
	m := l.Leader.GetMerged()
	if m == nil || l.StoreErr != nil || l.Own != nil && l.Own.Unreachable != nil {
		return
	}
	p.published = p.published || l.Own != nil || isPublished(l.Leader)
	if p.published && m.GetRouters() > p.served {
		p.served = m.GetRouters()
		p.site.log.Info("the site is served", "address", p.site.URL(), "routers", p.served, "of", members, "leases", m.GetLeases(), "after", after)
	}
	p.everywhere = p.published && p.served >= members
}

func (p *progress) logRouter(f frontend.Status, after time.Duration) {
	was := p.routers[f.Name]
	is := routerProgress{was.up || f.RouterUp, was.tunnels || len(f.Pool) > 0}
	if is.up && !was.up {
		log := p.site.log.With("router", f.Name)
		if f.Quirk != "" {
			log = log.With("dontPublishLeaseSet", f.Quirk)
		}
		log.Info("the router has our session", "after", after)
	}
	if is.tunnels && !was.tunnels {
		p.site.log.Info("the router has tunnels for us", "router", f.Name, "tunnels", len(f.Pool), "after", after)
	}
	p.routers[f.Name] = is
}

// isPublished reports whether a publisher's router has installed the merged LeaseSet.
func isPublished(s *controlpb.Status) bool {
	for _, f := range s.GetFrontends() {
		if f.GetPublisher() && f.GetInstalledSeq() >= s.GetMerged().GetSeq() {
			return true
		}
	}
	return false
}
