package edgedir_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// TestCommandLine checks that the running i2pd's arguments name its file and override it, and that
// those of an i2pd with another directory are ignored.
func TestCommandLine(t *testing.T) {
	dir := edgetest.WriteDir(t, nil)
	testkit.WriteFile(t, dir+"/router.keys", "", 0o600)
	file := testkit.TempFile(t, "elsewhere.conf", "share = 0\nreservedrange = false\n", 0o644)
	startNamedI2PD(t, "--datadir="+t.TempDir(), "--stan")
	if edge := testkit.Must(edgedir.Read(dir)); edge.ConfigFile != "" || len(edge.Findings(time.Now())) > 0 {
		t.Errorf("beside another i2pd: file = %q, findings = %v; want neither", edge.ConfigFile, edge.Findings(time.Now()))
	}

	startNamedI2PD(t, "--notransit", "--datadir", dir, "-conf="+file, "--share", "100")
	edge := testkit.Must(edgedir.Read(dir))
	var kinds []edgedir.Kind
	for _, f := range edge.Findings(time.Now()) {
		kinds = append(kinds, f.Kind)
	}
	if want := []edgedir.Kind{edgedir.NoTransit, edgedir.ReservedRange}; edge.ConfigFile != file || !slices.Equal(kinds, want) {
		t.Errorf("file = %q, findings = %v; want %q and %v", edge.ConfigFile, kinds, file, want)
	}
	if _, _, err := edge.Prepare("", 20001); err == nil || !strings.Contains(err.Error(), "sets --notransit") {
		t.Errorf("Prepare = %v, want an error that names the option which no file can override", err)
	}
}

// startNamedI2PD starts an idle shell whose command line is that of an i2pd.
func startNamedI2PD(t *testing.T, args ...string) {
	cmd := exec.Command("sh")
	cmd.Args = append([]string{"/usr/sbin/i2pd", "-c", "echo; read line", "sh"}, args...)
	input, output := testkit.Must(cmd.StdinPipe()), testkit.Must(cmd.StdoutPipe())
	testkit.Check(t, cmd.Start())
	t.Cleanup(func() {
		input.Close()
		_ = cmd.Wait() // read fails
	})
	testkit.Must(output.Read(make([]byte, 1))) // the command line is visible once the shell runs
}
