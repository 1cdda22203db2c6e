package main

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/visitors"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/operator/manage"
)

func visitorsCommand() *cobra.Command {
	var (
		f      visitorFlags
		asJSON jsonFlag
	)
	cmd := &cobra.Command{
		Use:   "visitors --dir DIR",
		Short: "List the busiest visitors, and the blocked ones",
		Long: `Visitors lists the busiest visitors of each site, on all machines of a cluster. STREAMS are
open now. The other columns cover the last five to ten minutes: the streams that the visitor
tried to open, those of them that were refused by a block or by max-streams, and the bytes in
each direction. The list comes from memory, and nothing is logged. Datagrams are not counted.

--dir belongs to "onelease up" or a backend on this machine, or to a cluster's operator or
balancer. If a cluster has no leader, --control with a machine's control.sock lists its own.

Exit codes: 0 success; 1 failure, or a running backend did not report; 2 invalid usage.`,
		Example: `  onelease visitors --dir /var/lib/onelease/site-1
  onelease visitors --dir site-1 --site blog --top 100 --json`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.Top < 1 || f.Top > visitors.MaxListed {
				return wrongUse(cmd, fmt.Errorf("--top %d: want 1 to %d", f.Top, visitors.MaxListed))
			}
			v, err := f.send(cmd)
			if err != nil {
				return err
			}
			return errors.Join(asJSON.show(cmd, v), v.checkBackends(cmd, "its visitors are missing"))
		},
	}
	f.add(cmd)
	asJSON.add(cmd)
	cmd.Flags().IntVar(&f.Top, "top", 20, "`number` of visitors to list for each site")
	return cmd
}

func blockCommand() *cobra.Command {
	var f visitorFlags
	cmd := &cobra.Command{
		Use:   "block VISITOR --dir DIR",
		Short: "Block a visitor on all machines, and end its streams",
		Long: `Block resets a visitor's streams, refuses its new ones and drops its datagrams, for all
services of a site. Other visitors are not disturbed. VISITOR is a b32 address from
"onelease visitors", a hash in base64, or the IP address that a proxy's target has logged for
a recent visitor. A block survives restarts. In a cluster it holds on
all machines.

--dir is as for "onelease visitors". If there are several sites, --site must name one, because
a visitor that is blocked on two at the same moment learns that they share an operator.

Exit codes: 0 success; 1 failure, or a running backend did not confirm; 2 invalid usage.`,
		Example: `  onelease block ukeu3k5oycgaauneqgtnvselmt4yemvoilkln7jpvamvfx7dnkdq.b32.i2p --dir site-1
  onelease block ukeu3k5oycgaauneqgtnvselmt4yemvoilkln7jpvamvfx7dnkdq.b32.i2p --dir site-1 --for 24h`,
		Args: oneArg("visitor"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("for") && (f.For == 0 || admission.CheckBlockTime(f.For) != nil) {
				return wrongUse(cmd, fmt.Errorf("--for %v: want 1s to ten years, or omit it to block for good", f.For))
			}
			return f.change(cmd, args[0], "is blocked "+either(f.For == 0, "for good", "for "+span(f.For)))
		},
	}
	f.add(cmd)
	cmd.Flags().Var((*blockTime)(&f.For), "for", "how long the block lasts, such as 90m or 7d; by default for good")
	return cmd
}

func unblockCommand() *cobra.Command {
	f := visitorFlags{VisitorRequest: backendprocess.VisitorRequest{Unblock: true}}
	cmd := &cobra.Command{
		Use:   "unblock VISITOR --dir DIR",
		Short: "Lift a visitor's block",
		Long: `Unblock undoes "onelease block", and takes the same --dir and --site. It does not change a
service's own setting block.

Exit codes: 0 success; 1 failure, or the visitor is not blocked; 2 invalid usage.`,
		Example: `  onelease unblock ukeu3k5oycgaauneqgtnvselmt4yemvoilkln7jpvamvfx7dnkdq.b32.i2p --dir site-1`,
		Args:    oneArg("visitor"),
		RunE:    func(cmd *cobra.Command, args []string) error { return f.change(cmd, args[0], "is no longer blocked") },
	}
	f.add(cmd)
	return cmd
}

// visitorFlags are the flags of the commands visitors, block and unblock.
type visitorFlags struct {
	backendprocess.VisitorRequest
	access  accessFlags
	control string
}

func (f *visitorFlags) add(cmd *cobra.Command) {
	f.access.add(cmd)
	cmd.Flags().Lookup("dir").Usage = "`directory` of onelease up or a backend, or of an operator or a balancer of a cluster"
	cmd.Flags().StringVar(&f.control, "control", "", "`path` of the control socket of onelease up or a backend, instead of --dir")
	cmd.Flags().StringVar(&f.Site, "site", "", "`name` of a site, if there are several")
}

