package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly/caretaker"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

const (
	withoutMajority = "serve-without-majority = true\n"
	echoService     = "service = [{ builtin = 'echo' }]\n"

	// A machine logs these when it starts and stops serving a site alone.
	logServesAlone = "this machine serves the site alone, and its loss or restart would end the site"
	logHasLeader   = "this machine no longer serves the site alone"
)

// TestServeWithoutMajorityRefused checks that each refusal gives its reason, and leaves no directory behind.
func TestServeWithoutMajorityRefused(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testkit.SocketDir(t), "new")
	edge := " --router a=" + idleEdge(t, "XR") + " --edge-address " + testkit.ReserveAddr(t)
	stock := " --router a=" + testkit.ReserveAddr(t)
	cluster := " --cluster " + testkit.ReserveAddr(t)
	refused := func(want, command, file string) {
		t.Helper()
		args := append(strings.Fields(command), "--dir", dir)
		if file != "" {
			args = append(args, "--config", testkit.TempFile(t, "config.toml", file, 0o644))
		}
		fails(t, exitUsage, []string{"serve-without-majority", want}, "", args...)
		if userfile.Exists(dir) {
			t.Fatalf("onelease %s with the file %q has created the directory", command, file)
		}
	}

	for _, c := range []struct{ want, machine, flag, key string }{
		{caretaker.ErrPrivate.Error(), edge + cluster, "--private address", "private = 'address'\n"},
		{caretaker.ErrOneAtATime.Error(), edge + cluster, "--one-at-a-time east", "one-at-a-time = ['east']\n"},
		{caretaker.ErrStockRouters.Error(), stock + cluster, "", ""},
		{"requires --cluster", edge, "", ""},
	} {
		up := "up" + c.machine
		refused(c.want, up+" --echo --serve-without-majority "+c.flag, "")
		refused(c.want, up, withoutMajority+c.key+echoService)
		refused(c.want, up, "[[site]]\nname = 'blog'\n"+withoutMajority+c.key+echoService)
	}

	// A revision decides the setting for its main site, so the machine's own would never count.
	for _, up := range []string{"up" + edge + cluster, "up --follow-revisions" + edge + cluster} {
		const blog = "[[site]]\nname = 'blog'\n" + echoService
		refused("sites do not inherit it", up+" --serve-without-majority", blog)
		refused("sites do not inherit it", up, withoutMajority+blog)
	}
	refused("sites do not inherit it", "up --follow-revisions --standby --serve-without-majority"+edge+cluster, "")

	const separateRoles = "a backend in a process of its own has neither the routers nor the cluster's state"
	refused(separateRoles, "backend --builtin echo --serve-without-majority", "")
	refused(separateRoles, "backend", withoutMajority+echoService)
}

// TestServeWithoutMajorityChanges checks that neither a reload nor a revision gives a running site a combination that
// its start would refuse.
func TestServeWithoutMajorityChanges(t *testing.T) {
	skipDeployments(t)
	router := fmt.Sprintf("[[own-router]]\nname = 'a'\nedge = %q\nedge-address = %q\n", idleEdge(t, "XR"), testkit.ReserveAddr(t))
	m := newUpMachine(t, "follow-revisions = true\n"+router, "")
	table := func(name, keys string) string { return fmt.Sprintf("[[site]]\nname = %q\n", name) + keys + echoService }
	const private = "private = 'address'\n"
	open, club, plain := table("open", withoutMajority), table("club", private), table("plain", "")
	testkit.WriteFile(t, m.file, m.tables+open+club+plain, 0o644)
	m.process, _ = m.up("--config", m.file, "--cluster", m.address, "--name", "east")
	m.awaitPassed("open/without-majority")
	checkUnchanged := func() {
		t.Helper()
		checks := m.checks()
		for name, want := range map[string]bool{"open": true, "club": false, "plain": false} {
			if _, has := checks[name+"/without-majority"]; has != want {
				t.Fatalf("site %s has the setting = %v, want %v; checks: %v", name, has, want, checks)
			}
		}
	}
	checkUnchanged()

	for _, sites := range []string{table("open", "") + club + plain, open + club + table("plain", withoutMajority)} {
		testkit.WriteFile(t, m.file, m.tables+sites, 0o644)
		fails(t, exitFailed, []string{"serve-without-majority", "restart"}, "", "reload", "--dir", m.dir)
		checkUnchanged()
	}
	m.mustReload(m.tables + open + club + plain)

	for definition, want := range map[string]string{
		table("new", withoutMajority+private):                      caretaker.ErrPrivate.Error(),
		table("new", withoutMajority+"one-at-a-time = ['east']\n"): caretaker.ErrOneAtATime.Error(),
		withoutMajority + table("new", ""):                         "sites do not inherit it",
		table("club", withoutMajority):                             caretaker.ErrPrivate.Error(),
		table("open", private):                                     "first deploy a revision without that setting",
	} {
		got := try(t, "", m.applying(definition)...)
		if got.code != exitFailed || !strings.Contains(got.stderr, "nothing was changed") || !strings.Contains(got.stderr, want) {
			t.Fatalf("apply of %q = %+v, want no change, and the reason %q", definition, got, want)
		}
		checkUnchanged()
	}

	// The setting protects no data and no visitor, so its loss needs no --drop.
	plan := try(t, "", append(m.applying(table("open", "")), "--dry-run")...)
	if plan.code != exitChanges || !strings.Contains(plan.stdout, "site open restarts for serve-without-majority") || strings.Contains(plan.stdout, "--drop") {
		t.Errorf("plan without the setting = %+v, want a restart, and no --drop", plan)
	}

	// A deployed site takes the setting only from its definition.
	do(t, m.applying(plain)...)
	testkit.WriteFile(t, m.file, m.tables+open+club+"[[site]]\nname = 'plain'\n"+withoutMajority, 0o644)
	fails(t, exitFailed, []string{"serve-without-majority", "has no effect", "onelease apply"}, "", "reload", "--dir", m.dir)
}

