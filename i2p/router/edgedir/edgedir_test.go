package edgedir_test

import (
	"errors"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

func option(key, value string) func(*i2p.RouterInfo) {
	return func(ri *i2p.RouterInfo) { ri.Options[key] = value }
}

func TestFindings(t *testing.T) {
	for _, test := range []struct {
		change  func(*i2p.RouterInfo)
		config  string
		kind    edgedir.Kind
		refused bool
		fix     string
	}{
		{option("router.version", "0.9.64"), "floodfill = false\n#notransit = true", "", false, ""},
		{option("router.version", "0.9.63"), "", edgedir.TooOld, true, "apt install i2pd"},
		{option("router.version", ""), "", edgedir.TooOld, true, "apt install i2pd"},
		{option("caps", "XfR"), "", edgedir.Floodfill, true, "floodfill = false"},
		{func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["host"] = "201::1" }, "", edgedir.Yggdrasil, true, "yggdrasil = false"},
		{func(ri *i2p.RouterInfo) { ri.Addresses[0].Style = "SSU2" }, "", edgedir.NoNTCP2, true, "[ntcp2]"},
		{nil, "[ntcp2]\npublished = false # no listener", edgedir.NoNTCP2, true, "published = true"},
		{option("caps", "XRG"), "", edgedir.NoTransit, false, "notransit = false"},
		{option("caps", "XU"), "", edgedir.Unreachable, false, "[ssu2]"},
		{option("caps", "LR"), "", edgedir.LowBandwidth, false, "bandwidth = X"},
		{option("caps", "XRD"), "", edgedir.Congested, false, "transittunnels"},
		{option("caps", "PRE"), "bandwidth = 350", edgedir.Congested, false, "limits it to 350 KB/s"},
		{func(ri *i2p.RouterInfo) { ri.Published = ri.Published.Add(-2 * time.Hour) }, "", edgedir.Stale, false, "systemctl start i2pd"},
		{nil, "reservedrange=false", edgedir.ReservedRange, false, "reservedrange = true"},
		{nil, "reservedrange = No", edgedir.ReservedRange, false, "reservedrange = true"},
		{nil, "ntcp2.published = 0", edgedir.NoNTCP2, true, "published = true"},
		{nil, "notransit = True\r\n", edgedir.NoTransit, false, "notransit = false"},
		{nil, "[meshnets]\nyggdrasil = on", edgedir.Yggdrasil, true, "yggdrasil = false"},
		{nil, "[ntcp2]\nproxy = http://127.0.0.1:8118", edgedir.Closed, true, "ntcp2.proxy"},
		{nil, "stan = true", edgedir.Closed, true, "remove stan"},
		{nil, "ipv4 = false", edgedir.Closed, true, "ipv4 = true"},
		{nil, "[trust]\nenabled = 1\nrouters = x", edgedir.Closed, true, "[trust]"},
		{nil, "[trust]\nenabled = true\nfamily = x", edgedir.Closed, true, "[trust]"},
		{nil, "share = 100\n[trust]\nrouters = x\n[ntcp2]\nproxy =", "", false, ""},
		{nil, "[limits]\ntransittunnels = 20", edgedir.TransitLimit, false, "transittunnels = 1000000"},
		{nil, "[limits]\nopenfiles = 4096", edgedir.Resources, false, "openfiles = 0"},
		{nil, "[limits]\nopenfiles = 0", "", false, ""},
		{nil, "share = 0", edgedir.TransitLimit, false, "share = 100"},
	} {
		dir := edgetest.WriteDir(t, test.change)
		testkit.WriteFile(t, dir+"/i2pd.conf", test.config, 0o644)
		found := testkit.Must(edgedir.Read(dir)).Findings(time.Now())
		if test.kind == "" && len(found) == 0 {
			continue
		}
		if len(found) != 1 || found[0].Kind != test.kind || (edgedir.Refusal(found) != nil) != test.refused || !strings.Contains(found[0].Error(), test.fix) {
			t.Errorf("findings = %v, want only %q, refused = %v, with the fix %q", found, test.kind, test.refused, test.fix)
		}
	}
}

func TestUntested(t *testing.T) {
	for _, test := range []struct {
		release, api string
		warns        bool
	}{
		{"2.59", "0.9.68", false},
		{"3.0", "0.9.71", false},
		{"after 3.0", "0.9.72", true},
	} {
		dir := edgetest.WriteDir(t, option("router.version", test.api))
		warning := testkit.Must(edgedir.Read(dir)).Untested()
		if (warning != "") != test.warns {
			t.Errorf("Untested for i2pd %s = %q, want a warning = %v", test.release, warning, test.warns)
		}
	}
}

