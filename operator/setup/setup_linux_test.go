package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

const (
	i2pdConf    = "/etc/i2pd/i2pd.conf"
	i2pdDir     = "/var/lib/i2pd"
	tunnelsConf = i2pdDir + "/tunnels.conf"
	blogTunnel  = "[blog]\n# my blog\ntype = http\nhost = 127.0.0.1\nport = 8080\nkeys = blog.dat\ni2p.streaming.maxConnsPerMinute = 7\n"
	otherTunnel = "\n[irc]\ntype = client\nport = 6668\ndestination = irc.i2p\n\n[chat]\ntype = server\nhost = 127.0.0.1\nport = 5222\nkeys = transient\n"
)

// A machine is a directory tree with Debian's layout, and a model of systemd. It is behind a NAT.
type machine struct {
	*Machine
	t     *testing.T
	keys  *i2p.Keys
	units map[string]*unitState
	calls []string // commands that change a unit
	// properties are further lines of "systemctl show".
	properties string
	// failing is a command that fails once.
	failing  string
	faults   []doctor.Result
	checks   []admin.Check
	overview *rolestatus.Overview
}

// onMachine runs a test on a virtual clock.
func onMachine(t *testing.T, test func(m *machine)) {
	synctest.Test(t, func(t *testing.T) { test(newMachine(t)) })
}

func newMachine(t *testing.T) *machine {
	self := owner{os.Getuid(), os.Getgid()}
	m := &machine{t: t, keys: testkit.Keys(t), units: map[string]*unitState{i2pdUnit: {active: true, pid: 1}, siteUnit: {}, addressUnit: {}}}
	m.Machine = &Machine{
		root: t.TempDir(), admin: self, service: self, systemctl: m.runSystemctl,
		siteLog:             func(context.Context, time.Time) string { return "" },
		listen:              func(string) error { return nil },
		dial:                func(context.Context, string, string) error { return nil },
		unitMay:             func(context.Context, string, string, []string) bool { return true },
		clockIsSynchronized: func() bool { return true },
		readEdge:            func(int) (*edgedir.Edge, error) { return edgedir.Read(m.path(i2pdDir)) },
		addresses:           m.addressesBehindNAT,
		doctor:              func(context.Context, doctor.Config) doctor.Report { return doctor.Report{Results: m.faults} },
		report:              func(context.Context, string) (admin.Report, error) { return admin.Report{Checks: m.checks}, nil },
		status: func(context.Context, string) (upprocess.Status, error) {
			return upprocess.Status{Overview: m.overview}, nil
		},
	}
	info := edgetest.WriteDir(t, func(ri *i2p.RouterInfo) {
		ri.Addresses[0].Options["host"], ri.Addresses[0].Options["port"] = "91.1.1.2", "12345"
	})
	m.write(i2pdDir+"/router.info", string(testkit.Must(os.ReadFile(info+"/router.info"))), 0o600)
	m.write(i2pdDir+"/blog.dat", string(m.keys.Bytes()), 0o640)
	m.write(tunnelsConf, blogTunnel+otherTunnel, 0o600)
	m.write(i2pdConf, "## Debian's comment\n# bandwidth = L\nshare = 50 # mine\n[limits]\n# transittunnels = 5000\n", 0o644)
	testkit.Check(t, os.Symlink(m.path(i2pdConf), m.path(i2pdDir+"/i2pd.conf")))
	for _, dir := range []string{etcDir, "/etc/systemd/system"} {
		testkit.Check(t, os.MkdirAll(m.path(dir), 0o755))
	}
	m.installPrograms()
	return m
}

func (m *machine) installPrograms() {
	m.write("/usr/bin/ip", "", 0o755)
	m.write("/usr/sbin/nft", "", 0o755)
}

func (m *machine) addressesBehindNAT() ([]netip.Addr, error) {
	all := []netip.Addr{netip.MustParseAddr("192.168.1.5")}
	if m.units[addressUnit].active {
		all = append(all, netip.MustParseAddr("22.3.4.5"))
	}
	return all, nil
}

