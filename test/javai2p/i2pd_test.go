package javai2p

import (
	"os"
	"testing"

	"github.com/onelease/onelease/test/i2pd"
)

func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) }

// TestSoakKillAndRestart starts Java I2P routers alongside the newest i2pd, and checks that one
// keeps its identity when it is killed and restarted.
func TestSoakKillAndRestart(t *testing.T) {
	net := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 6})
	java := Start(t, net, Config{Routers: 2})
	before, err := java[0].RouterInfo()
	if err != nil {
		t.Fatal(err)
	}
	java[0].Kill()
	if err := java[0].Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	after, err := java[0].RouterInfo()
	if err != nil {
		t.Fatal(err)
	}
	if string(before[:391]) != string(after[:391]) {
		t.Error("router identity changed after Restart")
	}
}
