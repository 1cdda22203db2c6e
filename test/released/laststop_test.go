package released_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

const lastStop = "/services/notes/last-stop"

// TestUncleanStop reads each kind of record on the day of its stop.
func TestUncleanStop(t *testing.T) {
	for _, release := range releases.Since("0.11") {
		for name, reason := range map[string]string{
			"plugin-unclean":     "exit status 3",
			"plugin-interrupted": "Onelease exited before the service had stopped",
		} {
			site := release.String() + "/" + name
			t.Run(site, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					date, _, _ := strings.Cut(goldenfiles.Read(t, site+lastStop), ": ")
					stoppedAt := testkit.Must(time.Parse(time.RFC3339, date))
					time.Sleep(time.Until(stoppedAt) + time.Minute)

					warning := plugindata.Of(goldenfiles.Unpack(t, site), "notes").UncleanStop()
					if !strings.Contains(warning, date) || !strings.Contains(warning, reason) {
						t.Errorf("warning = %q, want one with %q and %q", warning, date, reason)
					}
				})
			})
		}
	}
}

func TestCleanStop(t *testing.T) {
	for _, release := range releases.Since("0.11") {
		site := release.String() + "/plugin"
		if record := goldenfiles.Read(t, site+lastStop); record == "" || strings.TrimSpace(record) != "" {
			t.Fatalf("record of %s = %q, want a blank one", site, record)
		}
		if warning := plugindata.Of(goldenfiles.Unpack(t, site), "notes").UncleanStop(); warning != "" {
			t.Errorf("warning for %s = %q, want none", site, warning)
		}
	}
}
