package manage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/rolestatus"
)

// ErrUndrained means that a wait has ended because the router or machine is in service again.
var ErrUndrained = errors.New("the drain was canceled while waiting")

var (
	errAbsent           = errors.New("the leader has no contact with it: it stays drained, but the drain's progress is unknown")
	errDrainInterrupted = errors.New("interrupted: the drain continues")
)

const (
	// drainPollInterval is the time between progress requests, and drainReportInterval the time
	// between reports to the caller.
	drainPollInterval   = time.Second
	drainReportInterval = 30 * time.Second
	// propagationTimeout is how long the frontend may take to learn of the drain.
	propagationTimeout = 10 * time.Second
)

// A Drain takes a router or a machine out of service. Call Machine if IsMachine is set, and otherwise Router.
type Drain struct {
	// Name and IsMachine are set by NewDrain. In a cluster, a router has its frontend's name.
	Name      string
	IsMachine bool

	// Undo returns it to service instead. Fast unlists an Onelease router's leases immediately.
	Undo, Fast bool
	// DropData drains a machine even if that leaves a site's data behind.
	DropData bool

	target    Target
	inCluster bool
}

// NewDrain finds out what a name stands for. It changes nothing.
func (t Target) NewDrain(ctx context.Context, name string) (*Drain, error) {
	_, isCluster, err := t.findCluster()
	if err != nil {
		return nil, err
	}
	if !isCluster {
		return &Drain{Name: name, target: t}, nil
	}

	name = clustermember.FrontendName(t.Dir, name)
	list, err := t.nodes(ctx)
	if err != nil {
		return nil, err
	}
	return &Drain{Name: name, IsMachine: isMachine(list, name), target: t, inCluster: true}, nil
}

// isMachine reports whether a name is that of a machine or a backend. A router of the same name
// takes precedence.
func isMachine(list *nodepb.NodeList, name string) bool {
	has := func(role pki.Role) bool { return slices.Contains(roster.Names(roster.OfRole(list, role)), name) }
	return has(pki.Backend) && !has(pki.Frontend)
}

// Router drains the router.
func (d *Drain) Router(ctx context.Context) (err error) {
	t := d.target
	if d.inCluster {
		return t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
			_, err := leader.Drain(ctx, &clusterpb.DrainRequest{Frontend: d.Name, Off: d.Undo, Fast: d.Fast})
			return err
		})
	}

	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	if d.Fast {
		_, err = upprocess.DrainFast(ctx, t.Socket(), d.Name)
	} else {
		_, err = upprocess.Drain(ctx, t.Socket(), d.Name, d.Undo)
	}
	if errors.Is(err, backendprocess.ErrNotRunning) && t.Control == "" {
		return fmt.Errorf("onelease up is not running with --dir %s: start it, or give the --dir that it uses: %w", t.Dir, err)
	}
	return err
}

// AwaitRouter waits until the router can be stopped, and returns why. Meanwhile it calls report from time to time.
func (d *Drain) AwaitRouter(ctx context.Context, report func(DrainProgress)) (reason string, err error) {
	return awaitDrained(ctx, d.Name, d.progress, report)
}

// progress asks for the state of the router's drain, across all sites that use the router. A cluster's has no
// visitor count, because the leader does not count visitors.
func (d *Drain) progress(ctx context.Context) (progress DrainProgress, err error) {
	if d.inCluster {
		err = d.target.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
			all, err := rolestatus.AskCluster(ctx, leader)
			progress = slowestDrain(all.All(), d.Name)
			return err
		})
		return progress, err
	}

	ctx, cancel := context.WithTimeout(ctx, d.target.Timeout)
	defer cancel()
	status, err := upprocess.Ask(ctx, d.target.Socket())
	return upDrain(status, d.Name), err
}

func awaitDrained(ctx context.Context, name string, poll func(context.Context) (DrainProgress, error), report func(DrainProgress)) (string, error) {
	var lastReport time.Time
	drainSeen := false
	start := time.Now()
	routerSeenAt := start
	for {
		d, err := poll(ctx)
		drainSeen = drainSeen || d.draining
		if !d.absent {
			routerSeenAt = time.Now()
		}

		switch ok, reason := d.done(); {
		case err != nil:
			return "", err
		case d.absent && time.Since(routerSeenAt) < propagationTimeout: // it may be looking for a new leader
		case d.absent:
			return "", fmt.Errorf("router %s: %w", name, errAbsent)
		case !drainSeen && time.Since(start) < propagationTimeout:
		case !d.draining:
			return "", fmt.Errorf("router %s: %w", name, ErrUndrained)
		case ok:
			return reason, nil
		case time.Since(lastReport) >= drainReportInterval:
			lastReport = time.Now()
			report(d)
		}

		select {
		case <-time.After(drainPollInterval):
		case <-ctx.Done():
			return "", errDrainInterrupted
		}
	}
}

// DrainProgress is the state of a router's drain.
type DrainProgress struct {
	IsOneleaseRouter bool
	// Until is when a stock router's session will be closed, or when the last listed lease of an
	// Onelease router expires. It is nil once that lease has expired.
	Until *time.Time
	// Visitors counts those that use the router, or is -1 if that is unknown.
	Visitors int

	absent        bool // no Destination reports the router
	draining      bool
	sessionClosed bool
	unlisted      bool // removed from the published LeaseSet, with its visitors moved; only on Onelease routers
}