// change blocks or unblocks a visitor, and prints the result.
func (f *visitorFlags) change(cmd *cobra.Command, visitor, result string) (err error) {
	if ip, parseErr := netip.ParseAddr(visitor); parseErr == nil {
		if err := f.access.checkWithControl(cmd, f.control); err != nil {
			return err
		}
		visitor, err = f.access.target(f.control).FindVisitor(cmd.Context(), f.Site, ip)
		if err != nil {
			return err
		}
	}
	f.Visitor, err = admission.ParseVisitor(visitor)
	if err != nil || !f.Changes() {
		return wrongUse(cmd, fmt.Errorf("%.70q is not a visitor: want a b32 address, or a hash in base64", visitor))
	}
	v, err := f.send(cmd)
	if err != nil {
		return err
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%s %s.\n", f.Visitor.Base32(), result)
	if len(v.Sites) > 0 && v.Sites[0].Volatile && !f.Unblock {
		fmt.Fprintln(cmd.ErrOrStderr(), "The backend has no directory, so the block ends when it restarts.")
	}
	return v.checkBackends(cmd, "it applies the change once it reaches the leader")
}

// send checks the flags, and sends the request.
func (f *visitorFlags) send(cmd *cobra.Command) (v visitorsView, err error) {
	if err := f.access.checkWithControl(cmd, f.control); err != nil {
		return v, err
	}
	v.Sites, err = f.access.target(f.control).Visitors(cmd.Context(), f.VisitorRequest)
	return v, err
}

// A visitorsView is the output of "onelease visitors".
type visitorsView struct {
	Sites []backendprocess.SiteVisitors `json:"sites"`
}

func (v visitorsView) text(w io.Writer) {
	for i, site := range v.Sites {
		if len(v.Sites) > 1 {
			fmt.Fprintf(w, "%sSite %s:\n", either(i > 0, "\n", ""), site.Site)
		}
		writeBusiest(w, site.Busiest)
		if len(site.Blocked) == 0 {
			continue
		}
		rows := [][]string{{"BLOCKED", "UNTIL"}}
		for _, b := range site.Blocked {
			until := "further notice"
			if b.Until != nil {
				until = b.Until.Format(time.RFC3339)
			}
			rows = append(rows, []string{b.Visitor, until})
		}
		fmt.Fprintln(w)
		table(w, rows)
	}
}

func writeBusiest(w io.Writer, busiest []backendprocess.VisitorUsage) {
	if len(busiest) == 0 {
		fmt.Fprintln(w, "No recent visitors.")
		return
	}
	rows := [][]string{{"VISITOR", "STREAMS", "OPENED", "REFUSED", "kB IN", "kB OUT"}}
	if len(busiest[0].Backends) > 0 {
		rows[0] = append(rows[0], "AT")
	}
	rows[0] = append(rows[0], "UNIQUE-LOCAL", "IP")
	for _, u := range busiest {
		row := []string{u.Visitor, fmt.Sprint(u.Streams), fmt.Sprint(u.Opened), fmt.Sprint(u.Refused), fmt.Sprint(u.BytesIn / 1000), fmt.Sprint(u.BytesOut / 1000)}
		if len(u.Backends) > 0 {
			row = append(row, strings.Join(u.Backends, ","))
		}
		rows = append(rows, append(row, manage.StandIns(u.Visitor)...))
	}
	table(w, rows)
}

// checkBackends notes the backends that are down, and returns an error for those that are silent.
func (v visitorsView) checkBackends(cmd *cobra.Command, consequence string) (err error) {
	for _, site := range v.Sites {
		for _, name := range site.Down {
			fmt.Fprintf(cmd.ErrOrStderr(), "Backend %s of site %s is down: %s.\n", name, site.Site, consequence)
		}
		for _, name := range site.Silent {
			err = errors.Join(err, fmt.Errorf("backend %s of site %s does not respond: %s", name, site.Site, consequence))
		}
	}
	return err
}

var _ view = visitorsView{}

// A blockTime is the value of --for: a duration, or a number of days.
type blockTime time.Duration

func (t *blockTime) Type() string { return "duration" }

func (t *blockTime) String() string { return either(*t == 0, "0", time.Duration(*t).String()) }

func (t *blockTime) Set(text string) error {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			text = fmt.Sprint(24*days, "h")
		}
	}
	d, err := time.ParseDuration(text)
	*t = blockTime(d)
	return err
}