func TestAdvice(t *testing.T) {
	publishes := func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["port"] = "23456" }
	for _, test := range []struct {
		change func(*i2p.RouterInfo)
		config string
		warns  bool
	}{
		{nil, "port = 23457", false},
		{nil, "port = 23456", true},
		{publishes, "", true},
	} {
		dir := edgetest.WriteDir(t, test.change)
		testkit.WriteFile(t, dir+"/i2pd.conf", test.config, 0o644)
		if advice := testkit.Must(edgedir.Read(dir)).Advice(); (advice != nil) != test.warns {
			t.Errorf("Advice with %q = %v, want a warning = %v", test.config, advice, test.warns)
		}
	}
}

func TestReadFailures(t *testing.T) {
	java, forged := edgetest.WriteDir(t, nil), edgetest.WriteDir(t, nil)
	testkit.WriteFile(t, java+"/router.config", "", 0o644)
	info := testkit.Must(os.ReadFile(forged + "/router.info"))
	testkit.WriteFile(t, forged+"/router.info", strings.Replace(string(info), "caps=\x02XR", "caps=\x02XU", 1), 0o644)
	for dir, want := range map[string]string{java: "I2CP", forged: "damaged", t.TempDir(): "/var/lib/i2pd"} {
		_, err := edgedir.Read(dir)
		if f, ok := errors.AsType[*edgedir.Finding](err); !ok || !f.Refused || !strings.Contains(err.Error(), want) {
			t.Errorf("Read = %v, want a refusal with %q", err, want)
		}
	}
}

func TestTarget(t *testing.T) {
	published := func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["host"] = "30.1.0.2" }
	private := func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["host"] = "10.0.0.2" }
	firewalled := func(ri *i2p.RouterInfo) {
		for _, key := range []string{"host", "port", "i"} {
			delete(ri.Addresses[0].Options, key)
		}
	}
	const link, fixed, fromLink = "22.3.4.5", "192.175.48.201", " from 22.3.4.5"
	for _, test := range []struct {
		change            func(*i2p.RouterInfo)
		config, at, local string
		want              string // an address, or a part of the error
	}{
		{published, "", "", "10.0.0.2 30.9.0.1 30.1.0.2", "30.1.0.2:9"},
		{published, "", "", "10.0.0.2 " + link, "127.0.0.1:9" + fromLink},
		{published, "", "", "10.0.0.2", "onelease-edge-address"},
		{published, "reservedrange = false", "", "", "onelease-edge-address"},
		{published, "", "30.5.0.1:77", "", "30.5.0.1:77"},
		{firewalled, "port = 1\n[http]\nport = 2", "", "30.9.0.1", "30.9.0.1:1"},
		{firewalled, "port = 1\n[ntcp2]\nport = 3", "", link, "127.0.0.1:3" + fromLink},
		{firewalled, "port = 1\n[ntcp2]\nport = 0", "", link, "127.0.0.1:1" + fromLink},
		{firewalled, "", "", link, "set port to a random number"},
		{private, "", "", "10.0.0.2 " + link, "127.0.0.1:9" + fromLink},
		{published, "", "", link + " 30.1.0.2", "30.1.0.2:9"},
		{published, "", "", fixed, "127.0.0.1:9 from " + fixed},
		{published, "", "", fixed + " " + link, "127.0.0.1:9" + fromLink},
		{published, "", fixed + ":77", link, "127.0.0.1:77" + fromLink},
		{published, "", fixed + ":77", "10.0.0.2", fixed + ":77"},
		{published, "", "10.0.0.2:77", "10.0.0.2 " + link, "10.0.0.2:77" + fromLink},
		{published, "", "10.0.0.3:77", "10.0.0.2 " + link, "10.0.0.3:77"}, // another machine must not see it
		{published, "address4 = 30.9.0.1", "", "30.1.0.2 30.9.0.1", "30.9.0.1:9"},
		{published, "address4 = 0.0.0.0", "", link, "127.0.0.1:9" + fromLink},
		{published, "address4 = 10.0.0.2", "", "10.0.0.2 " + link, "address4 = 10.0.0.2"},
		{published, "address4 = 30.9.0.1", "", link, "address4 = 30.9.0.1"},
		{published, "ifname = missing0", "", link, "ifname = missing0"},
	} {
		dir := edgetest.WriteDir(t, test.change)
		testkit.WriteFile(t, dir+"/i2pd.conf", test.config, 0o644)
		var local []netip.Addr
		for _, a := range strings.Fields(test.local) {
			local = append(local, netip.MustParseAddr(a))
		}
		at, _ := netip.ParseAddrPort(test.at)
		edge := testkit.Must(edgedir.Read(dir))
		target, err := edge.Target(at, local)
		if err != nil {
			if !strings.Contains(err.Error(), test.want) {
				t.Errorf("%+v: Target = %v, want %q", test, err, test.want)
			}
			continue
		}
		got := edgedir.Endpoint(target).String()
		for _, source := range edge.Source(target, local) {
			got += " from " + source.String()
		}
		if iv := target.Addresses[0].Options["i"]; got != test.want || len(iv) != 24 {
			t.Errorf("%+v: Target is %s with the IV %q, want %s and an IV", test, got, iv, test.want)
		}
	}
}
