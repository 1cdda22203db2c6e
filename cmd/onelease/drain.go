package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/rolestatus"
)

func siteDrainCommand() *cobra.Command {
	f := siteDrain{successFormat: "Router %s is draining."}
	cmd := &cobra.Command{
		Use:   "drain NAME --dir DIR",
		Short: "Take a router or a machine out of service before maintenance",
		Long: `Drain takes a router out of service for all sites. On a stock router new visitors use the
other routers, the current visitors are moved or served until they leave, and after ten minutes
its session is closed. An Onelease router gets no new leases, and keeps those that it has until
they expire, so that the LeaseSet does not show the drain. --fast unlists them immediately, which
shows anybody who watches the LeaseSet that the site has several routers. A drain survives
restarts, until "onelease undrain".

--dir belongs to "onelease up" on this machine, or to a cluster's operator or balancer; in a
cluster NAME is a router of this machine, or any frontend. --wait returns when the router can be stopped, which
takes up to eleven minutes. A stock router then has no known visitors, or its session is closed.
On an Onelease router all published leases have expired, because idle visitors may know no
others. "onelease status" shows the progress too.

In a cluster NAME may also be a machine, or a separate backend. Its routers are drained, and its
services get no new streams. HTTP connections move after their next response. After drain-limit,
most large downloads continue on another machine, and other streams are reset. --wait then
returns when the machine's applications can be stopped, without waiting for its routers.
A site whose plugins have their data on the machine first moves to another, as with
"onelease cluster choose". All sites are checked before one moves, and each other machine is
tried in turn. If none takes a site, the machine is not drained. A site with one-at-a-time moves
too, but without the data of a server behind its proxy. The drain of a machine that has a part of
split data is refused, since visitors would miss that part; --drop data accepts that.

Exit codes: 0 success; 1 failure; 2 invalid usage.`,
		Example: `  onelease drain a --dir /var/lib/onelease/site-1
  onelease drain a --dir /var/lib/onelease/site-1 --wait && systemctl stop i2pd
  onelease drain router-2 --dir b1
  onelease drain east --dir site --wait && systemctl restart forum`,
	}
	cmd.Flags().BoolVar(&f.wait, "wait", false, "wait until the router, or the machine's applications, can be stopped")
	cmd.Flags().BoolVar(&f.fast, "fast", false, "unlist an Onelease router's leases immediately, which shows in the LeaseSet")
	f.drop.add(cmd)
	return f.complete(cmd)
}

func siteUndrainCommand() *cobra.Command {
	f := siteDrain{undrain: true, successFormat: "Router %s is in service."}
	return f.complete(&cobra.Command{
		Use:   "undrain NAME --dir DIR",
		Short: "Put a drained router or machine back into service",
		Long: `Undrain returns a router, or a machine with all of its routers, to service:
the LeaseSet lists its tunnels again, on Onelease routers as the other leases expire.
--dir is as for "onelease drain".

Exit codes: 0 success; 1 failure; 2 invalid usage.`,
		Example: `  onelease undrain a --dir /var/lib/onelease/site-1`,
	})
}

// A siteDrain is the drain command or, if undrain is set, the undrain command.
type siteDrain struct {
	access        accessFlags
	control       string // the socket of onelease up, if it is not in --dir
	undrain       bool
	wait, fast    bool
	drop          dropDataFlag
	successFormat string // success message, with a %s for the name
}

func (f *siteDrain) complete(cmd *cobra.Command) *cobra.Command {
	cmd.Args = oneArg("router's name")
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) }
	f.access.add(cmd)
	cmd.Flags().Lookup("dir").Usage = "`directory` of onelease up, or of an operator or a balancer of a cluster"
	cmd.Flags().StringVar(&f.control, "control", "", "`path` of the control socket of onelease up, if that is not in --dir")
	return cmd
}

const fastDrainWarning = "A fast drain shows in the LeaseSet: an observer can infer that the site has several routers."

