package upprocess

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/raftstate/ledger"
)

func TestCompareList(t *testing.T) {
	for name, c := range map[string]struct {
		list, stored             string
		delay, storedDelay       time.Duration
		servesFreely             bool
		wantUnbound, wantWaiting bool
	}{
		"no list":       {servesFreely: true},
		"in force":      {list: "a b", stored: "a b", delay: time.Hour, storedDelay: time.Hour},
		"new site":      {list: "a"},
		"first list":    {list: "a", stored: "a", servesFreely: true, wantUnbound: true},
		"shorter list":  {list: "a", stored: "a b", wantUnbound: true},
		"longer delay":  {list: "a b", stored: "a b", delay: time.Hour, wantUnbound: true},
		"longer list":   {list: "a b", stored: "a", wantWaiting: true},
		"shorter delay": {list: "a b", stored: "a b", storedDelay: time.Hour, wantWaiting: true},
		"removed list":  {stored: "a", wantWaiting: true},
	} {
		var cfg SiteConfig
		cfg.OneAtATime, cfg.FailoverDelay = strings.Fields(c.list), backend.Duration(c.delay)
		stored := ledger.Choice{Machines: strings.Fields(c.stored), Chosen: "a", FailoverDelay: c.storedDelay}
		unbound, waiting := compareList(cfg, stored, !c.servesFreely)
		if (unbound != "") != c.wantUnbound || (waiting != "") != c.wantWaiting {
			t.Errorf("%s: unbound = %q, waiting = %q; want %v and %v", name, unbound, waiting, c.wantUnbound, c.wantWaiting)
		}
	}
}
