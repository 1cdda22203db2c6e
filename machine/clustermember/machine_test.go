package clustermember

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// singleConfig returns the configuration for a directory with a single balancer's state: key epoch
// 7, and router b drained.
func singleConfig(t *testing.T) (Config, *i2p.Keys) {
	dir, keys := testkit.SocketDir(t), testkit.Keys(t)
	store := testkit.Must(solo.Open(dir))
	testkit.Must(store.Apply(t.Context(), ledger.SetEpoch(keys.Destination.Hash(), 7, "taken over")))
	testkit.Must(store.Apply(t.Context(), ledger.PutFrontend("b", keys.Destination.Hash(), ledger.Roles{})))
	testkit.Check(t, store.Close())
	testkit.Check(t, i2p.WriteKeyFile(filepath.Join(dir, assembly.KeysFile), keys, i2p.KeyBinary))
	return Config{
		Dir: dir, Address: "127.0.0.1:1", Listen: "127.0.0.1:0", Name: "east", Routers: []string{"a", "b"}, OwnRouters: true,
		Sites: []Site{{Name: MainSite, Dir: dir, Tunnels: Tunnels{Tunnels: 3, Hops: 2, Leases: 5}}}, Logger: slog.New(slog.DiscardHandler),
	}, keys
}

func startMachine(t *testing.T, cfg Config) *Machine {
	t.Helper()
	m, err := Start(t.Context(), cfg)
	testkit.Check(t, err)
	t.Cleanup(func() { m.Close() })
	return m
}

// TestConversionAfterCrash interrupts a conversion after each number of moved files, and checks what
// the next start has kept.
func TestConversionAfterCrash(t *testing.T) {
	order := []string{raftName, "ca.crt", "ca.key.sealed", "node.crt", "node.key", nodedir.FileName}
	for moved := range len(order) + 1 {
		cfg, keys := singleConfig(t)
		began, staging := time.Now(), filepath.Join(cfg.Dir, stagingName)
		testkit.Check(t, (&Machine{cfg: cfg, log: cfg.Logger}).stageConversion(t.Context(), staging))
		for _, name := range order[:moved] {
			testkit.Check(t, os.Rename(filepath.Join(staging, name), filepath.Join(cfg.Dir, name)))
		}
		if store, err := solo.Open(cfg.Dir); err == nil {
			if store.Close(); moved > 0 {
				t.Errorf("%d moved: a single balancer still opens the directory", moved)
			}
		}
		state := startMachine(t, cfg).state()
		d := state.Destination(keys.Destination.Hash())
		if got := ctlwire.KeyEpochOf(d.Epoch); got != 7 {
			t.Errorf("%d moved: key epoch = %d, want 7", moved, got)
		}
		if f, known := state.Frontends["east.b"]; !known || f.Roles != (ledger.Roles{}) {
			t.Errorf("%d moved: frontends = %v, want east.b drained", moved, state.Frontends)
		}
		if d.Policy == nil || d.Policy.Hops != 2 {
			t.Errorf("%d moved: policy = %+v, want 2 hops", moved, d.Policy)
		}
		if earliest := began.Add(ledger.MaxAhead).Unix(); int64(d.LastPublished) < earliest {
			t.Errorf("%d moved: last date = %d, want at least %d, which the original of a copy could have used", moved, d.LastPublished, earliest)
		}
		for _, name := range []string{stagingName, ledger.SoloFile} {
			if _, err := os.Stat(filepath.Join(cfg.Dir, name)); err == nil {
				t.Errorf("%d moved: %s remains", moved, name)
			}
		}
	}
}

// TestForward checks who can reach a backend through the machine's port.
func TestForward(t *testing.T) {
	cfg, keys := singleConfig(t)
	m := startMachine(t, cfg)
	member := func(role pki.Role, name string, dest i2p.Destination) *pki.Reloader {
		dir := filepath.Join(testkit.SocketDir(t), "member")
		testkit.Check(t, m.createMember(dir, role, name, dest, "shop"))
		return testkit.Must(pki.NewReloader(dir))
	}
	shop := testkit.Keys(t).Destination
	ln := m.port.open(target{role: pki.Backend, name: "east", destination: shop.Base32()})
	defer ln.Close()
	config := pki.DemandTLS(member(pki.Backend, "east", shop), []pki.Role{pki.Backend})
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			server := tls.Server(conn, config)
			io.WriteString(server, "shop")
			server.Close()
		}
	}()
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return m.port.dial(ctx, cfg.Address) }
	for _, c := range []struct {
		caller string
		creds  *pki.Reloader
		name   string
		want   string
	}{
		{"a backend of the site", member(pki.Backend, "west", shop), "east", "shop"},
		{"a backend that names another machine", member(pki.Backend, "west", shop), "north", ""},
		{"a backend that names no member", member(pki.Backend, "west", shop), "", ""},
		{"a backend of another site", member(pki.Backend, "west", keys.Destination), "east", ""},
		{"a frontend", member(pki.Frontend, "west.a", keys.Destination), "east", ""},
	} {
		var got []byte
		conn, err := dialer.Member(t.Context(), cfg.Address, dial, c.creds, pki.Backend, c.name)
		if err == nil {
			got, err = io.ReadAll(conn)
			conn.Close()
		}
		if string(got) != c.want {
			t.Errorf("%s read %q (error %v), want %q", c.caller, got, err, c.want)
		}
	}
}
