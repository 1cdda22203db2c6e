package doctor

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/samvisit"
	"github.com/onelease/onelease/test/testkit"
)

const day = 24 * time.Hour

// planted maps each fault in Table to a function that introduces it into a healthy setup.
var planted = map[string]func(s *setup){
	"node-unreadable":      func(s *setup) { s.cfg.Dir = s.t.TempDir() },
	"state-damaged":        func(s *setup) { s.cfg.State = func() error { return errors.New("raft.db is missing") } },
	"certificate-unusable": func(s *setup) { joined()(s); s.truncate(s.cfg.Dir + "/node.crt") },
	"certificate-expired":  nodeFor(-2*time.Hour, time.Hour),
	"certificate-early":    nodeFor(2*time.Hour, 90*day),
	"certificate-expiring": nodeFor(0, 10*day),
	"keys-unreadable":      func(s *setup) { os.Remove(s.cfg.Keys[0]) },
	"keys-malformed":       func(s *setup) { s.truncate(s.cfg.Keys[0]) },
	"keys-expired":         func(s *setup) { s.cfg.Keys = []string{s.offlineKeys(-time.Hour)} },
	"keys-expiring":        func(s *setup) { s.cfg.Keys = []string{s.offlineKeys(10 * day)} },
	"file-open":            func(s *setup) { os.Chmod(s.cfg.Keys[0], 0o644) },
	"ca-open":              func(s *setup) { joined()(s); os.WriteFile(s.cfg.Dir+"/ca.key", nil, 0o600) },
	"disk-full":            func(s *setup) { s.setSpace(Space{Free: 1 << 20, Inodes: 100}) },
	"disk-low":             func(s *setup) { s.setSpace(Space{Free: 100 << 20, Inodes: 100}) },
	"balancers-away":       func(s *setup) { joined("b1:7660", "b2:7660")(s) },
	"balancer-away":        func(s *setup) { joined("b1:7660", "b2:7660")(s).balancer("b2:7660") },
	"balancer-stranger":    func(s *setup) { joined("b1:7660")(s); s.cluster().balancer("b1:7660") },
	"edge-refused":         withEdge("XfR", true),
	"edge-limited":         withEdge("LR", true),
	"edge-address":         withFixedAddress,
	"edge-exposes":         withFutureFloodfill,
	"edge-clock":           withEdgeAhead(90 * time.Second),
	"edge-drift":           withEdgeAhead(30 * time.Second),
	"edge-rejects":         withEdgeThatHangsUp,
	"edge-down":            withEdge("XR", false),
	"no-publisher":         func(s *setup) { s.cfg.Routers = s.cfg.Routers[:2] },
	"no-member":            func(s *setup) { s.cfg.Routers = s.cfg.Routers[2:] },
	"single-member":        func(s *setup) { s.cfg.Routers = s.cfg.Routers[1:] },
	"both-roles":           func(s *setup) { s.cfg.Routers[2].Member = true },
	"router-twice":         func(s *setup) { s.addAlias("localhost:7654", addrA) },
	"router-refused":       func(s *setup) { s.network.Router("a").Kill() },
	"router-unreachable":   func(s *setup) { s.dials[addrA] = noHost },
	"router-silent":        func(s *setup) { s.network.Router("a").Freeze() },
	"router-sam":           func(s *setup) { s.dials[addrA] = answering(samBridge) },
	"router-http":          func(s *setup) { s.dials[addrA] = console(s) },
	"router-stranger":      func(s *setup) { s.dials[addrA] = answering(func(string) string { return "SSH-2.0-x\r\n" }) },
	"router-password":      func(s *setup) { s.dials[addrA] = stub{refuses: "Authorization failed"}.dial },
	"clock-router":         func(s *setup) { s.stub(stub{ahead: 2 * time.Minute}, addrA) },
	"clock-here":           func(s *setup) { s.stub(stub{ahead: -time.Hour}, addrA, addrB, addrC) },
	"clock-drift":          func(s *setup) { s.stub(stub{ahead: -10 * time.Second}, addrA) },
	"session-refused":      func(s *setup) { s.dials[addrA] = stub{session: i2cp.SessionRefused}.dial },
	"session-invalid":      func(s *setup) { s.dials[addrA] = stub{session: i2cp.SessionInvalid}.dial },
	"session-none":         func(s *setup) { s.dials[addrA] = stub{silent: true}.dial },
	"no-tunnels":           func(s *setup) { s.cfg.Quick = false; s.stub(stub{}, addrA) },
	"option-inverted":      func(s *setup) { s.cfg.Quick = false; s.router("a2", addrA, unknownProfile()) },
	"own-router-down":      oneleaseRouter(admin.Check{Name: "peers"}),
	"own-router-degraded":  oneleaseRouter(admin.Check{Name: "reachability", Advisory: true}),
	"router-loopback":      func(s *setup) { s.router("c2", addrC, simnet.JavaI2P) },
	"netdb-nothing":        func(s *setup) { s.cfg.Life = Running },
	"duplicate":            func(s *setup) { s.cfg.Life = Stopped; s.hostedElsewhere() },
	"no-leader":            func(s *setup) { s.withLeader(errors.New("no leader")); s.cfg.Life = Running; s.cfg.Routers = nil },
	"node-removed":         func(s *setup) { s.withLeader(revoke.ErrRemoved); s.cfg.Routers = nil },
	"site-away": func(s *setup) {
		s.withLeader(errors.New("no site"))
		s.cfg.Life, s.cfg.Site, s.cfg.Routers = Running, s.t.TempDir(), nil
	},
	"no-bbr": func(s *setup) {
		joined("b1:7660")(s).balancer("b1:7660")
		s.cfg.BBR = func() error { return os.ErrNotExist }
	},
	"balancer-down": func(s *setup) {
		s.withLeader(nil)
		s.status.Checks = []rolestatus.CheckResult{{Name: "balancers", Text: "2 of 3 up"}}
	},
	"visit-failed":     visited(visit.Result{Answers: []visit.Answer{{}}}),
	"visit-impossible": visited(visit.Result{Error: "no tunnels"}),
	"lease-silent":     visited(visit.Result{Answers: []visit.Answer{{}, {Answered: true, Status: 200}}}),
	"visit-refused":    visited(visit.Result{Answers: []visit.Answer{{Answered: true, Status: 403}}}),
	"sam-unusable":     visitedThroughSAM(samvisit.Tunnels, false),
	"sam-visit-failed": visitedThroughSAM(samvisit.Reply, false),
	"sam-no-port":      visitedThroughSAM(samvisit.Reply, true),
	"balancer-locked":  failedCheck("locked"),
	"two-voters":       failedCheck("voters"),
	"machines-differ":  failedCheck("settings"),
	"destination-problem": func(s *setup) {
		s.withLeader(nil)
		s.status.Checks = []rolestatus.CheckResult{{Name: "destination blog", Text: "no backend"}}
	},
	"backend-down": func(s *setup) {
		s.withLeader(nil)
		s.status.Backends = []rolestatus.ClusterBackend{{Name: "web", State: "down"}}
	},
	"unreachable":    func(s *setup) { s.withLeader(nil); s.status.Unreachable = "no backend" },
	"access-fails":   func(s *setup) { s.cfg.Access = []string{"missing.access"} },
	"frontend-away":  func(s *setup) { s.withLeader(nil); s.frontends[1].RouterUp = false },
	"duplicate-here": func(s *setup) { s.leases(); s.cfg.Hosted = hosting(true) },
	"leases-strange": func(s *setup) { s.withLeader(nil); s.leases(9, 8) },
	"leases-own":     func(s *setup) { s.withLeader(nil); s.leases(2, 2) },
	"i2cp-open":      func(s *setup) { s.setAddresses("192.0.2.1"); s.dials["192.0.2.1:7654"] = s.dials[addrA] },
	"i2cp-remote":    func(s *setup) { s.cfg.Routers[0].Addr = "192.0.2.9:7654"; s.dials["192.0.2.9:7654"] = s.dials[addrA] },
	"listener-plain": func(s *setup) { s.cfg.Listeners = []Listener{{Addr: "0.0.0.0:7656"}, {Addr: "[::]:7657", TLS: true}} },
}

