package stock

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"time"

	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/testkit"
)

// startCluster starts a balancer, and a frontend for each serving router, but no publisher.
func (o *operatorFixture) startCluster() {
	o.t.Helper()
	if err := os.WriteFile(o.path("identity"), []byte(ageIdentity), 0o600); err != nil {
		o.t.Fatal(err)
	}
	sealed := []string{"--dir", o.path("b1"), "--identity-file", o.path("identity")}
	o.mustRun("", append([]string{"cluster", "init", "--name", "b1", "--address", testkit.ReserveAddr(o.t), "--keys", o.path("site.dat")}, sealed...)...)
	o.start(append([]string{"balancer"}, sealed...)...)
	o.until(20*time.Second, "a leader to be elected", func() bool { return o.run("status", "--dir", o.path("b1")).code == 0 })
	for _, name := range []string{"a", "b", "c"} {
		token := o.mustRun("", "cluster", "invite", "--dir", o.path("b1"), "--role", "frontend", "--name", name)
		o.mustRun(token, "cluster", "join", "--dir", o.path(name))
	}
	o.sam = map[string]string{"a": testkit.ReserveAddr(o.t), "b": testkit.ReserveAddr(o.t)}
	o.startFrontends(o.actualQuirk(), "a", "b")
	o.mustRun(o.mustRun("", "cluster", "invite", "--dir", o.path("b1"), "--role", "backend", "--name", "web"), "cluster", "join", "--dir", o.path("web"))
	o.start("backend", "--dir", o.path("web"), "--frontend", "a="+o.sam["a"], "--frontend", "b="+o.sam["b"], "--builtin", "echo")
}

// ageIdentity encrypts keys quickly, unlike a passphrase.
const ageIdentity = "AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU\n"

// startFrontends starts the named frontends with the given --dont-publish setting.
func (o *operatorFixture) startFrontends(quirk string, names ...string) {
	o.t.Helper()
	for _, name := range names {
		number := map[string]int{"a": operatorMember, "b": operatorOther, "c": operatorPublish}[name]
		role := map[bool]string{true: "--publisher", false: "--sam=" + o.sam[name]}[name == "c"]
		o.frontends[name] = o.start("frontend", "--dir", o.path(name), "--router", o.net.Router(number).I2CPAddr(), role, "--dont-publish", quirk)
	}
}

func (o *operatorFixture) startPublisher() { o.startFrontends(o.actualQuirk(), "c") }

// diagnoseRunningCluster runs doctor on the running cluster, using the balancer's directory.
func (o *operatorFixture) diagnoseRunningCluster(args ...string) *diagnosis {
	o.t.Helper()
	return o.doctor(append([]string{"--quick", "--running", "--dir=" + o.path("b1")}, args...)...)
}

// checkNoPublisher checks the diagnosis for healthy serving routers without a publisher.
func (o *operatorFixture) checkNoPublisher() {
	var d *diagnosis
	o.until(time.Minute, "both serving routers to attach", func() bool {
		d = o.diagnoseRunningCluster(o.routerFlag("a", operatorMember, "member"))
		return !d.has("frontend-away", "a") && !d.has("frontend-away", "b")
	})
	d.wantFault("no-publisher", "", "Give one the role publisher")
	d.wantFault("netdb-nothing", "a", "check that a publisher has its session")
}

// checkRunning waits until doctor finds no fault, and verifies that it has run all checks.
func (o *operatorFixture) checkRunning() {
	args := append(o.consoleFlags(), o.routerFlags(o.actualQuirk())...)
	var d *diagnosis
	// After the lookups that failed without a publisher, the leader looks up the Destination only
	// once a minute. Its next lookup may come before the first publication.
	o.until(3*time.Minute, "a LeaseSet with both serving routers in the netDB", func() bool {
		d = o.diagnoseRunningCluster(args...)
		return d.Failed == 0 && d.passed("leases")
	})
	d.wantHealthy("node", "certificate", "files", "disk", "cluster", "roles", "router", "clock", "session", "netdb", "leases", "duplicate", "ports")
}

// A lookupOutput holds the parts of the lookup command's output that the test checks.
type lookupOutput struct {
	Routers    []struct{ Result string }
	Floodfills []struct {
		LeaseSet *struct{ Leases []struct{ Frontend string } }
	}
	Cluster struct {
		Ours    bool
		Strange int
	}
}

