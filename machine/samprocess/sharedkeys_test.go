package samprocess

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// TestSharedKeysWarn opens one Destination on the Hostings of two bridges. A program that only
// reconnects to its own bridge must cause no warning.
func TestSharedKeysWarn(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network
	for kind, newRouters := range map[string]func(*testing.T) [2]onelease.Router{
		"stock": func(t *testing.T) [2]onelease.Router {
			network := embedded.Start(embedded.Config{})
			t.Cleanup(network.Close)
			return [2]onelease.Router(network.Routers())
		},
		"own": func(t *testing.T) (routers [2]onelease.Router) {
			t.Cleanup(func() { time.Sleep(time.Minute) }) // packets are still on their way
			network := clustertest.NewNetwork(t)
			for i := range routers {
				routers[i] = onelease.Router{Name: "a", Own: &onelease.OwnRouter{Dial: network.NewRouter().Dial, Length: 1}}
			}
			return routers
		},
	} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkSharedKeys(t, newRouters(t)) })
		})
	}
}

func checkSharedKeys(t *testing.T, routers [2]onelease.Router) {
	const advice = "--builtin sam"
	var log logtest.Buffer
	var bridges [2]*onelease.Hosting
	for i, r := range routers {
		r.Member, r.Publisher = true, true
		bridges[i] = testkit.Must(onelease.NewHosting(onelease.HostingConfig{Routers: []onelease.Router{r}, Logger: slog.New(slog.NewTextHandler(&log, nil))}))
		defer bridges[i].Close()
	}
	keys := testkit.Keys(t)
	serve := func(h *onelease.Hosting) *onelease.Hosted {
		defer time.Sleep(3 * time.Minute)
		return testkit.Must(h.Open(t.Context(), onelease.Opening{Keys: keys, Publish: true}))
	}

	serve(bridges[0]).Close()
	serve(bridges[0])
	if strings.Contains(log.String(), advice) {
		t.Fatalf("log with one bridge = %s, want no warning", &log)
	}

	serve(bridges[1])
	if !strings.Contains(log.String(), advice) {
		t.Errorf("log with two bridges = %s, want a warning that names the service", &log)
	}
	var status admin.Snapshot
	for _, h := range bridges {
		samport.CheckDuplicates(&status, h)
	}
	if routers[0].Own != nil && !strings.Contains(fmt.Sprint(status.Checks), advice) {
		t.Errorf("checks = %v, want a warning that names the service", status.Checks)
	}
	log.KeepsQuiet(t, keys.Destination)
}
