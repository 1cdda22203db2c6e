package setup

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/app/deployment/backupfile"
	"github.com/onelease/onelease/internal/app/process/clustermember"
	"github.com/onelease/onelease/internal/testkit"
)

// lostSite returns the backup of a site named app, and gives the machine a file in which that has one service.
func (m *machine) lostSite(service string) Options {
	var state bytes.Buffer
	keys := testkit.Keys(m.t)
	backup := testkit.Must(clustermember.BackupSingle([]clustermember.Site{{Name: "app", Dir: m.t.TempDir(), Keys: keys}}))
	testkit.Check(m.t, backup.Write(&state))

	m.write("/usr/local/bin/notes", "#!/bin/sh\n", 0o755)
	m.write(configFile, fmt.Sprintf("dir = %q\nsite = [{ name = 'app', service = [{ %s }] }]\nown-router = [{ name = 'a', edge = %q }]",
		m.path(stateDir), service, m.path(i2pdDir)), 0o640)
	return Options{Restore: &Restore{File: testkit.Must(backupfile.New(state.Bytes())), FirstKeys: keys}}
}

func (m *machine) siteState() unitState { return testkit.Must(m.unit(m.t.Context(), siteUnit)) }

func TestRestoreWaitsForData(t *testing.T) {
	onMachine(t, func(m *machine) {
		data := m.path(stateDir + "/sites/app/services/notes/data")
		named := m.path("/var/lib/onelease/blog-db/posts.db")
		o := m.lostSite(fmt.Sprintf("path = %q, settings = { file = %q, prefix = '/news' }", m.path("/usr/local/bin/notes"), named))

		var out strings.Builder
		testkit.Check(t, testkit.Must(m.Plan(m.t.Context(), o)).Apply(m.t.Context(), &out))
		if state := m.siteState(); state.active || state.enabled {
			t.Errorf("unit after the restore = %+v, want it stopped and disabled", state)
		}
		for _, dir := range []string{data, filepath.Dir(named)} {
			if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
				t.Errorf("%s has %d entries, %v; want an empty directory", dir, len(entries), err)
			}
		}
		if want := data + "\n    " + named + "\nThen start"; !strings.Contains(out.String(), want) {
			t.Errorf("output = %s, want it to list exactly %s and %s", &out, data, named)
		}

		testkit.Check(t, m.setUp(Options{}))
		if state := m.siteState(); !state.active || !state.enabled {
			t.Errorf("unit after the second run = %+v, want it running and enabled", state)
		}
	})
}

func TestRestoreWithoutDataStarts(t *testing.T) {
	for _, service := range []string{"builtin = 'echo'", "path = %q, unmanaged-data = true"} {
		onMachine(t, func(m *machine) {
			o := m.lostSite(strings.Replace(service, "%q", fmt.Sprintf("%q", m.path("/usr/local/bin/notes")), 1))
			plan := testkit.Must(m.Plan(m.t.Context(), o))
			var out strings.Builder
			plan.Describe(&out)
			testkit.Check(t, plan.Apply(m.t.Context(), &out))

			if !m.siteState().active || strings.Contains(out.String(), "before the start") {
				t.Errorf("with %s: running = %v, output = %s; want a start, and no request for data", service, m.siteState().active, &out)
			}
		})
	}
}
