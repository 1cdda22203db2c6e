package main

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/manage"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestDescribeDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		soon := time.Now().Add(90 * time.Second)
		for want, progress := range map[string]manage.DrainProgress{
			"2 visitors left, closing in 90 s":           {Visitors: 2, Until: &soon},
			"its session is still open, closing in 90 s": {Visitors: -1, Until: &soon},
		} {
			if got := describeDrain(progress); got != want {
				t.Errorf("describeDrain(%+v) = %q, want %q", progress, got, want)
			}
		}
	})
}

// TestDrainWaitsForNoHungProcess checks that drain --wait times out if the process stops
// responding.
func TestDrainWaitsForNoHungProcess(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	socket := filepath.Join(testkit.SocketDir(t), "c")
	ln, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /drain/a", func(w http.ResponseWriter, _ *http.Request) { backendprocess.Answer(w, upprocess.Status{}, nil) })
	mux.HandleFunc("GET /site", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	server := &http.Server{Handler: mux}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	testkit.GrowLimit(t, 3*time.Second, func(limit time.Duration) error {
		r := try(t, "", "drain", "a", "--control", socket, "--wait", "--timeout", limit.String())
		if r.code != exitFailed || r.stdout != "Router a is draining.\n" || !strings.Contains(r.stderr, "deadline exceeded") {
			return fmt.Errorf("drain: exit code %d, stdout %q, stderr %q; want a timeout after the drain started", r.code, r.stdout, r.stderr)
		}
		return nil
	})
}

// TestDrainCluster checks that drain, undrain and status contact the leader when given the
// directory of a cluster node.
func TestDrainCluster(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	testkit.Until(t, "the leader knows both frontends", func() bool {
		return len(decode[statusView](t, d.do("status", "--json")).Frontends) == 2
	})
	fails(t, exitFailed, []string{"no other member"}, "", "drain", "member-1", "--dir", d.nodeDir("b1"))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() { _ = d.network.Router("publisher").ServeI2CP(ln) }() // returns when the listener closes
	d.join("frontend", "other")
	start(t, "frontend", "--dir", d.nodeDir("other"), "--router", ln.Addr().String(), "--member", "--sam", testkit.ReserveAddr(t))
	testkit.Until(t, "another member has tunnels", func() bool {
		return slices.ContainsFunc(decode[statusView](t, d.do("status", "--json")).Frontends, func(f rolestatus.ClusterFrontend) bool {
			return f.Name == "other" && f.Leases > 0
		})
	})
	p := start(t, "drain", "member-1", "--dir", d.nodeDir("b1"), "--wait")
	p.awaitLog("member-1 is draining: its session is still open, closing in ")
	if got := do(t, "undrain", "member-1", "--dir", d.nodeDir("b1")); got != "Router member-1 is in service.\n" {
		t.Errorf("undrain output = %s, want member-1 in service", got)
	}
	if got := code(t, waitOrKill(p.cmd)); got != exitFailed || !strings.Contains(p.log(), manage.ErrUndrained.Error()) {
		t.Errorf("exit code of drain --wait after undrain = %d, want a failure with errUndrained; log:\n%s", got, p.log())
	}
	d.followDrainAdvice("member-1")
	if got := do(t, "status", "--dir", d.nodeDir("b1")); !strings.Contains(got, "\nLeader       b1 ") || !strings.Contains(got, "\nmember-1 ") {
		t.Errorf("status:\n%s\nwant leader b1 and a row for member-1", got)
	}
	if got := do(t, "cluster", "remove", "other", "--dir", d.nodeDir("b1")); got != "Removed frontend other.\n" {
		t.Errorf("cluster remove output = %s, want a confirmation", got)
	}
	fails(t, exitFailed, []string{"is named \"web\"", "give --role"}, "", "cluster", "remove", "web", "--dir", d.nodeDir("b1"))
}

// followDrainAdvice runs the commands that a cluster's backend advises when its program asks it for a drain.
func (d *deployment) followDrainAdvice(router string) {
	d.join("backend", "linked")
	node, err := onelease.Start(onelease.Config{
		Cluster: &onelease.Cluster{Dir: d.nodeDir("linked")},
		Service: backend.HTTP(0, http.NotFoundHandler()),
		Logger:  slog.New(slog.DiscardHandler),
	})
	testkit.Check(d.t, err)
	defer node.Close()

	for _, on := range []bool{true, false} {
		advice := fmt.Sprint(node.Drain(router, on))
		_, command, _ := strings.Cut(advice, `run "onelease `)
		command, _, found := strings.Cut(command, `" with the --dir of a balancer`)
		if !found {
			d.t.Fatalf("Drain(%s, %v) = %s, want a command to run", router, on, advice)
		}

		got := do(d.t, append(strings.Fields(command), "--dir", d.nodeDir("b1"))...)
		if want := "Router " + router + " is " + either(on, "draining", "in service") + ".\n"; got != want {
			d.t.Errorf("onelease %s printed %q, want %q", command, got, want)
		}
	}
}