func (o *operatorFixture) lookup(want int, args ...string) (l lookupOutput) {
	o.t.Helper()
	r := o.run(append([]string{"lookup", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(r.out), &l); err != nil || r.code != want {
		o.t.Errorf("lookup %s: exit code %d, want %d, %v: %s%s", strings.Join(args, " "), r.code, want, err, r.out, r.stderr)
	}
	o.t.Logf("lookup of %s: exit code %d after %.1f s", args[0], r.code, r.took.Seconds())
	return l
}

// checkLookup looks up the site through one of its own routers and through an unrelated one, and
// checks that the leases belong to both serving routers.
func (o *operatorFixture) checkLookup() {
	args := append(o.consoleFlags(), "--dir="+o.path("b1"), "--router="+o.net.Router(operatorMember).I2CPAddr(), "--router="+o.net.Router(portsRouter).I2CPAddr())
	// A floodfill that missed the newest LeaseSet keeps the previous one until it expires, after
	// 150 s.
	o.until(3*time.Minute, "only the serving routers' leases at all floodfills", func() bool {
		l := o.lookup(0, append([]string{o.site.Destination.Base32()}, args...)...)
		owners := map[string]int{}
		for _, f := range l.Floodfills {
			if f.LeaseSet == nil {
				continue
			}
			for _, lease := range f.LeaseSet.Leases {
				owners[lease.Frontend]++
			}
		}
		return l.Routers[0].Result == "found" && l.Routers[1].Result == "found" && l.Cluster.Ours && l.Cluster.Strange == 0 && owners["a"] > 0 && owners["b"] > 0 && len(owners) == 2
	})
}

// checkLookupNothing looks up a Destination that does not exist, and one whose stock router has
// been killed. The latter's leases stay in the netDB until they expire, and belong to no frontend.
func (o *operatorFixture) checkLookupNothing() {
	router := "--router=" + o.net.Router(portsRouter).I2CPAddr()
	if l := o.lookup(1, testkit.Keys(o.t).Destination.Base32(), router); l.Routers[0].Result != "not_found" {
		o.t.Errorf("lookup of an unknown Destination = %+v, want not_found", l)
	}
	args := append(o.consoleFlags(), "--dir="+o.path("b1"), router)
	if l := o.lookup(0, append([]string{o.taken.Destination.Base64()}, args...)...); l.Cluster.Ours || l.Cluster.Strange == 0 {
		o.t.Errorf("lookup of another Destination = %+v, want leases that are not the cluster's", l)
	}
}

// checkStranger opens a SAM session with the site's keys on another router. Its leases are visible
// only while they are newer than the site's, which may never happen.
func (o *operatorFixture) checkStranger() {
	r := o.net.Router(visitorRouters[0])
	closed := make(chan error, 1)
	ctx, cancel := context.WithCancel(o.t.Context())
	go func() {
		stranger, err := samclient.Open(ctx, r.SAMAddr(), samclient.Options{
			PrivateKey: o.site.Base64(), Params: []string{"inbound.length=1", "outbound.length=0", "i2cp.leaseSetEncType=4"},
		})
		if err == nil {
			<-ctx.Done()
			err = stranger.Close()
		}
		closed <- err
	}()
	var d *diagnosis
	strange := false
	o.until(30*time.Second, "doctor to find the SAM session with the same key", func() bool {
		d = o.diagnoseRunningCluster(append(o.consoleFlags(), "--console="+r.HTTPAddr())...)
		strange = strange || d.hasAnywhere("leases-strange")
		return d.has("duplicate-here", r.HTTPAddr())
	})
	d.wantFault("duplicate-here", r.HTTPAddr(), "tunnels.conf")
	o.t.Logf("the other session's leases were seen: %v", strange)
	cancel()
	<-closed
}

// checkWrongSetting starts all frontends with the wrong --dont-publish setting. They follow the
// router's version instead, so no serving router publishes its own leases.
func (o *operatorFixture) checkWrongSetting() {
	for _, name := range []string{"a", "b", "c"} {
		o.frontends[name].stop()
	}
	o.startFrontends(o.oppositeQuirk(), "a", "b", "c")
	args := o.consoleFlags()
	// One serving router has its tunnels first, and is the only one in the netDB for a few seconds.
	o.until(4*time.Minute, "the serving routers' new leases in the netDB", func() bool {
		d := o.diagnoseRunningCluster(args...)
		return d.passed("leases") && !d.hasAnywhere("leases-own")
	})
	for began := time.Now(); time.Since(began) < 30*time.Second; time.Sleep(time.Second) {
		if d := o.diagnoseRunningCluster(args...); d.hasAnywhere("leases-own") {
			o.t.Errorf("a serving router publishes its own leases: %s", d.out)
			return
		}
	}
}

// checkMemberAway kills a serving router, and checks the diagnosis.
func (o *operatorFixture) checkMemberAway() {
	var d *diagnosis
	o.until(time.Minute, "router a to serve again", func() bool {
		d = o.diagnoseRunningCluster()
		return !d.has("frontend-away", "a")
	})
	o.net.Router(operatorMember).Kill()
	o.until(30*time.Second, "doctor to report the loss of router a", func() bool {
		d = o.diagnoseRunningCluster(o.routerFlag("a", operatorMember, "member"))
		return d.has("frontend-away", "a")
	})
	d.wantFault("frontend-away", "a", "Check its router")
	d.wantFault("router-refused", "a", "Start the router")
}