func (m *machine) write(name, content string, mode fs.FileMode) {
	testkit.Check(m.t, os.Chmod(testkit.WriteFile(m.t, m.path(name), content, mode), mode))
}

func (m *machine) read(name string) string { return string(testkit.Must(os.ReadFile(m.path(name)))) }

func (m *machine) runSystemctl(_ context.Context, args ...string) (string, error) {
	unit, command := m.units[args[len(args)-1]], strings.Join(args, " ")
	switch args[0] {
	case "show":
		active := map[bool]string{true: "active", false: "inactive"}[unit.active]
		enabled := map[bool]string{true: "enabled", false: "disabled"}[unit.enabled]
		return fmt.Sprintf("ActiveState=%s\nUnitFileState=%s\nMainPID=%d\nUMask=%04o\nLimitNOFILESoft=%d\nMemoryMax=%d\n%s",
			active, enabled, unit.pid, unit.umask, unit.openFiles, unit.memory, m.properties), nil
	case "reset-failed":
		return "", nil
	case "start", "restart", "stop":
		unit.active = args[0] != "stop" && command != m.failing
	case "enable", "disable":
		unit.enabled = args[0] == "enable"
		unit.active = unit.active && args[1] != "--now"
	}
	m.calls = append(m.calls, command)
	if command == m.failing {
		m.failing = ""
		return "", errors.New("planted failure")
	}
	return "", nil
}

// state returns the content and mode of each file, and the state of each unit.
func (m *machine) state() map[string]string {
	all := map[string]string{}
	testkit.Check(m.t, filepath.Walk(m.root, func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && !strings.Contains(path, lockDir) {
			content, _ := os.ReadFile(path) // a link may lead nowhere
			all[strings.TrimPrefix(path, m.root)] = info.Mode().String() + " " + string(content)
		}
		return err
	}))
	for name, unit := range m.units {
		all[name] = fmt.Sprint(*unit)
	}
	return all
}

