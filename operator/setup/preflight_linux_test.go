package setup

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/testkit"
)

// refuse makes connections to addresses with that prefix fail.
func (m *machine) refuse(prefix string) {
	m.dial = func(_ context.Context, _, address string) error {
		if strings.HasPrefix(address, prefix) {
			return syscall.ECONNREFUSED
		}
		return nil
	}
}

func (m *machine) failToListen(err error) {
	m.listen = func(address string) error {
		if strings.HasSuffix(address, ":7660") {
			return err
		}
		return nil
	}
}

// joining returns the options of a machine that joins the cluster of 10.0.0.1.
func (m *machine) joining() Options {
	id := pki.NewCluster()
	token := testkit.Must(testkit.Must(pki.NewCA(id)).NewToken(pki.MachineIdentity(id), []string{"10.0.0.1:7660"}, time.Now().Add(time.Hour)))
	m.write("/token", token.Text(), 0o600)
	return Options{Cluster: "10.0.0.2:7660", Join: m.path("/token"), Proxy: "http://127.0.0.1:8080"}
}

func TestPlanShowsFindingsAboutATarget(t *testing.T) {
	const finding = "Note: fail: site main, target URL: visitors can read /metrics. Disable it"
	for _, isPublic := range []bool{true, false} {
		target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/metrics" || !isPublic {
				http.NotFound(w, r)
			}
		}))
		defer target.Close()

		m := newMachine(t)
		m.doctor = func(ctx context.Context, cfg doctor.Config) doctor.Report {
			cfg.Hostnames = func() []string { return []string{"annex7"} }
			return doctor.Run(ctx, cfg)
		}
		var out strings.Builder
		testkit.Must(m.Plan(t.Context(), Options{Proxy: target.URL})).Describe(&out)

		got := strings.ReplaceAll(out.String(), target.URL, "URL")
		if strings.Contains(got, finding) != isPublic || strings.Contains(got, ", target URL") != isPublic {
			t.Errorf("plan =\n%s\nwant the note %q: %v", got, finding, isPublic)
		}
	}
}

func TestForeseeableFailuresChangeNothing(t *testing.T) {
	inCluster := Options{Cluster: "10.0.0.1:7660"}
	for want, plant := range map[string]func(*machine) Options{
		"add --listen": func(m *machine) Options {
			m.failToListen(syscall.EADDRNOTAVAIL)
			return inCluster
		},
		"already in use": func(m *machine) Options {
			m.failToListen(syscall.EADDRINUSE)
			return inCluster
		},
		"leave its tunnel with i2pd": func(m *machine) Options {
			m.refuse("127.0.0.1:8080")
			return Options{}
		},
		"sandbox hides /tmp": func(m *machine) Options {
			m.properties = "PrivateTmp=yes"
			testkit.Check(m.t, os.Symlink("/tmp", m.path("/www")))
			return Options{Site: m.path("/www")}
		},
		"has no access to": func(m *machine) Options {
			m.unitMay = func(context.Context, string, string, []string) bool { return false }
			m.write("/www/index.html", "home", 0o600)
			return Options{Site: m.path("/www")}
		},
		"is empty": func(m *machine) Options { return Options{Site: m.t.TempDir()} },
		"cannot reach the cluster": func(m *machine) Options {
			m.refuse("10.")
			return m.joining()
		},
		"this machine's own sites": func(m *machine) Options {
			m.write(stateDir+"/destination.dat", string(testkit.Keys(m.t).Bytes()), 0o600)
			return m.joining()
		},
	} {
		onMachine(t, func(m *machine) {
			o := plant(m)
			before := m.state()
			wantError(t, m.setUp(o), want)
			m.wantState(before, want)
			if len(m.calls) > 0 {
				t.Errorf("%s: setup called %q, want nothing", want, m.calls)
			}
		})
	}
}

func TestClusterTakesATunnelWithDSAKeys(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.write(i2pdDir+"/blog.dat", string(testkit.Must(i2p.GenerateKeysOf(i2p.SigDSASHA1)).Bytes()), 0o640)
		testkit.Check(t, m.setUp(Options{Cluster: "10.0.0.1:7660"}))
	})
}

