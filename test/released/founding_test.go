package released_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestProvisionalCluster opens a reinstalled machine that has died before it confirmed the cluster which it had founded.
func TestProvisionalCluster(t *testing.T) {
	t.Parallel()
	for _, release := range releases.Since("0.9") {
		for name, test := range map[string]func(t *testing.T, release, dir string){
			"confirmed": testConfirmedFounding,
			"discarded": testDiscardedFounding,
		} {
			t.Run(release.String()+"/"+name, func(t *testing.T) {
				t.Parallel()
				test(t, release.String()+"/", copyOf(t, release.String()+"/reinstalled/two"))
			})
		}
	}
}

func testConfirmedFounding(t *testing.T, release, dir string) {
	process := runProcess(t, newMachineNetwork(t).config(dir, "two", "127.0.0.1:7661"))
	testkit.Until(t, "the site is ready", func() bool { return process.Watch().Ready() })

	site := readKeys(t, release+"joined/one/destination.dat").Destination
	if got := process.Sites()[0].Address(); got != site.Base32() {
		t.Errorf("the machine serves %s, want %s", got, site.Base32())
	}
	if userfile.Exists(filepath.Join(dir, "new-cluster")) {
		t.Error("new-cluster exists after the confirmation, want it removed")
	}
}

// testDiscardedFounding also runs the machine's old cluster, which calls it.
func testDiscardedFounding(t *testing.T, release, dir string) {
	network := newMachineNetwork(t)
	old := runProcess(t, network.config(copyOf(t, release+"joined/one"), "one", machineAddress))
	testkit.Until(t, "the old cluster is ready", func() bool { return old.Watch().Ready() })

	process, err := upprocess.Start(network.config(dir, "two", "127.0.0.1:7661"))
	if err == nil {
		process.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "a running cluster has a member") {
		t.Fatalf("Start = %v, want the refusal of a second cluster", err)
	}
	for name := range strings.FieldsSeq(goldenfiles.Read(t, release+"reinstalled/two/new-cluster/provisional")) {
		if userfile.Exists(filepath.Join(dir, name)) {
			t.Errorf("%s of the provisional cluster exists, want it removed", name)
		}
	}
}
