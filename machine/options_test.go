package machine_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine"
	"github.com/onelease/onelease/test/testkit"
)

// wantRefusal checks that Start returns an ErrConfig with the text, and without a flag of the command.
func wantRefusal(t *testing.T, site onelease.Config, options machine.Options, want string) {
	t.Helper()
	m, err := machine.Start(site, options)
	if err == nil {
		m.Close()
	}
	if !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), " --") {
		t.Errorf("Start = %v, want an ErrConfig that has %q and names no flag", err, want)
	}
}

// TestSettingsRefused checks that a mistake is named by its field, and leaves no directory behind.
func TestSettingsRefused(t *testing.T) {
	t.Parallel()
	type site = onelease.Config
	type options = machine.Options
	edge, dir := idleEdge(t), filepath.Join(t.TempDir(), "new")
	stock := []onelease.Router{{Name: "a", Addr: "127.0.0.1:1", Member: true}}
	const refusal = "Options.ServeWithoutMajority is refused: "
	for want, change := range map[string]func(*site, *options){
		"Options.Address is not set":      func(_ *site, o *options) { o.Address = "" },
		"add Options.Listen":              func(_ *site, o *options) { o.Address = "0.0.0.0:7660" },
		"Options.Name":                    func(_ *site, o *options) { o.Name = "East" },
		"Options.Site":                    func(_ *site, o *options) { o.Site = "../shop" },
		"Options.Weight 70000":            func(_ *site, o *options) { o.Weight = 70000 },
		"Options.Admin":                   func(_ *site, o *options) { o.Admin = "192.0.2.1:7680" },
		"Options.OneAtATime cannot be":    func(_ *site, o *options) { o.OneAtATime, o.Standby = []string{"east"}, true },
		"Options.FailoverDelay applies":   func(_ *site, o *options) { o.FailoverDelay = time.Minute },
		"Options.FailoverDelay is 1s":     func(_ *site, o *options) { o.OneAtATime, o.FailoverDelay = []string{"east"}, time.Second },
		"not supported over I2CP":         func(s *site, o *options) { s.Routers, o.OneAtATime = stock, []string{"east"} },
		refusal + "the site is private":   func(s *site, o *options) { s.Private, o.ServeWithoutMajority = "address", true },
		refusal + "the site has one-at":   func(_ *site, o *options) { o.OneAtATime, o.ServeWithoutMajority = []string{"east"}, true },
		refusal + "the site is on stock":  func(s *site, o *options) { s.Routers, o.ServeWithoutMajority = stock, true },
		"Dir is not set":                  func(s *site, _ *options) { s.Dir = "" },
		"Routers is empty":                func(s *site, _ *options) { s.Routers = nil },
		"two Routers are named":           func(s *site, _ *options) { s.Routers = append(s.Routers, edge) },
		"start i2pd once":                 func(s *site, _ *options) { s.Routers[0].Edge = t.TempDir() },
		"Router.Dir":                      func(s *site, _ *options) { s.Routers[0].Dir = "a" },
		"Network requires OwnRouter":      func(s *site, _ *options) { s.Network = "network.toml" },
		"Cluster and":                     func(s *site, _ *options) { s.Cluster = new(onelease.Cluster) },
		"and Frontends":                   func(s *site, _ *options) { s.Frontends = []string{"127.0.0.1:1"} },
		"Replaces":                        func(s *site, _ *options) { s.Replaces = new(onelease.Node) },
		"Tunnels does not apply":          func(s *site, _ *options) { s.Tunnels = new(i2p.TunnelSpec) },
		"Policy may set only":             func(s *site, _ *options) { s.Policy.LostAfter = time.Minute },
		"with AllowShorterTunnels":        func(s *site, _ *options) { s.Policy.Hops = 2 },
		"Policy.Leases 17":                func(s *site, _ *options) { s.Policy.Leases = 17 },
		"together with Policy.SelectHops": func(s *site, _ *options) { s.Policy.Gateways = 8 },
		"Visitors":                        func(s *site, _ *options) { s.Visitors.MaxStreams = -1 },
		"Patience":                        func(s *site, _ *options) { s.Patience = -time.Second },
	} {
		s, o := site{Dir: dir, Routers: []onelease.Router{edge}}, options{Address: testkit.ReserveAddr(t)}
		change(&s, &o)
		wantRefusal(t, s, o, want)
		if _, err := os.Stat(dir); err == nil {
			t.Fatalf("the mistake %q has created the directory", want)
		}
	}
	if err := machine.Run(t.Context(), site{Dir: dir}, options{}); err == nil || !strings.Contains(err.Error(), "Service is not set") {
		t.Errorf("Run without a Service = %v, want an error that names the field", err)
	}
}

// TestEverySettingIsKnown fails when onelease.Config gains a field, which a machine must not ignore.
func TestEverySettingIsKnown(t *testing.T) {
	applied := []string{"Keys", "Dir", "Routers", "OwnRouter", "Network", "AllowDirect", "Policy", "AllowShorterTunnels", "Visitors", "Names", "Service", "Patience", "Logger", "Private", "Clients", "ClientKeys"}
	refused := []string{"Cluster", "Frontends", "Replaces", "Tunnels"}
	for field := range reflect.TypeFor[onelease.Config]().Fields() {
		if !slices.Contains(applied, field.Name) && !slices.Contains(refused, field.Name) {
			t.Errorf("Config.%s is new: it reaches the backend's assembly.Spec; make sure that this applies it to the cluster, or refuse it in check, and list it here", field.Name)
		}
	}
}
