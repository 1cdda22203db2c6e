package stops

import (
	"sync"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

// TestPlainStops runs each cause for an application that ends in http.Serve.
func TestPlainStops(t *testing.T) {
	switches.SkipUnlessLong(t)
	w := newWorld(t)

	var sites sync.WaitGroup // they mostly wait
	defer sites.Wait()
	check := func(k kind, o obstacle) {
		sites.Go(func() {
			t.Run(k.name+o.path, func(t *testing.T) { w.startSite(t, k, k.build(t)).checkCauses(o) })
		})
	}

	plugin := kind{name: "plugin", isPlain: true}
	check(plugin, obstacle{path: "/work", want: result{journal: "worked saved"}})
	check(plugin, obstacle{path: "/stuck-feed", want: result{journal: "saved", reason: "abandoned 1 running handler"}})
	check(plugin, obstacle{path: "/slow-save", isSlow: true, want: result{journal: "saved"}})
	check(plugin, obstacle{path: "/failed-save", want: result{reason: "cannot save the notes"}})

	linked := kind{name: "linked", isLinked: true, isPlain: true}
	check(linked, obstacle{path: "/feed", want: result{journal: "saved"}})
	check(linked, obstacle{path: "/failed-save", want: result{reason: "cannot save the notes"}})
}
