package javai2p

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// TestStockRoutersReadPrivateKeys gives a key file that says that its site is private to Java I2P's reader, and to a
// server tunnel of i2pd.
func TestStockRoutersReadPrivateKeys(t *testing.T) {
	i2pd.RequireThat(t, func() error {
		_, err := findJava()
		return err
	})
	keys := testkit.Must(i2p.GenerateKeys())
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/site.dat", string(keys.Bytes()), 0o600)
	testkit.Check(t, i2p.MarkKeyFile(dir+"/site.dat", keys.Destination.Hash(), "x25519"))

	cmd := testkit.Must(findJava()).command(nil, "net.i2p.data.PrivateKeyFile", "site.dat")
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), keys.Destination.Base32()) {
		t.Errorf("Java I2P printed %s, %v; want the address %s", out, err, keys.Destination.Base32())
	}

	// i2pd appends even an absolute path to its directory.
	conf := fmt.Sprintf("[site]\ntype = server\nhost = 127.0.0.1\nport = 1\ninbound.length = 1\noutbound.length = 1\nkeys = %s%s/site.dat\n", strings.Repeat("../", 16), dir)
	args := []string{"--tunconf=" + testkit.TempFile(t, "tunnels.conf", conf, 0o644)}
	net := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 6, Args: map[int][]string{5: args}})
	testkit.Within(t, 3*time.Minute, "i2pd publishes a LeaseSet with the keys", func() bool {
		return len(net.LookupLeaseSet(t.Context(), keys.Destination.Hash())) > 0
	})
}