func (m *machine) wantState(want map[string]string, when string) {
	m.t.Helper()
	got := m.state()
	for name := range maps.Keys(got) {
		if got[name] != want[name] {
			m.t.Errorf("%s, %s = %q, want %q", when, name, got[name], want[name])
		}
	}
	if len(got) != len(want) {
		m.t.Errorf("%s, the machine has %q, want %q", when, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

func (m *machine) setUp(o Options) error {
	plan, err := m.Plan(m.t.Context(), o)
	if err != nil {
		return err
	}
	return plan.Apply(m.t.Context(), io.Discard)
}

func (m *machine) undo(drop ...string) error {
	plan, err := m.PlanUndo(m.t.Context(), drop...)
	if err != nil {
		return err
	}
	return plan.Apply(m.t.Context(), io.Discard)
}

func (m *machine) wantIn(name string, texts ...string) {
	m.t.Helper()
	for _, text := range texts {
		if content := m.read(name); !strings.Contains(content, text) {
			m.t.Errorf("%s = %q, want it to contain %q", name, content, text)
		}
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("error = %v, want one with %q", err, text)
	}
}

func TestTakeover(t *testing.T) {
	onMachine(t, func(m *machine) {
		before := m.state()
		plan := testkit.Must(m.Plan(m.t.Context(), Options{}))
		var shown strings.Builder
		plan.Describe(&shown)
		m.wantState(before, "after planning")
		for _, text := range []string{"- share = 50", "+ port = 12345", "comment out [blog]", "[chat] stays", "restart i2pd", "metered"} {
			if !strings.Contains(shown.String(), text) {
				t.Errorf("the plan is:\n%s\nwant it to show %q", &shown, text)
			}
		}

		testkit.Check(t, plan.Apply(m.t.Context(), io.Discard))
		m.wantIn(i2pdConf, "## Debian's comment", "bandwidth = X", "\nshare = 100")
		m.wantIn(tunnelsConf, "#onelease# [blog]\n# my blog\n#onelease# type", otherTunnel)
		m.wantIn(configFile, `name = "blog"`, m.path(i2pdDir))
		m.wantIn(keysDropIn, "blog.dat")
		m.wantIn(addressDropIn, addressUnit)
		after := m.state()
		for name, want := range map[string]string{
			i2pdConf + backupSuffix: before[i2pdConf], tunnelsConf + backupSuffix: before[tunnelsConf],
			etcDir + "/blog.dat": "-rw------- " + string(m.keys.Bytes()), tunnelsConf: "-rw------- ", i2pdConf: "-rw-r--r-- ",
			i2pdDir + "/i2pd.conf": "L", i2pdDir + "/router.info": "-rw-r----- ",
		} {
			if !strings.HasPrefix(after[name], want) {
				t.Errorf("%s = %.60q, want %.60q", name, after[name], want)
			}
		}
		if site := m.units[siteUnit]; !site.active || !site.enabled || !m.units[addressUnit].active {
			t.Errorf("commands = %q, want the site and the address started, and the site enabled", m.calls)
		}

		m.calls = nil
		testkit.Check(t, m.setUp(Options{}))
		m.wantState(after, "after a second run")
		if len(m.calls) > 0 {
			t.Errorf("a second run called %q, want nothing", m.calls)
		}
		testkit.Check(t, m.setUp(Options{Cluster: "10.0.0.1:7660"}))
		m.wantIn(configFile, `cluster = "10.0.0.1:7660"`)
		if want := []string{"daemon-reload", "restart " + siteUnit}; !slices.Equal(m.calls, want) {
			t.Errorf("--cluster called %q, want %q", m.calls, want)
		}
	})
}

func TestFailureRestores(t *testing.T) {
	for name, plant := range map[string]func(*machine){
		"i2pd does not start":     func(m *machine) { m.failing = "restart " + i2pdUnit },
		"no address":              func(m *machine) { m.failing = "start " + addressUnit },
		"no handshake":            func(m *machine) { m.faults = []doctor.Result{{State: doctor.Fail}} },
		"the unit does not start": func(m *machine) { m.failing = "restart " + siteUnit },
		"the site is not served":  func(m *machine) { m.checks = []admin.Check{{Name: "tunnels"}} },
		"the unit has no edge":    func(m *machine) { m.checks = []admin.Check{{Name: "edge a", Advisory: true}} },
	} {
		onMachine(t, func(m *machine) {
			plant(m)
			before := m.state()
			wantError(t, m.setUp(Options{}), "are restored")
			m.wantState(before, name)
		})
	}
}

func TestInterruptRestores(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.checks = []admin.Check{{Name: "tunnels"}}
		before := m.state()
		ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
		defer cancel()
		wantError(t, testkit.Must(m.Plan(ctx, Options{})).Apply(ctx, io.Discard), "interrupted")
		m.wantState(before, "after an interrupt")
	})
}

func TestEditAfterPlanIsKept(t *testing.T) {
	onMachine(t, func(m *machine) {
		plan := testkit.Must(m.Plan(m.t.Context(), Options{}))
		m.write(tunnelsConf, blogTunnel, 0o600)
		before := m.state()
		wantError(t, plan.Apply(m.t.Context(), io.Discard), "has changed since")
		m.wantState(before, "after a refused edit")
	})
}

func TestUndo(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.write(i2pdConf, "floodfill = true\n"+m.read(i2pdConf), 0o644)
		conf, tunnels := m.read(i2pdConf), m.read(tunnelsConf)
		testkit.Check(t, m.setUp(Options{Cluster: "10.0.0.1:7660"}))
		const later = "# a later edit\n"
		m.write(i2pdConf, m.read(i2pdConf)+later, 0o644)
		saved := edgetest.WriteDir(m.t, func(ri *i2p.RouterInfo) { ri.Options["caps"] = edgedir.HiddenCaps })
		m.write(i2pdDir+"/netDb/rA/ours.dat", string(testkit.Must(os.ReadFile(saved+"/router.info"))), 0o640)

		m.overview = &rolestatus.Overview{Leader: "west", Machines: []rolestatus.Machine{{Self: true, State: rolestatus.StateUp}, {Name: "west", State: rolestatus.StateUp}}}
		wantError(t, m.undo(), "on west")
		m.overview = nil
		testkit.Check(t, m.undo())
		if m.read(i2pdConf) != conf+later || m.read(tunnelsConf) != tunnels {
			t.Errorf("after the undo, the files are %q and %q, want %q and %q", m.read(i2pdConf), m.read(tunnelsConf), conf+later, tunnels)
		}
		for name := range m.state() {
			if strings.HasPrefix(name, "/etc/systemd") || strings.HasSuffix(name, "ours.dat") || strings.HasSuffix(name, backupSuffix+".2") {
				t.Errorf("%s outlives the undo", name)
			}
		}
		if *m.units[siteUnit] != (unitState{}) || m.units[addressUnit].active || !m.units[i2pdUnit].active {
			t.Errorf("commands = %q, want only i2pd running", m.calls)
		}
		if !testkit.Must(m.PlanUndo(m.t.Context())).Empty() {
			t.Error("a second undo has changes, want none")
		}
		testkit.Check(t, m.setUp(Options{}))
		m.wantIn(tunnelsConf, "#onelease# [blog]")
	})
}

