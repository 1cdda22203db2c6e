package main

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/operator/lookup"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// routerOn starts a network with zzz.i2p in its address book, and returns the loopback I2CP address
// of one of its routers.
func routerOn(t *testing.T, profile simnet.Profile) (addr string, network *embedded.Network) {
	t.Helper()
	network = embedded.Start(embedded.Config{Names: []string{"zzz.i2p"}, Profile: profile})
	t.Cleanup(network.Close)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go network.Router("member-1").ServeI2CP(ln)
	return ln.Addr().String(), network
}

// lookUp repeats the lookup command until it succeeds, because publishing a LeaseSet takes about a
// second.
func lookUp(t *testing.T, args ...string) (v lookupView) {
	t.Helper()
	testkit.Until(t, "lookup succeeds with "+strings.Join(args, " "), func() bool {
		r := runInProcess(t.Context(), "", append([]string{"lookup", "--json", "--timeout", "10s"}, args...)...)
		v = decode[lookupView](t, r.stdout)
		return r.code == 0
	})
	return v
}

// TestLookup queries an i2pd router, which does not report options, a Java router, which does, and
// an unreachable router. It checks that the Destination is found by each form of its name.
func TestLookup(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	i2pd, network := routerOn(t, simnet.I2PD258)
	java, _ := routerOn(t, simnet.JavaI2P)
	hash, _ := network.Resolve("zzz.i2p")
	unreachable := testkit.ReserveAddr(t)
	v := lookUp(t, "zzz.i2p", "--router", i2pd, "--router", unreachable)
	if v.Address != hash.Base32() || v.Routers[0].Result != lookup.Found || v.Routers[0].Options != nil || v.Routers[1].Result != lookup.Failed {
		t.Errorf("lookup = %+v, want it found without options by i2pd, and a failure for the unreachable router", v)
	}
	if dest, err := i2p.ParseDestinationBase64(v.Destination); err != nil || dest.Hash() != hash {
		t.Errorf("Destination %q does not match the address: %v", v.Destination, err)
	}
	for _, name := range []string{hash.Base32(), strings.ToUpper(strings.TrimSuffix(hash.Base32(), ".b32.i2p")), v.Destination, " http://" + hash.Base32() + "/index.html"} {
		// A Destination in base64 may begin with a hyphen.
		if again := lookUp(t, "--router", i2pd, "--", name); again.Destination != v.Destination || again.Name != hash.Base32() {
			t.Errorf("lookup of %.60s = %+v, want the same Destination", name, again)
		}
	}
	if v := lookUp(t, "zzz.i2p", "--router", java); v.Routers[0].Options == nil || v.Address == "" {
		t.Errorf("lookup on the Java router = %+v, want an address and options", v)
	}
	r := runInProcess(t.Context(), "", "lookup", "zzz.i2p", "--router", i2pd, "--router", unreachable)
	for _, want := range []string{hash.Base32() + ", EdDSA", i2pd, "not reported", unreachable + ": router cannot be reached"} {
		if !strings.Contains(r.stdout, want) {
			t.Errorf("lookup output does not contain %q:\n%s", want, r.stdout)
		}
	}
}

func TestLookupNothing(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	i2pd, _ := routerOn(t, simnet.I2PD258)
	for _, name := range []string{"nobody.i2p", goldenB32} {
		r := runInProcess(t.Context(), "", "lookup", name, "--router", i2pd, "--router", testkit.ReserveAddr(t), "--timeout", testkit.HangLimit.String(), "--json")
		if v := decode[lookupView](t, r.stdout); r.code != exitFailed || v.Routers[0].Result != lookup.NotFound || !strings.Contains(r.stderr, "not published") {
			t.Errorf("lookup of %s = %+v, want not found", name, r)
		}
	}
	if r := runInProcess(t.Context(), "", "lookup", goldenB32, "--router", testkit.ReserveAddr(t)); r.code != exitFailed || !strings.Contains(r.stderr, "[i2cp]") {
		t.Errorf("lookup without a router = %+v, want a failure with a hint about I2CP", r)
	}
}

