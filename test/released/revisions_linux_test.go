package released_test

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/backupfile"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// eachWithRevisions runs a parallel subtest for each release that stores revisions, and the data and
// versions of plugins.
func eachWithRevisions(t *testing.T, test func(t *testing.T, release string)) {
	for _, release := range releases.Since("0.6") {
		t.Run(release.String(), func(t *testing.T) {
			t.Parallel()
			test(t, release.String()+"/")
		})
	}
}

// notesData is the data of the recorded plugin "notes". That is a script which appends its version to the file
// "starts" there, and then runs the file "program".
type notesData string

// provideProgram completes the plugin in a process's directory.
func provideProgram(t *testing.T, dir, program string) notesData {
	data := filepath.Join(dir, "services/notes/data")
	testkit.Check(t, os.MkdirAll(data, 0o700))
	for _, version := range testkit.Must(filepath.Glob(data + "*")) { // with its copies
		if testkit.Must(os.Lstat(version)).IsDir() {
			link := filepath.Join(version, "program")
			testkit.Check(t, os.RemoveAll(link)) // a backup has the link to the recording's program
			testkit.Check(t, os.Symlink(program, link))
		}
	}
	return notesData(data)
}

func (d notesData) starts() string {
	content, _ := os.ReadFile(filepath.Join(string(d), "starts")) // an older backup has no data
	return string(content)
}

// wantStart waits until the data has one more start than before, which must be of that version.
func (d notesData) wantStart(t *testing.T, before, version string) {
	t.Helper()
	testkit.Until(t, "the plugin has started", func() bool { return len(d.starts()) > len(before) })
	if got, want := d.starts(), before+version+"\n"; got != want {
		t.Errorf("starts of the plugin = %q, want %q", got, want)
	}
}

// runNotes runs the recorded plugin in dir.
func runNotes(t *testing.T, dir, program string, changes ...func(*upprocess.Config)) (notesData, *upprocess.Process) {
	data := provideProgram(t, dir, program)
	process, _ := runSites(t, dir, false, append(changes, serveNotes)...)
	return data, process
}

func serveNotes(cfg *upprocess.Config) {
	path := filepath.Join(cfg.Dir, "notes.plugin")
	cfg.Services = []serviceset.Service{{Name: "notes", Path: path, Settings: map[string]any{"port": 7007}}}
}

// TestPluginVersions checks that a plugin keeps its data and its rollback, and that both stored versions run.
func TestPluginVersions(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	eachWithRevisions(t, func(t *testing.T, release string) { testPluginVersions(t, release, program) })
}

func testPluginVersions(t *testing.T, release, program string) {
	run := func(t *testing.T, dir string) (notesData, *upprocess.Process) { return runNotes(t, dir, program) }
	t.Run("rollback to the earlier version", func(t *testing.T) {
		t.Parallel()
		data, process := run(t, copyOf(t, release+"plugin"))
		testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })
		data.wantStart(t, "1\n2\n", "2")
		testkit.Must(backendprocess.Rollback(t.Context(), process.Control(), "notes"))
		data.wantStart(t, "1\n2\n2\n", "1")
	})
	t.Run("a broken program yields to the confirmed one", func(t *testing.T) {
		t.Parallel()
		dir := copyOf(t, release+"plugin")
		testkit.Check(t, os.Remove(filepath.Join(dir, "notes.plugin")))
		testkit.WriteFile(t, filepath.Join(dir, "notes.plugin"), "#!/bin/sh\nexit 1\n", 0o500)
		data, _ := run(t, dir)
		data.wantStart(t, "1\n2\n", "2")
	})
	t.Run("a rollback holds", func(t *testing.T) {
		t.Parallel()
		data, _ := run(t, copyOf(t, release+"plugin-withdrawn"))
		data.wantStart(t, "1\n2\n2\n1\n", "1")
	})
}

// isBefore reports whether a golden file's name begins with a release before first.
func isBefore(name string, first releases.Release) bool {
	number, _, _ := strings.Cut(name, "/")
	return releases.Release(number).Before(first)
}

// backupHasData reports whether the backups of a golden file's release have the plugins' data.
func backupHasData(name string) bool { return !isBefore(name, "0.13") }

