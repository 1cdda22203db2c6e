package upprocess

import (
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/test/testkit"
)

func siteWithProxy(settings string) SiteConfig {
	table := testkit.Must(tomlconf.ParseTable("target = 'http://127.0.0.1:8080'\n" + settings))
	return SiteConfig{Services: []serviceset.Service{{Name: "web", Builtin: "proxy", Settings: table}}}
}

func TestNewNamesNeedNotReachEveryMachine(t *testing.T) {
	for setting, want := range map[string]int{"names = ['b32']": 0, "max-posts = 3": 1} {
		if got := addedProtections(siteWithProxy(""), siteWithProxy(setting)); len(got) != want {
			t.Errorf("protections that all machines need for %q = %q, want %d", setting, got, want)
		}
	}
}

func TestGuardedSettingsNeedDrop(t *testing.T) {
	for _, test := range []struct{ prev, next, drop string }{
		{"", "unique-local = false", "unique-local"},
		{"names = ['b32']", "", ""},
		{"names = ['b32']", "names = ['shop.i2p']", ""},
		{"", "names = ['b32']", ""},
		{"max-posts = 3", "max-posts = 0", "max-posts"},
		{"max-posts = 3", "max-posts = 30", ""},
		{"max-requests = 8", "max-requests = 0", ""},
	} {
		plan := rollout.Plan{
			Trial:   rollout.Trial{Machines: []string{"m1"}},
			Effects: []rollout.Effects{{Losses: losses(siteWithProxy(test.prev), siteWithProxy(test.next))}},
		}
		if err := plan.CheckLosses(nil); (err != nil) != (test.drop != "") {
			t.Errorf("change from %q to %q: error = %v, want the loss %q", test.prev, test.next, err, test.drop)
		}
		testkit.Check(t, plan.CheckLosses([]string{test.drop}))
	}
}

func TestOmittedSiteIsALoss(t *testing.T) {
	serving := func(name string, elsewhere ...string) *Config {
		return &Config{merged: &merge{sites: []SiteConfig{{Name: name}}, elsewhere: elsewhere}}
	}
	both := &Config{merged: &merge{sites: []SiteConfig{{Name: "blog"}, {Name: "irc"}}}}

	for name, test := range map[string]struct {
		now, next *Config
		want      int
	}{
		"removed":                      {both, serving("blog"), 1},
		"renamed":                      {serving("blog"), serving("journal"), 1},
		"removed from another machine": {serving("blog", "irc"), serving("blog"), 1},
		"added":                        {serving("blog"), both, 0},
		"left to another machine":      {both, serving("blog", "irc"), 0},
	} {
		if got := siteLosses(test.now, test.next); len(got) != test.want {
			t.Errorf("%s: losses = %v, want %d", name, got, test.want)
		}
	}
}
