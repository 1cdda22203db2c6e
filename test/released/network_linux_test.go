package released_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestRevisionDeniesNetwork runs a revision without allow-network. Its plugin has the network only if the manifest
// lacks denies_network, as before 0.13.
func TestRevisionDeniesNetwork(t *testing.T) {
	switches.SkipUnlessConfines(t)
	switches.SkipUnlessLong(t)
	t.Parallel()
	echo := programs.Build(t, "plugins/echo/cmd/echo")
	listener := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })

	const script = "#!/bin/bash\nif (: </dev/tcp/127.0.0.1/%d); then printf online; else printf offline; fi >network\nexec %s\n"
	program := testkit.TempFile(t, "program", fmt.Sprintf(script, listener.Addr().(*net.TCPAddr).Port, echo), 0o555)

	eachWithRevisions(t, func(t *testing.T, release string) {
		dir := copyOf(t, release+"single")
		data := provideProgram(t, dir, program)
		process, _ := runSites(t, dir, false, followRevisions)
		testkit.Until(t, "all sites are ready", func() bool { return len(process.Sites()) == 3 && process.Watch().Ready() })

		want := "offline"
		if isBefore(release, "0.13") {
			want = "online"
		}
		if got := string(testkit.Must(os.ReadFile(filepath.Join(string(data), "network")))); got != want {
			t.Errorf("the plugin is %s, want %s", got, want)
		}
	})
}