// console starts a mock floodfill web console that serves page, and returns its address.
func console(t *testing.T, status int, page string) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, page)
	}))
	t.Cleanup(server.Close)
	return strings.TrimPrefix(server.URL, "http://")
}

// TestLookupInConsole checks lookup against a page saved from a real floodfill.
func TestLookupInConsole(t *testing.T) {
	page, err := os.ReadFile("../../operator/webconsole/testdata/leasesets-2.45.1.html")
	if err != nil {
		t.Fatal(err)
	}
	const b32 = "bwk74xv3r4pngumhsyhl7cee55lvq3chvju6qypmd5zydmffgvqa.b32.i2p"
	consoles := []string{
		console(t, 200, string(page)), console(t, 200, "<b>LeaseSets:</b> 0<br>"), console(t, 200, "<b>LeaseSets:</b> not floodfill.<br>"), console(t, 401, ""),
	}
	args := []string{"lookup", b32, "--router", testkit.ReserveAddr(t)}
	for _, addr := range consoles {
		args = append(args, "--console", addr)
	}
	r := runInProcess(t.Context(), "", args...)
	for _, want := range []string{"LeaseSet2 of 1 lease, expired", "oM2ZmraKspSInp~gozS51j7zpV22N0fZQ0DmmKtwCTQ=", "421657795", "not stored here", "not a floodfill", "strictheaders"} {
		if r.code != 0 || !strings.Contains(r.stdout, want) {
			t.Errorf("lookup in the consoles: want success with %q, got %+v", want, r)
		}
	}
	v := decode[lookupView](t, runInProcess(t.Context(), "", append(args, "--json")...).stdout)
	if ls := v.Floodfills[0].LeaseSet; ls == nil || !ls.Valid || len(ls.Leases) != 1 || ls.Leases[0].Tunnel != 421657795 || v.Cluster != nil {
		t.Fatalf("lookup = %+v, want a valid LeaseSet with tunnel 421657795 and no cluster", v)
	}
	stored := v.Floodfills[0].LeaseSet.Leases[0]
	ours := &lookup.ClusterTunnels{Address: b32, Frontends: map[lookup.Tunnel]string{{Gateway: stored.Gateway, ID: stored.Tunnel}: "router-1"}}
	check := func(cluster *lookup.ClusterTunnels, frontend, want string) {
		t.Helper()
		v := v
		v.Floodfills = slices.Clone(v.Floodfills)
		lease := &v.Floodfills[0].LeaseSet.Leases[0]
		v.MatchTunnels(cluster)
		if got := describeCluster(v.Cluster); lease.Frontend != frontend || !strings.Contains(got, want) {
			t.Errorf("frontend = %q, description = %q; want %q and %q", lease.Frontend, got, frontend, want)
		}
	}
	check(ours, "router-1", "serves this Destination")
	check(&lookup.ClusterTunnels{Address: b32}, "", "the netDB has 1 lease matching none of its frontends: it can lag behind")
	check(&lookup.ClusterTunnels{Address: goldenB32}, "", "a different Destination, "+goldenB32)
}

// wantLookup checks that lookup finds the site and attributes its leases in the netDB to its
// frontend.
func (d *deployment) wantLookup() {
	d.t.Helper()
	hash, err := i2p.ParseBase32(d.b32)
	if err != nil {
		d.t.Fatal(err)
	}
	testkit.Until(d.t, "all leases in the netDB belong to a frontend", func() bool {
		raw, _ := d.network.Lookup(hash)
		addr := console(d.t, 200, consolePage(d.t, raw))
		v := lookUp(d.t, append(d.access("b1"), d.b32, "--router", d.i2cp, "--console", addr)...)
		if ls := v.Floodfills[0].LeaseSet; !v.Cluster.Ours || ls == nil || len(ls.Leases) == 0 || v.Cluster.Strange > 0 {
			return false
		}
		return v.Floodfills[0].LeaseSet.Leases[0].Frontend == "member-1"
	})
}

