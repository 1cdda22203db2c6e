package ownrouters

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/protocol/edgedir"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
)

// TestEdgeExample puts the output of "onelease config example i2pd" at the top of Debian's i2pd.conf,
// outside the data directory, and gives the port on the command line. i2pd must start and be a
// suitable edge, at the port that Onelease finds.
func TestEdgeExample(t *testing.T) {
	binary := i2pd.BinaryOf(t, i2pd.Newest)
	example := testkit.Must(i2pd.Namespace(0).Command(programs.Build(t, "cmd/onelease"), "config", "example", "i2pd").Output())
	debian := testkit.Must(os.ReadFile(filepath.Join(filepath.Dir(binary), "etc", "i2pd", "i2pd.conf")))
	file, dir := testkit.TempFile(t, "i2pd.conf", string(example)+string(debian), 0o644), t.TempDir()

	ns := i2pd.NewNamespace(t)
	ns.Shell(t, "ip link set lo up; ip address add %v/32 dev lo", edgedir.LinkAddress)
	router := i2pd.NewProcess("edge", filepath.Join(t.TempDir(), "out"))
	testkit.Check(t, router.Launch(ns.Command(binary, "--datadir", dir, "--conf="+file, "--port", "21987",
		"--netid=99", "--reseed.threshold=0", "--reseed.urls=http://127.0.0.1:1/", "--addressbook.enabled=false")))
	t.Cleanup(func() {
		router.Kill()
		router.ReportCrashes(t)
		if t.Failed() {
			t.Logf("last output of i2pd: %q", router.LastWords(10))
		}
	})
	var edge *edgedir.Edge
	testkit.Within(t, 2*time.Minute, "i2pd listens, and is suitable", func() bool {
		time.Sleep(200 * time.Millisecond)
		listeners, _ := ns.Command("ss", "-Hltn", "sport = 21987").Output()
		var err error
		edge, err = edgedir.Read(dir)
		return err == nil && len(listeners) > 0 && len(edge.Findings(time.Now())) == 0
	})
	if edge.ConfigFile != file {
		t.Errorf("ConfigFile = %q, want %q", edge.ConfigFile, file)
	}
	target, err := edge.Target(netip.AddrPort{}, []netip.Addr{edgedir.LinkAddress})
	if err != nil || target.Addresses[0].Options["port"] != "21987" {
		t.Errorf("Target = %v, %v; want port 21987", target, err)
	}
}
