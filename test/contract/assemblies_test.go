package contract

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/rolestatus"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// A deployment is a running site that uses the hops, tunnels and leases constants. A field is nil
// if the deployment does not support that setting or command.
type deployment struct {
	dest i2p.Destination
	// routersUp reports whether each router is up, as shown to an operator.
	routersUp func() map[string]bool
	// listedLeases returns the number of a router's leases that the status shows as listed in the
	// LeaseSet.
	listedLeases func(router string) uint32
	drain        func(router string, on bool) error // a fast drain
	resolve      func(name string) error
	// hasSubscription is set if resolve can look up the host names in the test network's
	// subscription feed.
	hasSubscription bool
	node            backend.Node
	// options are the options that the LeaseSet must have. If they are set, it must also have
	// exactly one key.
	options i2p.Mapping
	// certDir is the directory of a node whose certificate was due for renewal at startup.
	certDir string
}

// useStatus makes d read router states and lease counts from status, and returns d.
func (d *deployment) useStatus(status func() rolestatus.ClusterStatus) *deployment {
	d.routersUp = func() map[string]bool {
		up := map[string]bool{}
		for _, f := range status().Frontends {
			up[f.Name] = f.RouterUp
		}
		return up
	}
	d.listedLeases = func(router string) (leases uint32) {
		for _, f := range status().Frontends {
			if f.Name == router {
				leases = f.Listed
			}
		}
		return leases
	}
	return d
}

func startNode(t *testing.T, config onelease.Config) (*onelease.Node, *deployment) {
	config.Service, config.Logger, config.Patience = ct.Page(page), cmp.Or(config.Logger, ct.Quiet), time.Second
	node := ct.Must(onelease.Start(config))
	t.Cleanup(func() { node.Close() })
	drain := func(router string, on bool) error {
		if on {
			return assembly.SiteOf(node).DrainFast(router)
		}
		return node.Drain(router, false)
	}
	return node, &deployment{dest: node.Destination(), hasSubscription: len(config.Names.Subscriptions) > 0, node: node, drain: drain, resolve: func(name string) error {
		_, err := node.Lookup(t.Context(), name)
		return err
	}}
}

// deployWithStart deploys a site with onelease.Start.
func deployWithStart(t *testing.T, k *testNetwork) *deployment {
	node, d := startNode(t, onelease.Config{Dir: t.TempDir(), Routers: k.routers, Names: k.names, Policy: balancer.Policy{Hops: hops, Tunnels: tunnels, Leases: leases}})
	return d.useStatus(func() rolestatus.ClusterStatus {
		return rolestatus.ClusterStatusOf(assembly.SiteOf(node).Status().Leader, time.Now())
	})
}

// runInBackground runs a daemon until the test ends.
func runInBackground(t *testing.T, run func(context.Context) error) {
	var wg sync.WaitGroup
	wg.Go(func() { _ = run(t.Context()) }) // may fail, because streams are cut when the routers are killed
	t.Cleanup(wg.Wait)
}

// deployWithUp deploys a site with the daemon that "onelease up" runs.
func deployWithUp(t *testing.T, k *testNetwork) *deployment {
	root, c := t.TempDir(), upprocess.Default()
	ct.Check(os.WriteFile(filepath.Join(root, "index.html"), []byte(page), 0o644))
	c.Dir, c.Embedded, c.Hops, c.Tunnels, c.Leases, c.Logger = t.TempDir(), k.routers, hops, tunnels, leases, ct.Quiet
	c.Services, c.DrainLimit = []serviceset.Service{{Builtin: "site", Settings: tomlconf.Table{"root": root}}}, backend.Duration(time.Second)
	up := ct.Must(upprocess.Start(c))
	runInBackground(t, func(ctx context.Context) error { return up.Run(ctx, context.Background()) })
	d := &deployment{dest: ct.Must(i2p.ReadKeyFile(c.KeptKeys())).Destination, drain: func(router string, on bool) error {
		if on {
			_, err := upprocess.DrainFast(t.Context(), up.Control(), router)
			return err
		}
		_, err := upprocess.Drain(t.Context(), up.Control(), router, true)
		return err
	}}
	return d.useStatus(func() rolestatus.ClusterStatus { return ct.Must(upprocess.Ask(t.Context(), up.Control())).Balancer })
}