func TestNewSiteLeavesTunnels(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.units[i2pdUnit].umask = 0o077
		o := Options{Proxy: "http://127.0.0.1:81"}
		m.checks = []admin.Check{{Name: "service proxy"}}
		wantError(t, m.setUp(o), "not ready")
		m.wantIn(tunnelsConf, blogTunnel)
		m.wantIn(configFile, o.Proxy)
		m.wantIn(umaskDropIn, "UMask=0027")
		if !testkit.Must(m.Plan(m.t.Context(), o)).Empty() {
			t.Error("a second plan has changes, want none")
		}
		wantError(t, m.setUp(Options{Proxy: "http://127.0.0.1:82"}), "does not serve")
	})
}

func TestPrivateTunnel(t *testing.T) {
	onMachine(t, func(m *machine) {
		key := blind.NewKey().Base64()
		m.write(tunnelsConf, blogTunnel+"i2cp.leaseSetType = 5\ni2cp.leaseSetAuthType = 2\ni2cp.leaseSetClient.psk.1 = alice:"+key+"\n", 0o600)
		testkit.Check(t, m.setUp(Options{}))
		m.wantIn(configFile, `private = "psk"`, "blog.clients")
		m.wantIn(etcDir+"/blog.clients", "alice "+key)
	})
}

func TestRefusals(t *testing.T) {
	for want, plant := range map[string]func(*machine, *Options){
		"is not running":          func(m *machine, _ *Options) { m.units[i2pdUnit].active = false },
		"found no configuration":  func(m *machine, _ *Options) { testkit.Check(t, os.Remove(m.path(i2pdConf))) },
		"ntcp2.proxy":             func(m *machine, _ *Options) { m.write(i2pdConf, "ntcp2.proxy = socks://127.0.0.1:9050\n", 0o644) },
		"address4":                func(m *machine, _ *Options) { m.write(i2pdConf, "address4 = 192.168.1.5\n", 0o644) },
		"no server tunnel":        func(m *machine, _ *Options) { m.write(tunnelsConf, otherTunnel, 0o600) },
		"i2cp.leaseSetAuthType":   func(m *machine, _ *Options) { m.write(tunnelsConf, blogTunnel+"i2cp.leaseSetAuthType = 2\n", 0o600) },
		"is not the key of":       func(m *machine, _ *Options) { m.write(etcDir+"/blog.dat", "another key", 0o600) },
		"does not use":            func(m *machine, _ *Options) { m.write(configFile, "dir = \"x\"\n", 0o640) },
		"requires --cluster":      func(_ *machine, o *Options) { o.Name = "east" },
		"no tunnel has that name": func(_ *machine, o *Options) { o.Skip = []string{"blgo"} },
		"cannot share one": func(m *machine, o *Options) {
			m.write(tunnelsConf, blogTunnel+"[ssh]\ntype = server\nhost = 127.0.0.1\nport = 22\nkeys = blog.dat\n", 0o600)
			o.Skip = []string{"ssh"}
		},
	} {
		onMachine(t, func(m *machine) {
			var o Options
			plant(m, &o)
			before := m.state()
			wantError(t, m.setUp(o), want)
			m.wantState(before, want)
		})
	}
}