// checks returns the machine's checks by name.
func (m *upMachine) checks() map[string]admin.Check {
	m.t.Helper()
	checks := map[string]admin.Check{}
	for _, c := range decode[admin.Report](m.t, try(m.t, "", "status", "--dir", m.dir, "--json").stdout).Checks {
		checks[c.Name] = c
	}
	return checks
}

// TestOwnerServesWithoutMajority kills the two machines that do not own the main site. It follows the commands and the
// status, also for a site without the setting; test/faults has the failures.
func TestOwnerServesWithoutMajority(t *testing.T) {
	w := newEdgeWorld(t)
	blog := siteTable("blog", page(t, "blog"))
	var machines []*upMachine
	for _, e := range []*edgetest.Edge{w.a, w.b, edgetest.Start(t, w.network.Network, "edge-c")} {
		m := newUpMachine(t, "follow-revisions = true\n"+edgeTable("edge", e)+blog, "home")
		if len(machines) == 0 {
			m.runInCluster("--serve-without-majority")
		} else {
			m.content = machines[0].content
			m.runInCluster("--serve-without-majority", "--join", machines[0].invite(1))
		}
		machines = append(machines, m)
	}
	home := destinationIn(machines[0].dir)
	awaitStatus(t, machines[0].dir, "up is ready", "3 of 3 voters are up")
	w.awaitPages(home, "home")
	w.awaitPages(destinationIn(machines[0].dir, "sites", "blog"), "blog")

	var owner *upMachine
	ct.Await(t, "the main site to have an owner", func() bool {
		name := machines[0].site("main").Balancer.Owner
		if i := slices.IndexFunc(machines, func(m *upMachine) bool { return m.view.Machine == name }); i >= 0 {
			owner = machines[i]
		}
		return owner != nil
	})
	others := slices.DeleteFunc(slices.Clone(machines), func(m *upMachine) bool { return m == owner })
	killedAt := time.Now().Truncate(time.Second)
	for _, m := range others {
		m.process.kill()
	}

	owner.process.awaitLog(logServesAlone)
	alone := owner.awaitServingAlone(killedAt)
	awaitStatus(t, owner.dir, "[-] majority: ", alone, "with serve-without-majority, set beforehand")
	awaitCommand(t, exitFailed, []string{alone}, "status", "--check", "--dir", owner.dir)
	if metrics := owner.metrics(); !strings.Contains(metrics, "\nonelease_cluster_majority 0\n") {
		t.Errorf("metrics without a majority:\n%s\nwant onelease_cluster_majority 0", metrics)
	}
	owner.checkNeedsMajority(alone)
	w.awaitPages(home, "home")

	for _, m := range others {
		m.runInCluster("--serve-without-majority")
	}
	owner.process.awaitLog(logHasLeader)
	awaitCommand(t, 0, []string{"up is ready"}, "status", "--check", "--dir", owner.dir)
	if status := do(t, "status", "--dir", owner.dir); strings.Contains(status, "alone since") {
		t.Errorf("status with a majority:\n%s\nwant no site that is served alone", status)
	}
	w.awaitPages(home, "home")
}

// awaitServingAlone waits until the status in JSON says that the machine serves its main site alone, since a time after
// lostAt. It returns that sentence.
func (m *upMachine) awaitServingAlone(lostAt time.Time) string {
	m.t.Helper()
	prefix := fmt.Sprintf("this machine (%s) serves Destination main alone since ", m.view.Machine)
	const suffix = ", and its loss or restart would end the site"

	var check admin.Check
	ct.Await(m.t, "the status to say that the machine serves alone", func() bool {
		check = m.checks()["majority"]
		return strings.Contains(check.Text, " alone since ")
	})
	_, rest, _ := strings.Cut(check.Text, prefix)
	date, _, _ := strings.Cut(rest, suffix)
	since, err := time.Parse("2006-01-02 15:04:05Z", date)
	if check.OK || err != nil || since.Before(lostAt) || since.After(time.Now()) {
		m.t.Fatalf("check = %v, want a failure with %q, a time after %v, and %q", check, prefix, lostAt.UTC(), suffix)
	}
	return prefix + date + suffix
}

// checkNeedsMajority checks that the commands fail which need a leader. A status from the leader must also print the outlook.
func (m *upMachine) checkNeedsMajority(outlook string) {
	backup := filepath.Join(m.t.TempDir(), "backup")
	var commands sync.WaitGroup // since each waits for a leader
	for _, c := range []struct {
		want string
		args []string
	}{
		{outlook, []string{"status", "--balancer", m.address}},
		{"no balancer leads", encrypted(m.t, "backup", backup)},
		{"no balancer leads", []string{"cluster", "destination", "remove", "blog", "--yes"}},
		{"nothing was changed", []string{"apply", testkit.TempFile(m.t, "sites.toml", "[[site]]\nname = 'new'\n"+echoService, 0o644), "--yes"}},
		{"no balancer leads", []string{"block", testkit.Keys(m.t).Destination.Base32(), "--site", "main"}},
	} {
		commands.Go(func() {
			got := try(m.t, "", append(c.args, "--dir", m.dir, "--timeout", "10s")...)
			if got.code != exitFailed || !strings.Contains(got.stderr, c.want) {
				m.t.Errorf("onelease %q without a majority = %+v, want a failure with %q", c.args, got, c.want)
			}
		})
	}
	commands.Wait()
	if userfile.Exists(backup) {
		m.t.Error("a backup was written without a majority")
	}
}
