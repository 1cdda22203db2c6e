package upprocess

import (
	"testing"

	"github.com/onelease/onelease/internal/app/deployment/rollout"
	"github.com/onelease/onelease/internal/app/services/serviceset"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/testkit"
)

func TestGuardedSettingsNeedDrop(t *testing.T) {
	site := func(settings string) SiteConfig {
		table := testkit.Must(tomlconf.ParseTable("target = 'http://127.0.0.1:8080'\n" + settings))
		return SiteConfig{Services: []serviceset.Service{{Name: "web", Builtin: "proxy", Settings: table}}}
	}

	for _, test := range []struct{ prev, next, drop string }{
		{"names = ['b32']", "", "names"},
		{"names = ['b32']", "names = ['shop.i2p']", ""},
		{"", "names = ['b32']", ""},
		{"max-posts = 3", "max-posts = 0", "max-posts"},
		{"max-posts = 3", "max-posts = 30", ""},
		{"max-requests = 8", "max-requests = 0", ""},
	} {
		plan := rollout.Plan{
			Trial:   rollout.Trial{Machines: []string{"m1"}},
			Effects: []rollout.Effects{{Losses: losses(site(test.prev), site(test.next))}},
		}
		if err := plan.CheckLosses(nil); (err != nil) != (test.drop != "") {
			t.Errorf("change from %q to %q: error = %v, want the loss %q", test.prev, test.next, err, test.drop)
		}
		testkit.Check(t, plan.CheckLosses([]string{test.drop}))
	}
}