// TestEveryFaultIsFound checks that each fault in Table is reported when it is planted, and that no
// other fault is.
func TestEveryFaultIsFound(t *testing.T) {
	for _, c := range Table {
		for _, f := range c.Faults {
			t.Run(f.ID, func(t *testing.T) {
				if plant := plantedInService[f.ID]; plant != nil {
					checkFound(t, withService(t, plant), c, f)
					return
				}
				plant := planted[f.ID]
				if plant == nil {
					t.Fatal("no entry in planted for this fault")
				}
				checkFound(t, inSetup(t, plant), c, f)
			})
		}
	}
}

func checkFound(t *testing.T, report Report, c Check, f Fault) {
	t.Helper()
	found := false
	for _, r := range report.Results {
		switch {
		case r.Fault == f.ID:
			found = true
			if r.State != f.State || r.Cure != f.Cure || r.Found == "" || r.Check != c.Name {
				t.Errorf("result = %+v, want state %s, check %s and the hint from Table", r, f.State, c.Name)
			}
		case r.State == Fail || r.State == Warn:
			t.Errorf("unexpected fault %s on %s: %s", r.Fault, r.On, r.Found)
		}
	}
	if !found {
		t.Errorf("planted fault is missing from the results: %+v", report.Results)
	}
}

// TestGuestIsNotTold checks that a leader that withholds the status from a guest is not reported as
// missing.
func TestGuestIsNotTold(t *testing.T) {
	report := inSetup(t, func(s *setup) { s.withLeader(ErrNotTold); s.cfg.Life = Running; s.cfg.Routers = nil })
	for _, r := range report.Results {
		if r.Check == checkCluster && r.State == Unknown && r.Found == ErrNotTold.Error() {
			return
		}
	}
	t.Errorf("results = %+v, want the cluster check unknown with ErrNotTold", report.Results)
}

