package upprocess

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/raftstate/ledger"
)

func TestHolder(t *testing.T) {
	serving := func(stocks ...serviceset.Stock) Inventory {
		return Inventory{Sites: []SiteStock{{Name: "app", Services: stocks}}}
	}
	var (
		full     = serving(serviceset.Stock{Service: "notes", HasState: true})
		named    = serving(serviceset.Stock{Service: "notes", Named: []string{"/srv/db"}})
		empty    = serving(serviceset.Stock{Service: "notes"})
		static   = serving()
		retired  = Inventory{}
		silent   = Inventory{Problem: "it does not respond: start it"}
		none     = ledger.Choice{}
		onWest   = ledger.Choice{Chosen: "west", Counted: true, DataDirectories: 1}
		noData   = ledger.Choice{Chosen: "west", Counted: true}
		lost     = ledger.Choice{Chosen: "west", Counted: true, DataDirectories: 1, Lost: true}
		split    = ledger.Choice{Counted: true, DataDirectories: 1}
		separate = ledger.Choice{Chosen: "backend", Counted: true, DataDirectories: 1}
	)
	for name, c := range map[string]struct {
		east, west  Inventory
		choice      ledger.Choice
		hasPlugins  bool
		holder, gap string
	}{
		"no data":                      {empty, empty, none, true, "", ""},
		"one machine has data":         {empty, full, none, true, "west", ""},
		"named files count":            {named, empty, none, true, "east", ""},
		"an older copy is ignored":     {full, full, onWest, true, "west", ""},
		"only the chosen one matters":  {silent, full, onWest, true, "west", ""},
		"a static site needs nobody":   {static, silent, none, false, "", ""},
		"no data was counted":          {empty, silent, noData, true, "", ""},
		"a retired site":               {retired, retired, onWest, false, "", ""},
		"split":                        {full, full, split, true, "", "split over east, west"},
		"split, not yet recorded":      {full, full, none, true, "", "split over east, west"},
		"the chosen one is silent":     {full, silent, onWest, true, "", "west may have data, but it does not respond"},
		"another one is silent":        {full, silent, none, true, "east", "start it"},
		"a silent one's own site":      {retired, silent, none, false, "", "start it"},
		"lost, with a namesake's data": {empty, full, lost, true, "", "waits for the data that west had"},
		"recorded, but missing":        {full, empty, onWest, true, "", "recorded data on west"},
		"on a separate backend":        {static, static, separate, false, "", "recorded data on backend"},
		"not started anywhere":         {retired, retired, none, true, "", "no machine runs"},
	} {
		c.east.Machine = "east"
		c.west.Machine = "west"
		inventory, err := Survey{c.east, c.west}.Holder("app", c.choice, c.hasPlugins)
		var holder string
		if inventory != nil {
			holder = inventory.Machine
		}
		if holder != c.holder || (err != nil) != (c.gap != "") || !strings.Contains(fmt.Sprint(err), c.gap) {
			t.Errorf("%s: Holder = %q, %v; want %q, and the gap %q", name, holder, err, c.holder, c.gap)
		}
	}
}

func TestLongRequestEndsWithItsMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dies := time.Now().Add(time.Hour)
		pings := 0
		ctx, cancel := whileSucceeding(t.Context(), func(ctx context.Context) error {
			pings++
			if time.Now().After(dies) {
				<-ctx.Done()
			}
			if pings%maxMissedPings != 0 {
				return errors.New("lost")
			}
			return ctx.Err()
		})
		defer cancel()

		<-ctx.Done()
		if after, limit := time.Since(dies), maxMissedPings*(pingInterval+peerTimeout); after < 0 || after > limit {
			t.Errorf("request ended %v after the machine died, want within %v", after, limit)
		}
	})
}