// TestSetupAfterUndo returns to a cluster with three voters.
func TestSetupAfterUndo(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.restoreReleased("0.5")
		self := testkit.Must(nodedir.Read(m.path(stateDir)))
		members := []raftstate.Member{{ID: self.Name, Addr: self.Address, Voter: true}, {ID: "b", Addr: "10.0.0.2:7660", Voter: true}, {ID: "c", Addr: "10.0.0.3:7660", Voter: true}}
		testkit.Check(t, raftstate.Recover(m.path(stateDir+"/"+sitestate.RaftName), self.Name, members))
		time.Sleep(time.Second) // snapshots are named by their time
		testkit.Check(t, m.undo("clients"))

		o := Options{Drop: []string{"clients"}}
		m.refuse("10.")
		wantError(t, m.setUp(o), "no majority without b (10.0.0.2:7660) or c")
		m.refuse("10.0.0.3")
		testkit.Check(t, m.setUp(o))
	})
}

func TestInterruptedSetupLeavesNoState(t *testing.T) {
	onMachine(t, func(m *machine) {
		ctx, interrupt := context.WithCancel(m.t.Context())
		defer interrupt()
		m.report = func(context.Context, string) (admin.Report, error) {
			m.write(stateDir+"/node.json", "{}", 0o600)
			interrupt()
			return admin.Report{}, errors.New("starting")
		}
		wantError(t, testkit.Must(m.Plan(ctx, Options{Cluster: "10.0.0.1:7660"})).Apply(ctx, io.Discard), "are restored")
		if userfile.Exists(m.path(stateDir)) {
			t.Error("the cluster's directory outlives the rollback")
		}
	})
}

func TestSetupDoesNotWaitForData(t *testing.T) {
	onMachine(t, func(m *machine) {
		testkit.Check(t, testkit.Must(m.Plan(m.t.Context(), Options{})).Apply(m.t.Context(), io.Discard))
		m.checks = []admin.Check{{Name: "reachable"}}
		m.status = func(context.Context, string) (s upprocess.Status, err error) {
			s.Backend.Services = []serviceset.ServiceStatus{{Name: "notes", AwaitsData: true, Error: "put it in /data"}}
			return s, nil
		}
		var shown strings.Builder
		testkit.Check(t, testkit.Must(m.Plan(m.t.Context(), Options{})).Apply(m.t.Context(), &shown))
		if text := shown.String(); !strings.Contains(text, "put it in /data") || strings.Contains(text, "Serving") {
			t.Errorf("setup printed:\n%s\nwant where to put the data, and no address", text)
		}
	})
}

func TestUndoWhileI2pdIsStopped(t *testing.T) {
	onMachine(t, func(m *machine) {
		testkit.Check(t, m.setUp(Options{}))
		m.units[i2pdUnit].active = false
		testkit.Check(t, m.undo())
		m.wantIn(tunnelsConf, blogTunnel)
		if !m.units[i2pdUnit].active {
			t.Error("i2pd is stopped after the undo, so nothing serves the site")
		}
	})
}

func TestSetupPreparesForTheFirstMonth(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.properties = "Restart=no"
		m.clockIsSynchronized = func() bool { return false }
		m.status = func(context.Context, string) (s upprocess.Status, err error) {
			s.Destination, s.Backend.Destination = "b33", "b32"
			return s, nil
		}
		var shown strings.Builder
		plan := testkit.Must(m.Plan(m.t.Context(), Options{}))
		plan.Describe(&shown)
		testkit.Check(t, plan.Apply(m.t.Context(), &shown))
		for _, text := range []string{"clock is not synchronized", "ssh -L 7680:127.0.0.1:7680", "Serving http://b33/"} {
			if !strings.Contains(shown.String(), text) {
				t.Errorf("setup printed:\n%s\nwant %q", &shown, text)
			}
		}
		if strings.Contains(shown.String(), strings.TrimSpace(m.read(pageTokenFile))) {
			t.Error("setup printed the page's token")
		}
		m.wantIn(restartDropIn, "Restart=on-failure")

		m.write(i2pdDir+"/shop.dat", string(testkit.Keys(m.t).Bytes()), 0o640)
		m.write(tunnelsConf, m.read(tunnelsConf)+strings.ReplaceAll(blogTunnel, "blog", "shop"), 0o600)
		testkit.Check(t, m.setUp(Options{}))
		m.wantIn(keysDropIn, "blog.dat", "shop.dat")
	})
}