// TestNothingIsWrong checks that a healthy setup has no faults, and that every applicable check
// runs.
func TestNothingIsWrong(t *testing.T) {
	file := filepath.Join(testkit.SocketDir(t), "router.access")
	access, err := link.KeepAccess(file, link.Unix+file+".sock")
	if err != nil {
		t.Fatal(err)
	}
	ln, err := access.Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	report := inSetup(t, func(s *setup) {
		s.cfg.Access, s.cfg.State = []string{file}, func() error { return nil }
		withEdge("XR", true)(s)
		joined("b1:7660")(s).balancer("b1:7660")
		s.cfg.Quick, s.cfg.Life, s.cfg.Secrets = false, Running, []string{s.write("users", "")}
		s.hostedElsewhere() // indistinguishable from the running site itself
		s.setAddresses("192.0.2.1")
		oneleaseRouter(admin.Check{Name: "peers", OK: true})(s)
		s.withLeader(nil)
		visited(visit.Result{Answers: []visit.Answer{{Answered: true, Status: 200}}})(s)
		s.leases(1, 2, 9) // the unknown tunnel may just have expired
		s.cfg.Routers[1].DontPublish = "auto"
	})
	checked := map[string]bool{}
	for _, r := range report.Results {
		checked[r.Check] = true
		withoutI2CP := r.Check == checkTunnels && filepath.IsAbs(r.On)
		if r.State != OK && r.Check != checkDuplicate && !withoutI2CP {
			t.Errorf("result = %+v, want ok", r)
		}
	}
	for _, c := range Table {
		if !checked[c.Name] && c.Name != checkKeys && c.Name != checkService && c.Name != checkTarget { // see TestHarmlessServices
			t.Errorf("%s was not checked", c.Name)
		}
	}
	if report.Failed+report.Warned > 0 || report.Unknown != 5 {
		t.Errorf("%d failed, %d warned, %d unknown; want only 3 duplicate checks and the tunnels of 2 Onelease routers unknown", report.Failed, report.Warned, report.Unknown)
	}
}

// withLeader simulates a leader with three frontends, which have tunnels 1, 2 and 3. Status
// requests return err.
func (s *setup) withLeader(err error) {
	s.frontends = []rolestatus.ClusterFrontend{
		{Name: "a", Member: true, Attached: true, RouterUp: true, Tunnels: tunnel(1)},
		{Name: "b", Member: true, Attached: true, RouterUp: true, Tunnels: tunnel(2)},
		{Name: "c", Publisher: true, Attached: true, RouterUp: true, Tunnels: tunnel(3)},
	}
	s.cfg.Cluster = func(context.Context) (rolestatus.ClusterStatus, error) {
		s.status.Frontends = s.frontends
		return s.status, err
	}
}

func tunnel(id uint32) []rolestatus.ListedTunnel {
	return []rolestatus.ListedTunnel{{Tunnel: id}}
}

