package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/onelease/onelease/monitor/rolestatus"
)

// overviewText writes the tables of a cluster's machines and Destinations, if o is not nil.
func overviewText(o *rolestatus.Overview, w io.Writer) {
	if o == nil {
		return
	}
	if tolerance := o.Tolerance(); tolerance != "" {
		fmt.Fprintf(w, "Tolerates    %s\n", tolerance)
	}
	machinesText(o, w)
	rows := [][]string{{"DESTINATION", "STATE", "BACKENDS", "EXPIRES IN", "ADDRESS"}}
	for _, d := range o.Destinations {
		backends := fmt.Sprintf("%d of %d", d.BackendsUp, d.Backends)
		expires := expiresIn(d, o.Leader != "")
		rows = append(rows, []string{cmp.Or(d.Site, d.Name), either(d.Paused, "paused", cmp.Or(d.Condition, d.State)), either(o.Tolerates == nil, "-", backends), expires, d.Address})
	}
	fmt.Fprintln(w)
	table(w, rows)
}

// expiresIn describes the time that a Destination has left. Without a leader, the last lease may be a lost
// machine's, and the other machines may have signed a newer LeaseSet.
func expiresIn(d rolestatus.DestinationOverview, hasLeader bool) string {
	if d.Expires == nil {
		return "-"
	}

	left := time.Until(*d.Expires)
	switch {
	case hasLeader:
		return span(max(0, left))
	case left > 0:
		return span(left) + " at most, unless renewed"
	}
	return "unknown"
}

// machinesText writes the table of a cluster's machines, if o is not nil.
func machinesText(o *rolestatus.Overview, w io.Writer) {
	if o == nil {
		return
	}
	rows := [][]string{{"MACHINE", "STATE", "ROLES", "ADDRESS", "VERSION"}}
	for _, m := range o.Machines {
		if m.LastContact != nil {
			m.State += " for " + span(max(0, time.Since(*m.LastContact)))
		}
		if m.Self {
			m.Roles += " (this machine)"
		}
		rows = append(rows, []string{m.Name, m.State, m.Roles, cmp.Or(m.Address, "-"), cmp.Or(m.Version, "-")})
	}
	if slices.ContainsFunc(o.Machines, func(m rolestatus.Machine) bool { return m.Revision > 0 }) {
		rows[0] = append(rows[0], "REVISION")
		for i, m := range o.Machines {
			rows[i+1] = append(rows[i+1], either(m.Revision > 0, fmt.Sprint(m.Revision), "-"))
		}
	}
	fmt.Fprintln(w)
	table(w, rows)
}