// TestJoin checks that a machine takes the first one's sites with their limits, and stops its own tunnel
// with the same key.
func TestJoin(t *testing.T) {
	onMachine(t, func(first *machine) {
		testkit.Check(t, first.setUp(Options{Cluster: "10.0.0.1:7660", Name: "east"}))
		id := pki.NewCluster()
		ca := testkit.Must(pki.NewCA(id))
		token := testkit.Must(ca.NewToken(pki.Identity{Cluster: id, Role: pki.Machine, Name: "node"}, []string{"10.0.0.1:7660"}, time.Now().Add(time.Hour))).Text()
		m := newMachine(first.t)
		m.write(i2pdDir+"/blog.dat", string(first.keys.Bytes()), 0o640)
		m.write("/invitation", string(testkit.Must(json.Marshal(invitation{Token: token, Addresses: []string{first.keys.Destination.Base32()}, Config: first.read(configFile)}))), 0o600)
		m.write("/token", token, 0o600)
		wantError(t, m.setUp(Options{Cluster: "10.0.0.2:7660", Join: m.path("/token")}), "does not say what to serve")

		o := Options{Cluster: "10.0.0.2:7660", Join: m.path("/invitation")}
		var shown strings.Builder
		testkit.Must(m.Plan(m.t.Context(), o)).Describe(&shown)
		if pki.HasToken(shown.String()) {
			t.Error("the plan shows the token")
		}
		testkit.Check(t, m.setUp(o))
		m.wantIn(configFile, `cluster = "10.0.0.2:7660"`, "join = ", `name = "blog"`, " = 7\n", `edge = "`+m.path(i2pdDir))
		m.wantIn(tunnelsConf, "#onelease# [blog]")
		if config := m.read(configFile); testkit.Mentions(config, "east") || strings.Contains(config, `"`+first.path(i2pdDir)) {
			t.Errorf("configuration = %q, want nothing that is local to the first machine", config)
		}
		if _, kept := m.state()[tokenFile]; kept {
			t.Error("the token outlives the join")
		}

		time.Sleep(2 * time.Hour)
		wantError(t, m.setUp(o), "has expired")
		testkit.Check(t, os.MkdirAll(m.path(stateDir), 0o700))
		member := nodedir.Info{Cluster: id, Role: "balancer", Name: "west", Destination: first.keys.Destination.Base64()}
		testkit.Check(t, member.Write(m.path(stateDir)))
		if !testkit.Must(m.Plan(m.t.Context(), o)).Empty() {
			t.Error("the plan of a member has changes, want none")
		}
		member.Cluster = pki.NewCluster()
		testkit.Check(t, member.Write(m.path(stateDir)))
		wantError(t, m.setUp(o), "another cluster")
	})
}

func TestOutputHasNoPublicAddress(t *testing.T) {
	onMachine(t, func(m *machine) {
		const public = "91.1.1.2"
		m.checks = []admin.Check{{Name: "majority", Text: "cannot reach " + public}}
		plan := testkit.Must(m.Plan(m.t.Context(), Options{Cluster: public + ":7660"}))

		var out strings.Builder
		plan.Describe(&out)
		wantError(t, plan.Apply(m.t.Context(), &out), "not ready")
		if text := out.String(); strings.Contains(text, public) || strings.Count(text, "public-ip-") != 2 {
			t.Errorf("output:\n%s\nwant two pseudonyms instead of %s", text, public)
		}
	})
}
