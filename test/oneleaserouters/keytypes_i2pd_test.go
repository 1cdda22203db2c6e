package oneleaserouters

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/addressbook"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestClusterSignatureTypes serves a site for each type of key that routers use, from each of two machines in
// turn. In a cluster, transient Ed25519 keys sign the streams, so visitors must handle two types at once.
func TestClusterSignatureTypes(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	const port = "4491"
	cfg := i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5, Args: map[int][]string{7: httpProxy(port)}}
	w := &testNetwork{t: t, program: programs.Build(t, "cmd/onelease"), net: i2pd.Start(t, cfg)}
	java := javai2p.Start(t, w.net, javai2p.Config{})[0].OpenVisitor(t, javai2p.VisitorOptions{}).HTTPClient()

	var (
		file     strings.Builder
		visitors []visitor
	)
	root := filepath.Dir(testkit.TempFile(t, "index.html", "hello", 0o644))
	for _, sigType := range []i2p.SigType{i2p.SigDSASHA1, i2p.SigECDSAP256, i2p.SigECDSAP384, i2p.SigECDSAP521, i2p.SigEd25519, i2p.SigRedDSAEd25519} {
		keys := testkit.Must(i2p.GenerateKeysOf(sigType))
		fmt.Fprintf(&file, "[[site]]\nname = \"type-%d\"\nkeys = %q\n", sigType, testkit.TempFile(t, "site.b64", keys.Base64(), 0o600))
		fmt.Fprintf(&file, "service = [{ builtin = \"site\", settings = { root = %q } }]\n", root)
		onI2PD := behindProxy(port, keys.Destination.Base32())
		onI2PD.name = fmt.Sprint("i2pd, ", sigType)
		visitors = append(visitors, onI2PD, visitor{fmt.Sprint("Java I2P, ", sigType), java, onI2PD.site})
	}
	config := testkit.TempFile(t, "up.toml", file.String(), 0o644)
	first, second := w.newMachine(51, "--config", config, "--name", "first"), w.newMachine(52, "--config", config)

	first.powerOn("--cluster", first.address)
	first.awaitStatus("up is ready")
	forEach(t, visitors, func(v *visitor) error { return v.awaitPageInAttempts(ctx) })

	token := testkit.Must(first.ns.Command(w.program, "cluster", "invite", "--dir", first.dir, "--role", "node").Output())
	second.powerOn("--cluster", second.address, "--join", testkit.TempFile(t, "token", string(token), 0o600))
	second.awaitStatus("up is ready", "frontend, 6 backends (this machine)")
	// The second machine is ready before it can replace the first for every site.
	testkit.Within(t, 2*time.Minute, "the drain is accepted", func() bool {
		out, err := first.ns.Command(w.program, "drain", "first", "--dir", first.dir).CombinedOutput()
		if err != nil {
			t.Logf("drain: %s", out)
			time.Sleep(time.Second)
		}
		return err == nil
	})
	first.awaitStatus("drained")
	forEach(t, visitors, func(v *visitor) error { return v.awaitPageInAttempts(ctx) })
}

// TestAddressBookOfI2PD reads the address book that a real i2pd has saved.
func TestAddressBookOfI2PD(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	nowhere := "http://" + i2p.Hash{}.Base32() + "/"
	edge := i2pd.NewRouter(t, i2pd.RouterConfig{Version: i2pd.Newest, Dir: t.TempDir(), Addr: i2pd.NewAddr(t), Args: []string{
		"--persist.addressbook=true", "--addressbook.enabled=true", "--addressbook.defaulturl=" + nowhere, "--addressbook.subscriptions=" + nowhere,
	}})
	want := testkit.Keys(t).Destination
	testkit.Check(t, os.WriteFile(filepath.Join(edge.Dir(), "hosts.txt"), []byte("tracker.i2p="+want.Base64()+"\n"), 0o600))
	testkit.Check(t, edge.Start())

	book := testkit.Must(addressbook.Open(addressbook.Names{}, func() []string { return []string{edge.Dir()} }, nil, slog.Default()))
	defer book.Close()
	withoutNetDB := func(context.Context, string) (i2p.Destination, error) { return i2p.Destination{}, i2p.ErrNotFound }
	testkit.Within(t, time.Minute, "the name resolves", func() bool {
		got, _ := book.Lookup(t.Context(), "tracker.i2p", withoutNetDB)
		return got == want
	})
}
