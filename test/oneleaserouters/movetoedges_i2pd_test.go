package oneleaserouters

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestSoakMoveToEdges checks that a site can switch, during a download, from using two i2pd
// processes over I2CP to using the same processes as edges.
func TestSoakMoveToEdges(t *testing.T) {
	soakOnly(t)
	i2pd.Require(t)
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5})}
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	keys, file := testkit.Keys(t), filepath.Join(t.TempDir(), "site.dat")
	testkit.Check(t, i2p.WriteKeyFile(file, keys, i2p.KeyBinary))
	visitors := openVisitors(t, w.net.Router(7), keys.Destination, 3)
	old := w.startUp("i2cp", file, w.stockRouterFlags(5, 6, 0)...)
	download := old.download(ctx, visitors.nextVisitorOf(ctx, old))

	began := time.Now()
	next := w.startUp("edges", file, "--router", "a="+w.net.Router(5).Dir(), "--router", "b="+w.net.Router(6).Dir(), "--replaces", old.dir)
	took := time.Since(began)
	visitors.nextVisitorOf(ctx, next)
	pause, err := download()
	if err != nil || pause > pageTimeout {
		t.Errorf("download during the move: longest pause %v, error %v; want at most %v and no error", pause, err, pageTimeout)
	}
	t.Logf("took over after %v; longest download pause %v", took, pause)
}