// run sends the request to the process that runs with --dir or, if the directory belongs to a
// cluster node, to the leader.
func (f *siteDrain) run(cmd *cobra.Command, name string) error {
	if err := f.check(cmd); err != nil {
		return err
	}
	drain := f.drainSite
	poll := func(ctx context.Context) (drainProgress, error) {
		ctx, cancel := context.WithTimeout(ctx, f.access.timeout)
		defer cancel()
		return siteDrained(ctx, f.socket(), name)
	}
	_, err := nodedir.Read(f.access.dir)
	if f.control == "" && errors.Is(err, nodedir.ErrInvalid) {
		return err
	}
	if f.control == "" && (err == nil || len(f.access.balancers) > 0) {
		name = clustermember.FrontendName(f.access.dir, name)
		list, err := f.access.listNodes(cmd)
		if err != nil {
			return err
		}
		if isMachine(list, name) {
			return f.runOnMachine(cmd, name)
		}
		drain = func(cmd *cobra.Command, name string) error { return f.access.drain(cmd, name, f.undrain, f.fast) }
		poll = func(context.Context) (drainProgress, error) { return f.access.clusterDrained(cmd, name) }
	}
	if err := drain(cmd, name); err != nil {
		return err
	}
	if f.fast {
		fmt.Fprintln(cmd.ErrOrStderr(), fastDrainWarning)
	}
	if _, err := fmt.Fprintf(cmd.OutOrStdout(), f.successFormat+"\n", name); err != nil || !f.wait {
		return err
	}
	return awaitDrained(cmd, name, poll)
}

func (f *siteDrain) check(cmd *cobra.Command) error {
	if err := f.drop.check(cmd); err != nil {
		return err
	}
	if f.control != "" {
		return atMostOne(cmd, "dir", "control")
	}
	if err := requireFlag(cmd, "dir", "name the directory of onelease up, or of a cluster's operator or balancer"); err != nil {
		return err
	}
	if err := f.access.check(cmd); err != nil {
		return err
	}
	return needExistingDir(cmd, f.access.dir)
}

// socket returns the path of onelease up's control socket.
func (f *siteDrain) socket() string {
	if f.control != "" {
		return f.control
	}
	return backendprocess.ControlPath(f.access.dir)
}

func (f *siteDrain) drainSite(cmd *cobra.Command, name string) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), f.access.timeout)
	defer cancel()
	var err error
	if f.fast {
		_, err = upprocess.DrainFast(ctx, f.socket(), name)
	} else {
		_, err = upprocess.Drain(ctx, f.socket(), name, f.undrain)
	}
	if errors.Is(err, backendprocess.ErrNotRunning) && f.control == "" {
		return fmt.Errorf("onelease up is not running with --dir %s: start it, or give the --dir that it uses: %w", f.access.dir, err)
	}
	return err
}

// drainProgress is the state of a drain.
type drainProgress struct {
	absent           bool // no Destination reports the router
	draining         bool
	isOneleaseRouter bool // the router is an Onelease router
	// until is when a stock router's session will be closed, or when the last listed lease of an
	// Onelease router expires. It is nil once that lease has expired.
	until         *time.Time
	sessionClosed bool
	unlisted      bool // removed from the published LeaseSet, with its visitors moved; only on Onelease routers
	visitors      int  // visitors that use the router, or -1 if unknown
}

// done reports whether the router can be stopped, and why.
func (d drainProgress) done() (ok bool, reason string) {
	switch {
	case d.isOneleaseRouter && d.until != nil:
	case d.sessionClosed:
		return true, "its session is closed"
	case d.unlisted:
		return true, "all of its published leases have expired"
	case d.visitors == 0:
		return true, "it has no visitors"
	}
	return false, ""
}

