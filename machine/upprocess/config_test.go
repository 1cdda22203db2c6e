package upprocess

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/serviceset"
)

func minimalConfig() Config {
	c := Default()
	c.Dir, c.Routers, c.Services = "d", []Router{{Name: "a", Address: "127.0.0.1:7654"}}, []serviceset.Service{{Builtin: "echo"}}
	return c
}

// TestDefaultsAreTagged checks that the default tags match Default.
func TestDefaultsAreTagged(t *testing.T) {
	var text strings.Builder
	for _, k := range tomlkeys.Keys(Config{}) {
		if k.Default != "" && k.Table == nil {
			text.WriteString(k.Name + " = " + k.Default + "\n")
		}
	}
	var written Config
	if err := tomlconf.Decode([]byte(text.String()), &written); err != nil || !reflect.DeepEqual(written, Default()) {
		t.Errorf("config with the tagged defaults = %+v, %v; want %+v", written, err, Default())
	}
}

// TestWarnings checks that valid but suboptimal settings cause warnings.
func TestWarnings(t *testing.T) {
	router := func(name string, roles ...string) Router {
		return Router{Name: name, Address: "127.0.0.1:1", Roles: roles}
	}
	for _, c := range []struct {
		routers []Router
		want    []string
	}{
		{[]Router{router("a", "member"), router("b", "member"), router("c", "publisher")}, nil},
		{[]Router{router("a", "member"), router("b", "member", "publisher")}, []string{"router b is member and publisher"}},
		{[]Router{router("a")}, []string{"router a is member and publisher", "one router is a member"}},
		{[]Router{router("a", "member"), router("b", "member", "publisher"), router("c", "refuge")}, []string{"router b is", "a refuge does nothing"}},
	} {
		cfg := minimalConfig()
		cfg.Routers = c.routers
		cfg, err := cfg.complete()
		got := cfg.advice()
		if err != nil || len(got) != len(c.want) {
			t.Errorf("warnings for %+v = %q, %v; want %q", c.routers, got, err, c.want)
			continue
		}
		for i, text := range got {
			if !strings.Contains(text, c.want[i]) {
				t.Errorf("warning for %+v = %q, want %q", c.routers, text, c.want[i])
			}
		}
	}
}

// TestRouters checks that dont-publish defaults to auto, and that a single router gets both roles.
func TestRouters(t *testing.T) {
	c, err := minimalConfig().complete()
	if err != nil || c.Routers[0].DontPublish != "auto" || len(c.Routers[0].Roles) != 2 {
		t.Errorf("routers = %+v, %v; want auto and both roles", c.Routers, err)
	}
	c.Routers[0].DontPublish = "inverted"
	if r, err := c.configuredRouters(); err != nil || r[0].DontPublish != "inverted" || !r[0].Member || !r[0].Publisher {
		t.Errorf("configuredRouters = %+v, %v; want inverted and both roles", r, err)
	}
	for _, k := range tomlkeys.Keys(Config{}) {
		for _, inner := range k.Table {
			if inner.Name == "dont-publish" && inner.Default != `"auto"` {
				t.Errorf("default tag of dont-publish = %s, want auto", inner.Default)
			}
		}
	}
}

func TestInherit(t *testing.T) {
	top := TunnelSettings{Tunnels: 3, Hops: 3, InboundLength: 2, InboundVariance: 1, OutboundQuantity: 6, Leases: 8}
	for site, want := range map[TunnelSettings]TunnelSettings{
		{}:                   top,
		{Hops: 4}:            {Tunnels: 3, Hops: 4, OutboundQuantity: 6, Leases: 8},
		{InboundLength: 1}:   {Tunnels: 3, Hops: 3, InboundLength: 1, OutboundQuantity: 6, Leases: 8},
		{Tunnels: 2}:         {Tunnels: 2, Hops: 3, InboundLength: 2, InboundVariance: 1, Leases: 8},
		{InboundQuantity: 2}: {Tunnels: 3, Hops: 3, InboundLength: 2, InboundVariance: 1, InboundQuantity: 2, OutboundQuantity: 6},
	} {
		if got := site.inherit(top); got != want {
			t.Errorf("inherit with site settings %+v = %+v, want %+v", site, got, want)
		}
	}
}

// TestRouterChanges checks the plan for adding and removing routers, and that changes which require
// a restart are refused.
func TestRouterChanges(t *testing.T) {
	routers := func(c Config) []sharedRouter {
		all, err := c.configuredRouters()
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	set := routerSet{all: routers(Config{OwnRouters: []OwnRouter{{Name: "a"}, {Name: "b"}}})}
	c, err := set.plan(routers(Config{OwnRouters: []OwnRouter{{Name: "b"}, {Name: "c"}}}))
	if err != nil || len(c.add) != 1 || c.add[0].Name != "c" || len(c.remove) != 1 || c.remove[0].Name != "a" || c.next[0].Own != set.all[1].Own {
		t.Errorf("plan = %+v, %v; want c added, a removed and b kept", c, err)
	}
	for _, next := range []Config{minimalConfig(), {OwnRouters: []OwnRouter{{Name: "a", Bandwidth: 1}}}} {
		if _, err := set.plan(routers(next)); !errors.Is(err, ErrRestart) {
			t.Errorf("plan(%+v) error = %v, want ErrRestart", next, err)
		}
	}
}
