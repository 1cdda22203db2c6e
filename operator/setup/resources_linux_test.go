package setup

import (
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/linkaddr"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

func (m *machine) wantInPlan(text string) {
	m.t.Helper()
	var shown strings.Builder
	testkit.Must(m.Plan(m.t.Context(), Options{})).Describe(&shown)
	if !strings.Contains(shown.String(), text) {
		m.t.Errorf("the plan is:\n%s\nwant it to show %q", &shown, text)
	}
}

func TestResources(t *testing.T) {
	packaged := string(testkit.Must(os.ReadFile("../../packaging/dropins/i2pd-resources.conf")))
	onMachine(t, func(m *machine) {
		m.write("/proc/meminfo", "MemTotal:        4000000 kB\n", 0o644)
		m.units[i2pdUnit].memory, m.units[i2pdUnit].openFiles = 1e9, 8192
		testkit.Check(t, m.setUp(Options{}))
		m.wantIn(resourcesDropIn, packaged[strings.Index(packaged, "[Service]"):])
		m.wantIn(i2pdConf, "transittunnels = 125000 ")
		m.wantInPlan("may open only 8192 files") // the model reads no drop-ins

		m.units[i2pdUnit].memory = 300e6
		m.wantInPlan("+ transittunnels = 37000 ")
		m.write(i2pdConf, "limits.transittunnels = 1000000\n", 0o644)
		m.wantInPlan("can exhaust its 300 MB")
	})
}

func TestReleasedMachineGetsResources(t *testing.T) {
	for _, lack := range []func(*machine){
		func(m *machine) { m.units[i2pdUnit].openFiles = 8192 },
		func(m *machine) { m.write("/proc/sys/net/netfilter/nf_conntrack_max", "8192\n", 0o644) },
	} {
		onMachine(t, func(m *machine) {
			m.restoreReleased("0.6")
			lack(m)
			testkit.Check(t, m.setUp(Options{Cluster: "127.0.0.1:7660", Share: []string{"wiki"}}))
			m.wantIn(resourcesDropIn, trackingSetting)
			if want := []string{"daemon-reload", "restart " + i2pdUnit}; !slices.Equal(m.calls, want) {
				t.Errorf("commands = %q, want %q", m.calls, want)
			}
		})
	}
}

func TestHigherLimitIsKept(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.units[i2pdUnit].openFiles = 2 * openFiles
		testkit.Check(t, m.setUp(Options{}))
		if text := m.read(resourcesDropIn); strings.Contains(text, "LimitNOFILE") {
			t.Errorf("the drop-in is %q, want no lower limit", text)
		}
	})
}

// TestTrackingTable runs the drop-in's command on a directory that stands for the kernel's settings.
func TestTrackingTable(t *testing.T) {
	dir := t.TempDir()
	script := strings.NewReplacer("$$", "$", "/proc/sys/net/netfilter", dir).Replace(strings.Split(trackingSetting, "'")[1])
	testkit.Check(t, exec.Command("sh", "-c", script).Run())
	if files := testkit.Must(os.ReadDir(dir)); len(files) > 0 {
		t.Errorf("without connection tracking, the command wrote %v, want nothing", files)
	}
	for size, want := range map[string]string{"8192\n": "131072\n", "262144\n": "262144\n"} {
		for _, name := range []string{"nf_conntrack_max", "nf_conntrack_buckets"} {
			file := testkit.WriteFile(t, dir+"/"+name, size, 0o644)
			testkit.Check(t, exec.Command("sh", "-c", script).Run())
			if got := string(testkit.Must(os.ReadFile(file))); got != want {
				t.Errorf("%s of %q became %q, want %q", name, size, got, want)
			}
		}
	}
}

func TestPlanWarnsOfUntestedI2pd(t *testing.T) {
	onMachine(t, func(m *machine) {
		newer := edgetest.WriteDir(m.t, func(ri *i2p.RouterInfo) { ri.Options["router.version"] = "0.9.72" })
		m.write(i2pdDir+"/router.info", string(testkit.Must(os.ReadFile(newer+"/router.info"))), 0o640)
		m.wantInPlan("the newest that was tested")
	})
}

// TestLinkAddressIsRepaired covers a unit that is active, whatever has become of its address.
func TestLinkAddressIsRepaired(t *testing.T) {
	reload := []string{"reload " + addressUnit}
	for address, want := range map[string][]string{linkaddr.Fixed.String(): reload, "192.168.1.5": reload, "22.3.4.5": nil} {
		onMachine(t, func(m *machine) {
			testkit.Check(t, m.setUp(Options{}))
			m.addresses = func() ([]netip.Addr, error) { return []netip.Addr{netip.MustParseAddr(address)}, nil }
			m.calls = nil
			testkit.Check(t, m.setUp(Options{}))
			if !slices.Equal(m.calls, want) {
				t.Errorf("with the address %s, commands = %q, want %q", address, m.calls, want)
			}
		})
	}
}

func TestOnlyALinkAddressNeedsNft(t *testing.T) {
	onMachine(t, func(m *machine) {
		testkit.Check(t, os.Remove(m.path("/usr/sbin/nft")))
		_, err := m.Plan(m.t.Context(), Options{})
		wantError(t, err, "needs nft: run apt install nftables")

		m.addresses = func() ([]netip.Addr, error) { return []netip.Addr{netip.MustParseAddr("91.1.1.2")}, nil }
		testkit.Check(t, m.setUp(Options{}))
	})
}

// TestRollbackLeavesALinkAddress covers a machine that was set up by hand, and still needs one.
func TestRollbackLeavesALinkAddress(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.addresses = func() ([]netip.Addr, error) { return []netip.Addr{linkaddr.Fixed}, nil }
		m.wantInPlan("remove 192.175.48.201")
		m.failing = "restart " + siteUnit
		wantError(t, m.setUp(Options{}), "are restored")
		if !m.units[addressUnit].active {
			t.Errorf("commands = %q, want %s left running", m.calls, addressUnit)
		}
	})
}

// TestConfigHasNoLinkAddress covers a unit that cannot read i2pd's port, and so gets edge-address.
func TestConfigHasNoLinkAddress(t *testing.T) {
	onMachine(t, func(m *machine) {
		testkit.Check(t, os.Chmod(m.path(i2pdConf), 0o600))
		m.addresses = func() ([]netip.Addr, error) { return []netip.Addr{netip.MustParseAddr("22.3.4.5")}, nil }
		testkit.Check(t, m.setUp(Options{}))
		m.wantIn(configFile, `edge-address = "127.0.0.1:12345"`)
		m.wantIn(addressDropIn, addressUnit)
	})
}