func (d drainProgress) String() string {
	if d.isOneleaseRouter && d.until != nil {
		return "idle visitors may use its leases for another " + span(max(0, time.Until(*d.until)))
	} else if d.isOneleaseRouter {
		return "waiting for a LeaseSet without it to be published"
	}
	text := "its session is still open"
	if d.visitors > 0 {
		text = quantity.Of(d.visitors, "visitor") + " left"
	}
	if d.until != nil {
		text += ", closing in " + span(max(0, time.Until(*d.until)))
	}
	return text
}

var (
	errUndrained = errors.New("the drain was canceled while waiting")
	errAbsent    = errors.New("the leader has no contact with it: it stays drained, but the drain's progress is unknown")
)

const (
	// drainPollInterval is the time between progress requests, and drainReportInterval the time
	// between progress lines.
	drainPollInterval   = time.Second
	drainReportInterval = 30 * time.Second
	// propagationTimeout is how long the frontend may take to learn of the drain.
	propagationTimeout = 10 * time.Second
)

// awaitDrained waits until a router can be stopped, and prints the progress meanwhile.
func awaitDrained(cmd *cobra.Command, name string, poll func(context.Context) (drainProgress, error)) error {
	var lastReport time.Time
	drainSeen := false
	start := time.Now()
	routerSeenAt := start
	for {
		d, err := poll(cmd.Context())
		drainSeen = drainSeen || d.draining
		if !d.absent {
			routerSeenAt = time.Now()
		}

		switch ok, reason := d.done(); {
		case err != nil:
			return err
		case d.absent && time.Since(routerSeenAt) < propagationTimeout: // it may be looking for a new leader
		case d.absent:
			return fmt.Errorf("router %s: %w", name, errAbsent)
		case !drainSeen && time.Since(start) < propagationTimeout:
		case !d.draining:
			return fmt.Errorf("router %s: %w", name, errUndrained)
		case ok:
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "Router %s can be stopped: %s.\n", name, reason)
			return err
		case time.Since(lastReport) >= drainReportInterval:
			lastReport = time.Now()
			fmt.Fprintf(cmd.ErrOrStderr(), "%s is draining: %v\n", name, d)
		}
		select {
		case <-time.After(drainPollInterval):
		case <-cmd.Context().Done():
			return errors.New("interrupted: the drain continues")
		}
	}
}

// slowestDrain returns the drain progress of the Destination that is furthest behind.
func slowestDrain(all []rolestatus.DestinationSummary, name string) drainProgress {
	d := drainProgress{absent: true, visitors: -1}
	for _, s := range all {
		progress, uses := drainProgressIn(s, name)
		if done, _ := d.done(); uses && (d.absent || (d.draining && (done || !progress.draining))) {
			d = progress
		}
	}
	return d
}

// siteDrained queries onelease up for the progress of a router's drain across all of its sites.
func siteDrained(ctx context.Context, socket, name string) (drainProgress, error) {
	status, err := upprocess.Ask(ctx, socket)
	return upDrain(status, name), err
}

// upDrain returns the progress of a drain according to the status of onelease up.
func upDrain(status upprocess.Status, name string) drainProgress {
	sites := status.Sites
	if len(sites) == 0 {
		sites = []upprocess.SiteStatus{{Parts: status.Parts}}
	}
	var summaries []rolestatus.DestinationSummary
	for _, s := range sites {
		summaries = append(summaries, s.Balancer.All()...)
	}
	if d := slowestDrain(summaries, name); d.isOneleaseRouter {
		return d
	}
	d := drainProgress{visitors: -1}
	open := false
	for _, s := range sites {
		for _, f := range s.Frontends {
			if f.Name != name {
				continue
			}
			d.draining = d.draining || f.Draining
			d.sessionClosed = !open && !f.RouterUp
			open = open || f.RouterUp
			if f.DrainUntil != nil && (d.until == nil || f.DrainUntil.After(*d.until)) {
				d.until = f.DrainUntil
			}
		}
		for _, f := range s.Backend.Frontends {
			if f.Name == name {
				d.visitors = max(d.visitors, 0) + f.Remotes
			}
		}
	}
	return d
}