// deployCluster returns a function that deploys a cluster whose leader's clock is five minutes
// fast. If separate is set, the frontends are separate nodes; otherwise they run in the backend's
// process.
func deployCluster(separate bool) func(*testing.T, *testNetwork) *deployment {
	return func(t *testing.T, k *testNetwork) *deployment {
		c := ct.New(t, 1, nil)
		c.SetClock("b1", 5*time.Minute)
		policy := &clusterpb.Policy{Hops: hops, Tunnels: tunnels, Leases: leases, HandOverKeys: true}
		ct.Check(ct.Command(c, (*controlplane.Conn).SetPolicy, &clusterpb.SetPolicyRequest{Policy: policy}))
		dir := c.Dir(pki.Backend, "web")
		c.ShortenCertificate(dir)
		config := onelease.Config{Logger: c.Log, Cluster: &onelease.Cluster{Dir: dir, Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return c.LAN.Dial(ctx, "web", address)
		}}}
		for i, r := range k.routers {
			r.Dir = c.Dir(pki.Frontend, r.Name)
			if !separate {
				config.Routers, config.Names = append(config.Routers, r), k.names
			} else if c.AddFrontend(r.Name, k.configureFrontend(i)); r.Member {
				config.Frontends = append(config.Frontends, r.Name+":7670")
			}
		}
		_, d := startNode(t, config)
		d.certDir, d.drain = dir, func(router string, on bool) error {
			return ct.Command(c, (*controlplane.Conn).Drain, &clusterpb.DrainRequest{Frontend: router, Off: !on, Fast: true})
		}
		return d.useStatus(func() rolestatus.ClusterStatus { return rolestatus.ClusterStatusOf(c.Status(), time.Now()) })
	}
}

// deployWithSAM deploys a site as a session on the SAM bridge.
func deployWithSAM(t *testing.T, k *testNetwork) *deployment {
	bridge := ct.Must(samprocess.New(samprocess.Config{Listen: []string{"127.0.0.1:0"}, UDP: samprocess.NoUDP, Embedded: k.routers, Names: assembly.Names(k.names), Logger: ct.Quiet}))
	runInBackground(t, bridge.Run)
	d := &deployment{hasSubscription: true, options: i2p.Mapping{"_smtp._tcp": "0 86400 25"}, routersUp: func() map[string]bool {
		up := map[string]bool{}
		for _, r := range bridge.Watch().Status.(samprocess.Status).Routers {
			up[r.Name] = r.Up
		}
		return up
	}}
	ct.Await(t, "both routers to be up", func() bool { return d.routersUp()[k.routers[0].Name] && d.routersUp()[k.routers[1].Name] })
	command := func(format string, args ...any) error {
		conn := ct.Must(net.Dial("tcp", bridge.Addrs()[0]))
		t.Cleanup(func() { conn.Close() })
		fmt.Fprintf(conn, "HELLO VERSION\n"+format+"\n", args...)
		replies := bufio.NewScanner(conn)
		replies.Scan() // HELLO REPLY
		if !replies.Scan() || !strings.Contains(replies.Text(), "RESULT=OK") {
			return fmt.Errorf("reply = %.200q, want RESULT=OK", replies.Text())
		}
		return nil
	}
	keys := ct.Must(i2p.GenerateKeys())
	ct.Check(command(`SESSION CREATE STYLE=STREAM ID=s DESTINATION=%s inbound.length=%d outbound.length=%[2]d outbound.quantity=%d `+
		`i2cp.leaseSetEncType=4 i2cp.leaseSetOption.0="_smtp._tcp=0 86400 25"`, i2p.Base64.EncodeToString(keys.Bytes()), hops, 2*tunnels))
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, page) }))
	t.Cleanup(web.Close)
	ct.Check(command("STREAM FORWARD ID=s SILENT=true PORT=%d", web.Listener.Addr().(*net.TCPAddr).Port))
	d.dest, d.resolve = keys.Destination, func(name string) error { return command("NAMING LOOKUP NAME=%s", name) }
	return d
}
