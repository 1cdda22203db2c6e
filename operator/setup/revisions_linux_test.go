package setup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/test/testkit"
)

func TestFollowingIsProposedOnlyOnce(t *testing.T) {
	onMachine(t, func(m *machine) {
		testkit.Check(t, m.setUp(Options{}))
		m.wantIn(configFile, "follow-revisions = true")

		testkit.Check(t, m.setUp(Options{Follow: new(false)}))
		testkit.Check(t, m.setUp(Options{}))
		m.wantIn(configFile, "follow-revisions = false")
	})
}

func TestJoinExpectsTheRevision(t *testing.T) {
	onMachine(t, func(m *machine) {
		testkit.Check(t, m.setUp(Options{Cluster: "10.0.0.1:7660"}))
		other, o := m.invited()
		invited := testkit.Must(readInvitation(o.Join))
		invited.Revision = &revision.Manifest{Sites: []string{"blog", "files", "ssh"}, Definition: `site = [
			{ name = "files", hops = 2, service = [{ builtin = "site", settings = { root = "/nowhere" } }] },
			{ name = "ssh", service = [{ builtin = "proxy", settings = { target = "tcp://127.0.0.1:22" } }] },
		]`}
		other.write("/invitation", string(testkit.Must(json.Marshal(invited))), 0o600)

		testkit.Check(t, other.setUp(o))
		other.wantIn(configFile, "follow-revisions = true", `name = "files"`, "hops = 2")
		if file := other.read(configFile); strings.Contains(file, "service") || strings.Contains(file, `"ssh"`) {
			t.Errorf("file of the new machine = %s, want no service, and no consent to ssh", file)
		}
	})
}

func TestUndoSeesTheRevision(t *testing.T) {
	onMachine(t, func(m *machine) {
		testkit.Check(t, m.setUp(Options{}))
		bundle := revision.NewBundle(fmt.Sprintf(`site = [
			{ name = "blog", service = [{ builtin = "proxy", settings = { target = "http://127.0.0.1:8080", allow = [%q] } }] },
		]`, testkit.Keys(t).Destination.Base32()))
		digest := testkit.Must(bundle.Seal())
		testkit.Check(t, revision.NewStore(m.path(stateDir+"/revisions")).Fetch(t.Context(), digest, bundle.Send))
		m.write(stateDir+"/revisions/state.json", fmt.Sprintf(`{"start": {"number": 1, "digest": "%s"}}`, digest), 0o600)

		wantError(t, m.undo(), "--drop accesslist")
	})
}

func TestRestoreKeepsTheAddress(t *testing.T) {
	onMachine(t, func(m *machine) {
		var state bytes.Buffer
		keys := testkit.Keys(t)
		backup := testkit.Must(clustermember.BackupSingle([]clustermember.Site{{Name: "lost", Dir: t.TempDir(), Keys: keys}}))
		testkit.Check(t, backup.Write(&state))
		restore := &Restore{File: testkit.Must(backupfile.New(state.Bytes()))}
		writeFile := func(site string) {
			m.write(configFile, fmt.Sprintf("dir = %q\nsite = [{ name = %q, service = [{ builtin = 'echo' }] }]\nown-router = [{ name = 'a', edge = %q }]",
				m.path(stateDir), site, m.path(i2pdDir)), 0o640)
		}

		wantError(t, m.setUp(Options{Restore: restore}), "lacks the sites' definition")
		writeFile("other")
		wantError(t, m.setUp(Options{Restore: restore}), "--keys")
		restore.FirstKeys = keys
		wantError(t, m.setUp(Options{Restore: restore}), "would get a new address")
		writeFile("lost")
		wantError(t, m.setUp(Options{Restore: restore, Cluster: "10.0.0.1:7660"}), "without --cluster")

		testkit.Check(t, m.setUp(Options{Restore: restore}))
		m.wantIn(stateDir+"/sites/lost/destination.dat", string(keys.Bytes()))
		wantError(t, m.setUp(Options{Restore: restore}), "omit --restore")
	})
}
