package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/machine"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// TestLinkedMachine lets "onelease up" join the cluster of a linked program, and runs the commands on
// the program's directory. Finally "onelease up" takes that directory over.
func TestLinkedMachine(t *testing.T) {
	w := newEdgeWorld(t)
	chat := func(text string) string {
		return strings.Replace(siteTable("chat", page(t, text)), "[[site.service]]", "one-at-a-time = [\"linked\", \"up\"]\n[[site.service]]", 1)
	}
	successor, up := newUpMachine(t, edgeTable("a", w.a)+chat("successor"), ""), newUpMachine(t, edgeTable("b", w.b)+chat("up"), "")
	dir, admin := successor.dir, "unix:"+filepath.Join(testkit.SocketDir(t), "admin.sock")
	linked, err := machine.Start(
		onelease.Config{Dir: dir, Routers: []onelease.Router{{Name: "a", Edge: w.a.Dir}}, Service: ct.Page("linked"), Logger: slog.New(slog.DiscardHandler)},
		machine.Options{Address: successor.address, Name: "linked", Site: "chat", OneAtATime: []string{"linked", "up"}, Admin: admin})
	testkit.Check(t, err)
	defer linked.Close()
	awaitCommand(t, 0, []string{"up is ready", "service program"}, "status", "--admin", admin)
	do(t, encrypted(t, "backup", filepath.Join(t.TempDir(), "backup"), "--dir", dir)...)
	up.process, up.view = up.up("--config", up.file, "--cluster", up.address, "--name", "up", "--join", successor.invite(1))
	dest := linked.Destination()
	w.awaitPages(dest, "linked")
	awaitStatus(t, dir, "up is ready", "2 of 2 up")
	for _, check := range []string{"settings", "chat/policy", "chat/chosen"} {
		up.awaitPassed(check)
	}

	awaitCommand(t, 0, []string{"up is chosen"}, "cluster", "choose", "up", "--dir", dir)
	w.awaitPages(dest, "up")
	testkit.Until(t, "the program learns that it is not chosen", func() bool { return !linked.Host().Duty().Chosen })
	awaitCommand(t, 0, []string{"applications of linked can be stopped"}, "drain", "linked", "--wait", "--dir", dir)
	testkit.Until(t, "the program learns of its drain", func() bool { return linked.Host().Duty().Drained })
	awaitCommand(t, 0, []string{"in service"}, "undrain", "linked", "--dir", dir)
	visitor := testkit.Keys(t).Destination.Base32()
	awaitCommand(t, 0, []string{"is blocked"}, "block", visitor, "--dir", dir)
	awaitCommand(t, 0, []string{visitor}, "visitors", "--dir", dir)
	awaitCommand(t, 0, []string{"linked", "up"}, "cluster", "members", "--dir", dir)
	wantGaps(t, []string{"site chat: the backup lacks its files"}, encrypted(t, "backup", filepath.Join(t.TempDir(), "backup"), "--dir", dir)...) // only the other machine has its pages
	fails(t, exitFailed, []string{"restart the program"}, "", "plugin", "reload", "program", "--dir", dir)
	if out := try(t, "", "doctor", "--dir", dir).stdout; !strings.Contains(out, "service chat/program") {
		t.Errorf("doctor printed:\n%s\nwant the program's checks", out)
	}

	testkit.Check(t, linked.Close())
	successor.process, successor.view = successor.up("--config", successor.file, "--cluster", successor.address)
	awaitCommand(t, 0, []string{"linked is chosen"}, "cluster", "choose", "linked", "--dir", dir)
	w.awaitPages(dest, "successor")
}

// TestLinkedDataStaysWithItsMachine lets a second linked program join one that has a file.
func TestLinkedDataStaysWithItsMachine(t *testing.T) {
	w := newEdgeWorld(t)
	var starts atomic.Int32
	service := backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		dir, err := backend.StateDirectory(ctx)
		if err != nil {
			return err
		}
		text := fmt.Sprint("start ", starts.Add(1))
		if err := os.WriteFile(filepath.Join(dir, "notes"), []byte(text), 0o600); err != nil {
			return err
		}
		return ct.Page(text).Serve(ctx, node)
	})
	link := func(name string, edge *edgetest.Edge, token string) (*machine.Machine, string) {
		dir := filepath.Join(testkit.SocketDir(t), name)
		config := onelease.Config{Dir: dir, Routers: []onelease.Router{{Name: "a", Edge: edge.Dir}}, Service: service, Logger: slog.New(slog.DiscardHandler)}
		m := testkit.Must(machine.Start(config, machine.Options{Address: testkit.ReserveAddr(t), Name: name, Token: token}))
		t.Cleanup(func() { m.Close() })
		return m, dir
	}

	east, eastDir := link("east", w.a, "")
	w.awaitPages(east.Destination(), "start 1")
	_, westDir := link("west", w.b, do(t, "cluster", "invite", "--role", "node", "--dir", eastDir))
	awaitStatus(t, westDir, "up is ready", "stands by, since east has the site's data")
	fails(t, exitFailed, []string{"the data of a linked program", "--drop data"}, "", "drain", "east", "--dir", westDir)
	if n := starts.Load(); n != 1 {
		t.Errorf("the service has started %d times, want only on east", n)
	}

	do(t, "cluster", "choose", "west", "--drop", "data", "--dir", westDir)
	w.awaitPages(east.Destination(), "start 2")
}
