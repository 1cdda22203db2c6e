package manage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
)

// StatusSource reports whether the leader has the status for Dir, and not the process there. In that case machine is
// the name of the directory's machine, if the status is to fail unless that runs.
func (t Target) StatusSource() (isLeader bool, machine string, err error) {
	node, err := nodedir.Read(t.Dir)
	if errors.Is(err, nodedir.ErrInvalid) {
		return false, "", err
	}
	if err != nil || node.Role == string(pki.Backend) {
		return false, "", nil
	}

	// A running machine reports its own checks as well as the cluster's, even without a leader.
	asksMachine := clustermember.Is(t.Dir) && t.Destination == "" && len(t.Balancers) == 0
	if !asksMachine {
		return true, "", nil
	}
	// A killed process leaves its socket behind, but not its lock.
	if userfile.Exists(t.Socket()) && !dirlock.IsFree(t.Dir) {
		return false, "", nil
	}
	return true, node.Name, nil
}

// ClusterStatus asks the leader for the status of Destination, or of all. If there is no leader, it asks the balancers
// through client when the sites expire, and adds that to the error.
func (t Target) ClusterStatus(ctx context.Context, client *controlplane.Client) (status rolestatus.ClusterStatus, err error) {
	err = t.Query(ctx, func(ctx context.Context, leader *controlplane.Conn) (err error) {
		if t.Destination == "" {
			status, err = rolestatus.AskCluster(ctx, leader)
		} else {
			var reply *controlpb.Status
			reply, err = leader.Control.GetStatus(ctx, &controlpb.StatusRequest{Destination: t.Destination})
			status = rolestatus.ClusterStatusOf(reply, time.Now())
		}
		if err != nil {
			return err
		}
		return status.AskNodes(ctx, leader)
	})
	return status, rolestatus.WithExpiry(ctx, client, err)
}

// AwaitReboot asks for the ClusterStatus at an interval, until a machine may be rebooted. It reports each new reason to wait.
func (t Target) AwaitReboot(ctx context.Context, client *controlplane.Client, timeout, interval time.Duration, report func(reason string)) (*rolestatus.Overview, error) {
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for reported := ""; ; {
		status, err := t.ClusterStatus(ctx, client)
		if err == nil {
			err = status.Overview.CheckReboot()
		}
		if err == nil || errors.Is(err, rolestatus.ErrNeverTolerates) {
			return status.Overview, err
		}

		if reason := err.Error(); reason != reported {
			reported = reason
			report(reason)
		}
		if !retry.Sleep(waiting, interval) {
			return nil, fmt.Errorf("no machine may be rebooted yet: %w", err)
		}
	}
}

// StoppedMachine returns a failed check if no process runs the machine of StatusSource. One that a Go program runs has no
// control socket, so only the directory's lock shows it.
func StoppedMachine(dir, machine string) []rolestatus.CheckResult {
	if machine == "" || !dirlock.IsFree(dir) {
		return nil
	}
	return []rolestatus.CheckResult{{Name: "running", Text: fmt.Sprintf("machine %s is NOT RUNNING: start it", machine)}}
}

// FailedReload returns a failed check if a node runs in dir and its last reload (SIGHUP) failed.
func FailedReload(ctx context.Context, dir string) (checks []rolestatus.CheckResult) {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a hung node must not delay the leader's status for long
	defer cancel()
	client := admin.Client{Addr: admin.Unix + backendprocess.ControlPath(dir)}
	report, _ := client.Report(ctx) // there may be no node running in dir
	for _, c := range report.Checks {
		if c.Name == admin.ReloadCheck {
			checks = append(checks, rolestatus.CheckResult{Name: c.Name, OK: c.OK, Text: c.Text})
		}
	}
	return checks
}

// ErrSiteFlag means that a site was named for a node that has none.
var ErrSiteFlag = errors.New("--site is for onelease up")

// SitesOf returns the sites in the report of an "onelease up" process that has [[site]] tables. It
// returns nil for any other report.
func SitesOf(report admin.Report) []upprocess.SiteStatus {
	var status upprocess.Status
	if raw, _ := report.Status.(json.RawMessage); report.Role != admin.RoleUp || json.Unmarshal(raw, &status) != nil {
		return nil
	}
	return status.Sites
}

// ReportOfSite filters a report from "onelease up" so that it covers only the named site.
func ReportOfSite(report admin.Report, name string) (_ admin.Report, err error) {
	sites := SitesOf(report)
	names := []string{}
	switch {
	case report.Role != admin.RoleUp:
		return report, ErrSiteFlag
	case len(sites) == 0 && name == upprocess.MainSite:
		return report, nil
	case len(sites) == 0:
		names = append(names, upprocess.MainSite)
	}
	for _, s := range sites {
		if names = append(names, s.Name); s.Name == name {
			label := name
			if s.Main {
				label = ""
			}
			report = report.OfSite(label)
			raw, err := json.Marshal(s.Parts)
			report.Name = name
			report.Data = slices.DeleteFunc(report.Data, func(d admin.SiteData) bool { return d.Site != name })
			report.Status = json.RawMessage(raw)
			return report, err
		}
	}
	return report, fmt.Errorf("--site %q: the sites are %s", name, strings.Join(names, ", "))
}
