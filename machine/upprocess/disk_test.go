package upprocess

import (
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/admintest"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// TestDiskFailure checks that on stock routers an unwritable directory is reported as the cause,
// does not flood the log, and needs no restart once it is repaired.
func TestDiskFailure(t *testing.T) {
	switches.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{Members: 1})
		defer network.Close()
		dir, log := t.TempDir()+"/site", new(logtest.Buffer)
		node, err := onelease.Start(onelease.Config{Dir: dir, Routers: network.Routers(), Logger: slog.New(slog.NewTextHandler(log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		view := View{Site: assembly.SiteOf(node)}
		time.Sleep(time.Minute)
		if err := os.Rename(dir, dir+".away"); err != nil {
			t.Fatal(err)
		}
		const minutes = 12
		time.Sleep(minutes * time.Minute)
		if _, text := admintest.Readiness(view.Snapshot()); !strings.Contains(text, "[-] disk: ") || !strings.Contains(text, dir) || strings.Contains(text, "no member has reported") {
			t.Errorf("status:\n%s\nwant a failed disk check that names the directory", text)
		}
		if lines := strings.Count(log.String(), "\n"); lines > 20*minutes {
			t.Errorf("logged %d lines in %d minutes, want at most 20 per minute:\n%s", lines, minutes, log)
		}
		if err := os.Rename(dir+".away", dir); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if code, text := admintest.Readiness(view.Snapshot()); code != 200 {
			t.Errorf("status a minute after the repair:\n%s\nwant ready", text)
		}
	})
}

// TestUnreachableIsNotServed checks that a site that is published but unreachable is not logged as
// served.
func TestUnreachableIsNotServed(t *testing.T) {
	log := new(logtest.Buffer)
	p := progress{site: &Site{log: slog.New(slog.NewTextHandler(log, nil))}, routers: map[string]routerProgress{}}
	routers := &assembly.OwnStatus{Routers: []assembly.OwnRouterStatus{{Name: "a", Up: true, Serving: true}}}
	for _, routers.Unreachable = range []error{os.ErrPermission, nil} {
		l := &state{Status: assembly.Status{Own: routers, Leader: &controlpb.Status{Merged: &controlpb.LeaseSetStatus{Routers: 1}}}}
		if p.log(l); strings.Contains(log.String(), "the site is served") != (routers.Unreachable == nil) {
			t.Errorf("Unreachable = %v; want the site logged as served only if that is nil:\n%s", routers.Unreachable, log)
		}
	}
}

// TestHungDiskOfASingleSite checks that the status names a disk that hangs, and not one that is slow.
func TestHungDiskOfASingleSite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{Members: 1})
		defer network.Close()
		dir := t.TempDir()
		node, err := onelease.Start(onelease.Config{Dir: dir, Routers: network.Routers(), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		view := View{Site: assembly.SiteOf(node)}
		time.Sleep(time.Minute)

		stalled, repaired := make(chan struct{}, 1), make(chan struct{})
		defer disk.Inject(dir, func() error {
			syncs.Signal(stalled)
			<-repaired
			return nil
		})()
		<-stalled
		time.Sleep(25 * time.Second)
		if code, text := admintest.Readiness(view.Snapshot()); code != 200 {
			t.Errorf("status after a stall of 25 s:\n%s\nwant ready", text)
		}
		time.Sleep(6 * time.Second)
		if _, text := admintest.Readiness(view.Snapshot()); !strings.Contains(text, "[-] disk: ") || !strings.Contains(text, "the disk hangs: a write to "+dir) {
			t.Errorf("status:\n%s\nwant a failed disk check that names the directory", text)
		}
		close(repaired)
		time.Sleep(time.Minute)
		if code, text := admintest.Readiness(view.Snapshot()); code != 200 {
			t.Errorf("status a minute after the repair:\n%s\nwant ready", text)
		}
	})
}
