package backendprocess

import (
	"context"
	"net"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

func TestHostsResolveNames(t *testing.T) {
	dir, friend := t.TempDir(), ct.Must(i2p.GenerateKeys()).Destination
	keys, hosts := filepath.Join(dir, "site.dat"), filepath.Join(dir, "hosts.txt")
	ct.Check(i2p.WriteKeyFile(keys, ct.Must(i2p.GenerateKeys()), i2p.KeyBinary))
	testkit.WriteFile(t, hosts, "friend.i2p="+friend.Base64()+"\n", 0o644)
	frontend := ct.Must(net.Listen("tcp", "127.0.0.1:0")) // never answers
	defer frontend.Close()
	d := ct.Must(New(Config{
		Keys: keys, Hosts: []string{hosts}, Logger: ct.Quiet,
		Frontends: []Frontend{{Name: "a", Address: frontend.Addr().String()}}, Services: []serviceset.Service{{Builtin: "echo"}},
	}))
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- d.Run(ctx, context.Background()) }()
	ct.Await(t, "the daemon to start its site", func() bool { return d.site.Load() != nil })
	if got, err := d.site.Load().Host().Lookup(ctx, "friend.i2p"); got != friend || err != nil {
		t.Errorf("Lookup = %s, %v; want %s", got.Base32(), err, friend.Base32())
	}
	stop()
	<-stopped
}

// TestReadConfig checks that paths are resolved relative to the file.
func TestReadConfig(t *testing.T) {
	path := filepath.Join(t.TempDir(), "backend.toml")
	testkit.WriteFile(t, path, `
dir = "web"
drain-limit = "90s"
[[frontend]]
name = "a"
address = "127.0.0.1:1"
[[service]]
path = "/bin/site"
settings-file = "site.toml"
`, 0o600)
	var c Config
	_, err := tomlconf.ReadFile(path, &c)
	if err == nil {
		c, err = c.complete()
	}
	if err != nil || c.Dir != filepath.Join(filepath.Dir(path), "web") || c.Control != ControlPath(c.Dir) || c.DrainLimit.String() != "1m30s" {
		t.Errorf("config = %+v, %v; want paths relative to the file and a drain limit of 90s", c, err)
	}
	if s := c.Services[0]; s.Name != "site" || s.Path != "/bin/site" || s.SettingsFile != filepath.Join(filepath.Dir(path), "site.toml") {
		t.Errorf("service = %+v, want site with a settings file next to the configuration", s)
	}
}

// TestDefaultsAreTagged checks that the default tags match the defaults in the code. Package
// backend treats a weight of 0 as 1.
func TestDefaultsAreTagged(t *testing.T) {
	for _, k := range tomlkeys.Keys(Config{}) {
		if want := map[string]string{"drain-limit": `"5m"`, "weight": "1", "standby": "false", "no-path-selection": "false", "no-load-shedding": "false", "allow-shorter-tunnels": "false", "allow-direct": "false"}[k.Name]; k.Default != want {
			t.Errorf("default of %s = %s, want %s", k.Name, k.Default, want)
		}
	}
}
