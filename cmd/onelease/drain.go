package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/operator/manage"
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

func (f *siteDrain) run(cmd *cobra.Command, name string) error {
	if err := f.check(cmd); err != nil {
		return err
	}
	drain, err := f.access.target(f.control).NewDrain(cmd.Context(), name)
	if err != nil {
		return err
	}

	drain.Undo = f.undrain
	drain.Fast = f.fast
	drain.DropData = f.drop.isSet()
	if drain.IsMachine {
		return f.runOnMachine(cmd, drain)
	}
	return f.runOnRouter(cmd, drain)
}

func (f *siteDrain) runOnRouter(cmd *cobra.Command, drain *manage.Drain) error {
	if err := drain.Router(cmd.Context()); err != nil {
		return err
	}
	if f.fast {
		fmt.Fprintln(cmd.ErrOrStderr(), fastDrainWarning)
	}
	if _, err := fmt.Fprintf(cmd.OutOrStdout(), f.successFormat+"\n", drain.Name); err != nil || !f.wait {
		return err
	}

	reason, err := drain.AwaitRouter(cmd.Context(), func(d manage.DrainProgress) {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s is draining: %s\n", drain.Name, describeDrain(d))
	})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "Router %s can be stopped: %s.\n", drain.Name, reason)
	return err
}

func (f *siteDrain) runOnMachine(cmd *cobra.Command, drain *manage.Drain) error {
	out, notes := cmd.OutOrStdout(), cmd.ErrOrStderr()
	printer := movePrinter{cmd: cmd}
	reply, err := drain.Machine(cmd.Context(), printer.print)
	if err != nil {
		return err
	}

	for _, site := range reply.GetMovedWithoutData() {
		const format = "Site %s moves to another machine, and does not move back. No data goes with it: that of a server behind its proxy stays on %s.\n"
		fmt.Fprintf(out, format, site, drain.Name)
	}
	if f.fast {
		fmt.Fprintln(notes, fastDrainWarning)
	}
	if _, err := fmt.Fprintf(out, "Machine %s is %s.\n", drain.Name, either(f.undrain, "in service", "draining")); err != nil || !f.wait {
		return err
	}

	err = drain.AwaitApplications(cmd.Context(), func(sites []string) {
		fmt.Fprintf(notes, "%s is draining: streams of site %s may continue until the drain-limit\n", drain.Name, strings.Join(sites, ", "))
	})
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(out, "The applications of %s can be stopped: they have no visitors.\n", drain.Name); err != nil {
		return err
	}
	for _, router := range reply.GetFrontends() {
		fmt.Fprintf(notes, "Router %s may still carry visitors of other machines; before you stop it, run \"onelease drain %[1]s --wait\".\n", router)
	}
	return nil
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

// describeDrain says what a drain is waiting for.
func describeDrain(d manage.DrainProgress) string {
	if d.IsOneleaseRouter && d.Until != nil {
		return "idle visitors may use its leases for another " + span(max(0, time.Until(*d.Until)))
	}
	if d.IsOneleaseRouter {
		return "waiting for a LeaseSet without it to be published"
	}
	text := "its session is still open"
	if d.Visitors > 0 {
		text = quantity.Of(d.Visitors, "visitor") + " left"
	}
	if d.Until != nil {
		text += ", closing in " + span(max(0, time.Until(*d.Until)))
	}
	return text
}