// consolePage renders a LeaseSet as a floodfill's web console does.
func consolePage(t *testing.T, raw []byte) string {
	t.Helper()
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err != nil {
		t.Fatal(err)
	}
	const layout = "02/01/2006 15:04:05.000"
	var page strings.Builder
	b32 := strings.TrimSuffix(ls.Destination.Base32(), ".b32.i2p")
	fmt.Fprintf(&page, "<b>LeaseSets:</b><br>\n<div class=\"leaseset listitem\">\n<label for=\"slide1\">%s</label>\n<b>Store type:</b> 3<br>\n<b>Expires:</b> %s<br>\n<b>Non Expired Leases: %d</b><br>\n",
		b32, ls.Expires.Local().Format(layout), len(ls.Leases))
	for _, l := range ls.Leases {
		fmt.Fprintf(&page, "<b>Gateway:</b> %s<br>\n<b>TunnelID:</b> %d<br>\n<b>EndDate:</b> %s<br>\n", i2p.Base64.EncodeToString(l.Gateway[:]), l.Tunnel, l.End.Local().Format(layout))
	}
	return page.String()
}

// TestLookupOutcome checks that a lookup succeeds if only a floodfill has the LeaseSet.
func TestLookupOutcome(t *testing.T) {
	v := lookup.Result{Name: "x", Routers: []lookup.RouterResult{{Result: lookup.NoLeaseSet}}, Floodfills: []lookup.FloodfillResult{{}}}
	if err := v.Err(t.Context()); err == nil {
		t.Error("outcome without a LeaseSet = nil, want an error")
	}
	v.Floodfills[0].LeaseSet = &lookup.LeaseSet{}
	if err := v.Err(t.Context()); err != nil {
		t.Error(err)
	}
	if got := describeRouter(lookup.RouterResult{Result: lookup.NoLeaseSet, Address: "b"}, "a"); got != "known, but the netDB has no LeaseSet, with a different address: b" {
		t.Errorf("describe = %q, want no LeaseSet and a different address", got)
	}
	options := i2p.Mapping{"b": "\x1b[2J", "a": "1"}
	if got := describeOptions(lookup.RouterResult{Result: lookup.Found, Options: options}); got != `"a=1" "b=\x1b[2J"` {
		t.Errorf("describeOptions = %q, want sorted, escaped options", got)
	}
	if got := expiryText(time.Unix(0, 0), time.Unix(60, 0)); got != "expired 60 s ago" {
		t.Errorf("expiryText = %q, want expired 60 s ago", got)
	}
}

func TestLookupBadInput(t *testing.T) {
	for args, want := range map[string][]string{
		"abc":                                {"52 characters"},
		"example.com":                        {"ends in .i2p"},
		"AAAA" + strings.Repeat("!", 400):    {"not I2P base64"},
		strings.Repeat("a", 56) + ".b32.i2p": {"b33 address", "typing errors"},
		"zzz.i2p --router 7654":              {`--router "7654"`, "host:port"},
		"zzz.i2p --router 192.0.2.1:7654":    {"--router 192.0.2.1:7654", "unencrypted", "ssh -L"},
		"zzz.i2p --console router:7070":      {"--console router:7070", "unencrypted"},
		"zzz.i2p --timeout 0s":               {"--timeout 0s", "more than 0s"},
		"zzz.i2p zzz.i2p":                    {"want one Destination"},
	} {
		r := runInProcess(t.Context(), "", append([]string{"lookup"}, strings.Fields(args)...)...)
		for _, w := range want {
			if r.code != exitUsage || r.stdout != "" || !strings.Contains(r.stderr, w) {
				t.Errorf("%.60s: want a usage error containing %q, got %+v", args, w, r)
			}
		}
	}
	if r := runInProcess(t.Context(), "", "lookup", "zzz.i2p", "--dir", testkit.SocketDir(t)); r.code != exitFailed || !strings.Contains(r.stderr, "not the directory of a node") {
		t.Errorf("lookup with an empty directory = %+v, want an error about the node directory", r)
	}
}