// unknownProfile returns a router profile that matches neither i2pd nor Java I2P, and inverts
// i2cp.dontPublishLeaseSet like i2pd 2.58.
func unknownProfile() simnet.Profile {
	p := simnet.I2PD258
	p.I2CP.Limits = i2cp.BandwidthLimits{}
	return p
}

// leases sets the tunnels that a floodfill reports.
func (s *setup) leases(ids ...uint32) {
	s.cfg.Consoles, s.cfg.Hosted = []string{"127.0.0.1:7070"}, hosting(false)
	s.cfg.Stored = func(context.Context, string, i2p.Hash) (leases []Tunnel, err error) {
		for _, id := range ids {
			leases = append(leases, Tunnel{ID: id})
		}
		return leases, nil
	}
}

// hosting returns a fake web console query that reports whether the router hosts the Destination.
func hosting(hosted bool) func(context.Context, string, i2p.Hash) (bool, error) {
	return func(context.Context, string, i2p.Hash) (bool, error) { return hosted, nil }
}

func (s *setup) truncate(path string) {
	s.t.Helper()
	if err := os.Truncate(path, 100); err != nil {
		s.t.Fatal(err)
	}
}

// offlineKeys returns a key file with a transient key that is valid for lifetime.
func (s *setup) offlineKeys(lifetime time.Duration) string {
	return s.keyFile(func(k *i2p.Keys) {
		transient, err := i2p.GenerateKeys()
		if err != nil {
			s.t.Fatal(err)
		}
		k.Offline, err = i2p.SignOffline(k, transient.Destination.SigningKey(), time.Now().Add(lifetime))
		if err != nil {
			s.t.Fatal(err)
		}
		k.Signing = transient.Signing
	})
}

func (s *setup) setSpace(space Space) {
	s.cfg.Space = func(string) (Space, error) { return space, nil }
}

func (s *setup) setAddresses(hosts ...string) {
	s.cfg.Addresses = func() ([]string, error) { return hosts, nil }
}

// addAlias adds the router at existing a second time, under the address addr.
func (s *setup) addAlias(addr, existing string) {
	s.dials[addr] = s.dials[existing]
	s.cfg.Routers = append(s.cfg.Routers, Router{Name: "again", Addr: addr, Member: true})
}

func (s *setup) stub(b stub, addrs ...string) {
	b.session = i2cp.SessionCreated
	for _, addr := range addrs {
		s.dials[addr] = b.dial
	}
}

// hostedElsewhere hosts the Destination on a stock router on another machine.
func (s *setup) hostedElsewhere() {
	s.t.Helper()
	remote := s.network.NewRemote(simnet.RemoteConfig{Keys: s.keys, Published: true})
	for !remote.Ready() {
		time.Sleep(time.Second)
	}
	for {
		if _, ok := s.network.Lookup(s.keys.Destination.Hash()); ok {
			return
		}
		time.Sleep(time.Second)
	}
}

func noHost(context.Context) (net.Conn, error) { return nil, errors.New("lookup rooter: no such host") }

// samBridge replies like i2pd's SAM bridge, which waits for a complete line.
func samBridge(request string) string {
	if strings.HasPrefix(request, "HELLO VERSION") {
		return "HELLO REPLY RESULT=OK VERSION=3.1\n"
	}
	return ""
}

// console starts a web server.
func console(s *setup) dialFunc {
	listener := memconn.Listen("console")
	server := &http.Server{}
	go server.Serve(listener)
	s.t.Cleanup(func() { server.Close() })
	return listener.Dial
}

func oneleaseRouter(check admin.Check) func(*setup) {
	return func(s *setup) {
		s.cfg.RouterDir = "router"
		s.cfg.Status = func(context.Context) ([]admin.Check, error) {
			return []admin.Check{{Name: "builds", OK: true}, check}, nil
		}
	}
}

// failedCheck returns a fault that makes one of the leader's checks fail.
func failedCheck(name string) func(*setup) {
	return func(s *setup) {
		s.withLeader(nil)
		s.status.Checks = []rolestatus.CheckResult{{Name: name, Text: "planted"}}
	}
}

func visited(r visit.Result) func(*setup) {
	return func(s *setup) {
		s.cfg.Visit = func(context.Context) ([]visit.Result, error) { return []visit.Result{r}, nil }
	}
}
