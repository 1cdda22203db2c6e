package setup

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/test/testkit"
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

// TestRestoredPluginsWaitForData restores a backup from before version 4, which has no data.
func TestRestoredPluginsWaitForData(t *testing.T) {
	for service, waits := range map[string]bool{"path = %q": true, "builtin = 'echo'": false, "path = %q, unmanaged-data = true": false} {
		onMachine(t, func(m *machine) {
			o := m.lostSite(strings.Replace(service, "%q", fmt.Sprintf("%q", m.path("/usr/local/bin/notes")), 1))
			plan := testkit.Must(m.Plan(m.t.Context(), o))
			var out strings.Builder
			plan.Describe(&out)
			testkit.Check(t, plan.Apply(m.t.Context(), &out))
			if state := m.siteState(); !state.active || !state.enabled {
				t.Errorf("with %s: unit = %+v, want it running and enabled", service, state)
			}

			dir := plugindata.Of(m.path(stateDir+"/sites/app"), "notes")
			err := dir.CheckData()
			if (err != nil) != waits || strings.Contains(out.String(), "onelease plugin restore app/notes ARCHIVE") != waits {
				t.Errorf("with %s: check of the data = %v, output = %s; want a plugin that waits: %v", service, err, &out, waits)
			}
		})
	}
}