// restorePlugin puts back a recorded machine's plugin, which a backup without a revision lacks.
func restorePlugin(t *testing.T, machine, dir string) {
	testkit.WriteFile(t, filepath.Join(dir, "notes.plugin"), goldenfiles.Read(t, machine+"/notes.plugin"), 0o500)
}

func passphraseOf(t *testing.T, name string) *keystore.Secret {
	passphrase := goldenfiles.Read(t, filepath.Dir(name)+"/passphrase")
	path := testkit.WriteFile(t, filepath.Join(t.TempDir(), "passphrase"), passphrase, 0o600)
	return testkit.Must(keystore.PassphraseFile(path))
}

// stateInBackup opens a backup with its passphrase.
func stateInBackup(t *testing.T, name string) *ledger.State {
	file := testkit.Must(backupfile.Read(goldenfiles.Unpack(t, name)))
	testkit.Must(file.Open(nil, passphraseOf(t, name)))
	return file.Backup.State
}

// restoredWhole restores a backup with nothing but its passphrase.
func restoredWhole(t *testing.T, name string) string {
	r := &clustermember.Restoration{Dir: testkit.SocketDir(t), Secret: passphraseOf(t, name)}
	testkit.Check(t, testkit.Must(backupfile.Read(goldenfiles.Unpack(t, name))).Restore(t.Context(), r))
	return r.Dir
}

// TestRevisions checks that directories and whole backups serve their revision at the recorded addresses, with
// all protections, and that the directories can return to the revision before it.
func TestRevisions(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	eachWithRevisions(t, func(t *testing.T, release string) {
		for _, name := range []string{"single", "machine-v8", "single.backup", "machine-v8.backup"} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				testRevisions(t, release, name, program)
			})
		}
	})
}

func testRevisions(t *testing.T, release, name, program string) {
	isBackup, inCluster := strings.HasSuffix(name, ".backup"), strings.HasPrefix(name, "machine")
	open := copyOf
	if isBackup {
		open = restoredWhole
	}
	dir := open(t, release+name)
	keysOf := func(siteDir string) *i2p.Keys {
		return readKeys(t, filepath.Join(release, "up", siteDir, "destination.dat"))
	}
	main, blog, shop := keysOf("").Destination, keysOf("sites/blog").Destination, keysOf("sites/shop")
	settings := testkit.Must(testkit.Must(sitestate.Find(dir, shop.Destination.Hash())).Settings(shop))
	if got := settings.Reply("").GetClients(); !slices.Equal(got, []string{"alice", "carol"}) {
		t.Errorf("clients = %q, want alice and carol", got)
	}

	data := provideProgram(t, dir, program)
	starts := data.starts()
	wantStarts := "1\n2\n"
	switch {
	case isBackup && !backupHasData(release):
		wantStarts = ""
	case !isBackup && backupHasData(release): // the backup has restarted the plugin
		wantStarts += "2\n"
	}
	if starts != wantStarts {
		t.Errorf("recorded starts of the plugin = %q, want %q", starts, wantStarts)
	}
	var access string
	process, _ := runSites(t, dir, inCluster, func(cfg *upprocess.Config) {
		cfg.FollowRevisions, cfg.Services, cfg.Sites = true, nil, nil
		access = cfg.OwnRouters[0].Access
	})
	if isBackup && inCluster && !backupHasData(release) {
		chooseMachineOne(t, process) // the backup lacks the plugin's data, for which the site waits
	}
	testkit.Until(t, "all sites are ready", func() bool { return len(process.Sites()) == 3 && process.Watch().Ready() })
	for i, want := range []string{main.Base32(), blog.Base32(), privacy.Address(shop.Destination, blind.PSK)} {
		if s := process.Sites()[i]; s.Address() != want {
			t.Errorf("site %s is at %s, want %s", s.Name(), s.Address(), want)
		}
	}
	testkit.Until(t, "the visitor of blog is blocked", func() bool {
		sites := testkit.Must(backendprocess.AskVisitors(t.Context(), process.Control(), backendprocess.VisitorRequest{Site: "blog"}))
		return len(sites[0].Blocked) == 1
	})
	if m, _ := process.Member(); inCluster {
		state := m.Node().Store().State()
		list := []string{"one"}
		if isBefore(release, "0.13") { // a list could name a machine that had not joined
			list = append(list, "two")
		}
		if c := state.Destination(blog.Hash()).Choice; state.Version != ledger.Version || c.Chosen != "one" || !slices.Equal(c.Machines, list) {
			t.Errorf("state version = %d, choice = %+v; want version %d, and one chosen of %q", state.Version, c, ledger.Version, list)
		}
	}

	wantPage := visitorOf(t, access, main)
	wantPage("/", "page 2\n")
	wantPage("/docs/kept.txt", "unchanged\n")
	data.wantStart(t, starts, "2")
	if isBackup {
		return
	}

	client := rollout.Client{Control: process.Control(), Progress: io.Discard}
	plan := testkit.Must(client.PlanRollback(t.Context(), testkit.Must(client.Current(t.Context())).Record))
	testkit.Check(t, client.Deploy(t.Context(), plan))
	wantPage("/", "page 1\n")
	data.wantStart(t, starts+"2\n", "1")
}

