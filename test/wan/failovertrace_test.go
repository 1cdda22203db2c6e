//go:build linux

package wan

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/webconsole"
	"github.com/onelease/onelease/test/testkit"
)

// This file keeps what the routers' and machines' own logs lack to trace a visitor. DESIGN.md says how.

const (
	netDBInterval = 2 * time.Second
	// statusTimeout outlasts an election. The event is late meanwhile, but its downloads are still open.
	statusTimeout = 45 * time.Second
)

// watchNetDB logs each LeaseSet of the sites when the first floodfill has it.
func (r *failoverRun) watchNetDB(ctx context.Context) {
	names := map[i2p.Hash]string{}
	for _, t := range r.trios {
		for _, s := range slices.Concat(t.sites, t.classic) {
			names[testkit.Must(i2p.ParseBase32(s.b32))] = t.cluster.name + ": " + s.name
		}
	}
	logged := map[string]bool{}
	for sleep(ctx, netDBInterval) {
		for _, page := range r.readFloodfills() {
			for hash, stored := range page.LeaseSets {
				line := names[hash] + ": the netDB has " + describeLeaseSet(stored)
				if names[hash] != "" && !logged[line] {
					logged[line] = true
					r.events.Print(line)
				}
			}
		}
	}
}

func describeLeaseSet(set webconsole.LeaseSet) string {
	var leases []string
	for _, lease := range set.Leases {
		leases = append(leases, fmt.Sprintf("%d until %s", lease.TunnelID, lease.End.Format(time.TimeOnly)))
	}
	slices.Sort(leases)
	return strings.Join(leases, ", ")
}

// keepStatus returns the leader's status of a site, and keeps a copy. It says which machine has which tunnel.
func (e *failoverEvent) keepStatus(ctx context.Context, s *site) (status rolestatus.ClusterStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var output []byte
	err = e.cluster.server.Await(ctx, "report the status", func() (err error) {
		output, err = e.command(ctx, e.cluster.server, "status", "--json", "--destination", s.b32)
		return err
	})
	if err != nil {
		return status, err
	}
	e.logError(os.WriteFile(e.path(e.name+"/"+s.name+".json"), output, 0o600))
	return status, json.Unmarshal(output, &status)
}

// keepMachineStatuses keeps what "onelease status" prints on each machine. Its failure is part of that.
func (e *failoverEvent) keepMachineStatuses(ctx context.Context, suffix string) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	each(e.cluster.routers, func(i int, machine *node) {
		output, err := e.command(ctx, machine, "status")
		if err != nil {
			output = fmt.Appendln(output, err)
		}
		e.logError(os.WriteFile(e.path(fmt.Sprintf("%s/status-%s-%s", e.name, machineLabel(i), suffix)), output, 0o600))
	})
}

// keepMetrics keeps the metrics of each machine that responds. It returns how many idle visitors each has notified.
func (e *failoverEvent) keepMetrics(ctx context.Context, suffix string) (notices []int) {
	ctx, cancel := context.WithTimeout(ctx, surveyLead/2)
	defer cancel()
	notices = make([]int, len(e.cluster.routers))
	each(e.cluster.routers, func(i int, machine *node) {
		var text strings.Builder
		if get(ctx, machine.localClient(), "http://"+adminAddr+"/metrics", &text) == nil {
			e.logError(os.WriteFile(e.path(fmt.Sprintf("%s/metrics-%s-%s", e.name, machineLabel(i), suffix)), []byte(text.String()), 0o600))
			notices[i] = int(parseMetrics(text.String())[idleNotices])
		}
	})
	return notices
}