// done reports whether the router can be stopped, and why.
func (d DrainProgress) done() (ok bool, reason string) {
	switch {
	case d.IsOneleaseRouter && d.Until != nil:
	case d.sessionClosed:
		return true, "its session is closed"
	case d.unlisted:
		return true, "all of its published leases have expired"
	case d.Visitors == 0:
		return true, "it has no visitors"
	}
	return false, ""
}

// drainProgressIn returns the progress of a drain for one Destination, and whether that Destination
// uses the router.
func drainProgressIn(s rolestatus.DestinationSummary, name string) (d DrainProgress, uses bool) {
	published := s.LeaseSet != nil && slices.ContainsFunc(s.Frontends, func(f rolestatus.ClusterFrontend) bool {
		return f.InstalledSeq > 0 && f.InstalledSeq == s.LeaseSet.Seq
	})
	for _, f := range s.Frontends {
		if f.Name == name {
			listed := slices.ContainsFunc(f.Tunnels, func(t rolestatus.ListedTunnel) bool { return t.Listed })
			return DrainProgress{
				Visitors:         -1,
				IsOneleaseRouter: f.OwnRouter,
				unlisted:         f.OwnRouter && published && !listed,
				draining:         f.Draining,
				Until:            f.DrainUntil,
				sessionClosed:    !f.RouterUp,
			}, true
		}
	}
	return d, false
}

// slowestDrain returns the drain progress of the Destination that is furthest behind.
func slowestDrain(all []rolestatus.DestinationSummary, name string) DrainProgress {
	d := DrainProgress{absent: true, Visitors: -1}
	for _, s := range all {
		progress, uses := drainProgressIn(s, name)
		if done, _ := d.done(); uses && (d.absent || (d.draining && (done || !progress.draining))) {
			d = progress
		}
	}
	return d
}

// upDrain returns the progress of a drain according to the status of onelease up.
func upDrain(status upprocess.Status, name string) DrainProgress {
	sites := status.Sites
	if len(sites) == 0 {
		sites = []upprocess.SiteStatus{{Parts: status.Parts}}
	}
	var summaries []rolestatus.DestinationSummary
	for _, s := range sites {
		summaries = append(summaries, s.Balancer.All()...)
	}
	if d := slowestDrain(summaries, name); d.IsOneleaseRouter {
		return d
	}
	d := DrainProgress{Visitors: -1}
	open := false
	for _, s := range sites {
		for _, f := range s.Frontends {
			if f.Name != name {
				continue
			}
			d.draining = d.draining || f.Draining
			d.sessionClosed = !open && !f.RouterUp
			open = open || f.RouterUp
			if f.DrainUntil != nil && (d.Until == nil || f.DrainUntil.After(*d.Until)) {
				d.Until = f.DrainUntil
			}
		}
		for _, f := range s.Backend.Frontends {
			if f.Name == name {
				d.Visitors = max(d.Visitors, 0) + f.Remotes
			}
		}
	}
	return d
}

// Machine drains the machine's services and routers. It first moves the data that would stay behind.
func (d *Drain) Machine(ctx context.Context, observe MoveObserver) (reply *nodepb.DrainMachineReply, err error) {
	if !d.Undo {
		if err := d.target.move(ctx, &nodepb.CarryRequest{From: d.Name, DropData: d.DropData}, observe); err != nil {
			return nil, err
		}
	}

	err = d.target.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
		reply, err = leader.Nodes().DrainMachine(ctx, &nodepb.DrainMachineRequest{
			Name:     d.Name,
			Off:      d.Undo,
			Fast:     d.Fast,
			DropData: d.DropData,
		})
		return err
	})
	return reply, err
}

// AwaitApplications waits until no site has a stream on the machine. Meanwhile it reports those that may, from time to time.
func (d *Drain) AwaitApplications(ctx context.Context, report func(sites []string)) error {
	for lastReport := time.Now(); ; {
		list, err := d.target.nodes(ctx)
		if err != nil {
			return err
		}
		if !slices.Contains(list.GetDrained(), d.Name) {
			return fmt.Errorf("machine %s: %w", d.Name, ErrUndrained)
		}

		busy := busySites(list, d.Name, time.Now())
		if len(busy) == 0 {
			return nil
		}
		if time.Since(lastReport) >= drainReportInterval {
			lastReport = time.Now()
			report(busy)
		}
		if !retry.Sleep(ctx, drainPollInterval) {
			return errDrainInterrupted
		}
	}
}

// busySites returns the sites that may still have visitors on a drained machine. A backend that is
// down counts until it has had the time to find a new leader.
func busySites(list *nodepb.NodeList, name string, now time.Time) (sites []string) {
	for _, b := range roster.OfRole(list, pki.Backend) {
		gone := b.GetState() == nodepb.Node_STATE_DOWN && now.Sub(time.UnixMilli(b.GetLastContactMs())) > propagationTimeout
		if b.GetName() == name && !b.GetDrainDone() && !gone {
			sites = append(sites, siteName(list, b.GetDestination()))
		}
	}
	return sites
}

// siteName returns the name by which a machine's operator knows a Destination.
func siteName(list *nodepb.NodeList, destination string) string {
	for _, d := range list.GetDestinations() {
		if d.GetName() == destination && d.GetSite() != "" {
			return d.GetSite()
		}
	}
	return destination
}