// visitorOf returns a function that checks a page of a site, through the router with that access file.
func visitorOf(t *testing.T, access string, site i2p.Destination) func(path, want string) {
	router := onelease.Router{Name: "a", Own: &onelease.OwnRouter{Dial: testkit.Must(link.ReadAccess(access)).Dial, Length: 2}}
	visitor := testkit.Must(onelease.Start(onelease.Config{Dir: t.TempDir(), Logger: quiet(t), Routers: []onelease.Router{router}}))
	t.Cleanup(func() { visitor.Close() })
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: visitor.DialContext, DisableKeepAlives: true}}
	return func(path, want string) {
		t.Helper()
		var response *http.Response
		testkit.Within(t, 2*time.Minute, "the site responds", func() bool {
			var err error
			response, err = client.Get("http://" + site.Base32() + path) // the netDB may not have the site yet
			return err == nil
		})
		defer response.Body.Close()
		if got := string(testkit.Must(io.ReadAll(response.Body))); got != want {
			t.Errorf("page %s = %q, want %q", path, got, want)
		}
	}
}

// TestMachineAfterSetup checks that the configuration and state which "setup --cluster" has left serve the
// imported addresses, and keep a revocation that the file of clients lacks.
func TestMachineAfterSetup(t *testing.T) {
	t.Parallel()
	eachWithRevisions(t, testMachineAfterSetup)
}

func testMachineAfterSetup(t *testing.T, release string) {
	root := copyOf(t, release+"setup")
	path := filepath.Join(root, "etc/onelease/up-site.toml")
	testkit.WriteFile(t, path, strings.ReplaceAll(string(testkit.Must(os.ReadFile(path))), `"/`, `"`+root+"/"), 0o600)
	stored := upprocess.Default()
	testkit.Must(tomlconf.ReadFile(path, &stored))
	for i := range stored.Sites { // the proxies' targets do not exist
		stored.Sites[i].Services = []serviceset.Service{{Builtin: "echo"}}
	}

	process, _ := runSites(t, stored.Dir, true, func(cfg *upprocess.Config) {
		cfg.FollowRevisions, cfg.Services, cfg.Sites = stored.FollowRevisions, nil, stored.Sites
	})
	testkit.Until(t, "all sites are ready", func() bool { return process.Watch().Ready() })
	blog := testkit.Must(i2p.ReadKeyFile(filepath.Join(root, "var/lib/i2pd/blog.dat")))
	wiki := testkit.Must(i2p.ReadKeyFile(filepath.Join(root, "var/lib/i2pd/wiki.dat")))
	for i, want := range []string{blog.Destination.Base32(), privacy.Address(wiki.Destination, blind.PSK)} {
		if s := process.Sites()[i]; s.Address() != want {
			t.Errorf("site %s is at %s, want %s", s.Name(), s.Address(), want)
		}
	}
	m, _ := process.Member()
	settings := testkit.Must(privacy.Read(wiki, m.Node().Store().State()))
	if got := settings.Reply("").GetClients(); m.Name() != "east" || !slices.Equal(got, []string{"alice"}) {
		t.Errorf("machine %s has the clients %q, want east with alice", m.Name(), got)
	}
}
