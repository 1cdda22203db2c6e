package plugin

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestWhichDirectoriesAreCreated(t *testing.T) {
	t.Parallel()
	switches.SkipUnlessConfines(t)
	const changed, vanished = "no longer name", "no longer exists"
	for name, c := range map[string]struct {
		confirmed, next string
		unmanaged       bool
		refusal         string
	}{
		"first deployment":       {next: "new/db"},
		"further path":           {confirmed: "old/db", next: "old/db new/db"},
		"file was never written": {confirmed: "old/none", next: "new/db"},
		"file was only read":     {confirmed: "old/read-only", next: "new/db"},
		"searched directory":     {confirmed: ".", next: "new/db"},
		"deleted cache":          {confirmed: "new/db", next: "new/db", unmanaged: true},
		"typo":                   {confirmed: "old/db", next: "new/db", refusal: changed},
		"typo, unmanaged":        {confirmed: "old/db", next: "new/db", unmanaged: true, refusal: changed},
		"from a directory":       {confirmed: "old", next: "new/a/b", refusal: changed},
		"from beside the key":    {confirmed: "db", next: "new/db", refusal: changed},
		"lost directory":         {confirmed: "new/db", next: "new/db", refusal: vanished},
	} {
		dir := t.TempDir()
		for file, mode := range map[string]os.FileMode{"key": 0o600, "db": 0o600, "old/db": 0o600, "old/read-only": 0o400} {
			testkit.WriteFile(t, filepath.Join(dir, file), "content", mode)
		}
		naming := func(paths string) *spec {
			s := &spec{unmanagedData: c.unmanaged, hidden: func() []string { return []string{dir + "/key"} }}
			for n, path := range strings.Fields(paths) {
				s.settings += fmt.Sprintf("path%d = %q\n", n, filepath.Join(dir, path))
			}
			return s
		}

		i := &instance{s: &Supervisor{current: naming(c.confirmed), store: plugindata.Open("")}, spec: naming(c.next), log: slog.New(slog.DiscardHandler)}
		_, err := i.prepareConfinement()
		wantCreated := c.refusal == ""
		if created := userfile.Exists(dir + "/new"); created != wantCreated {
			t.Errorf("%s: the directory is created = %v, with the error %v; want %v", name, created, err, wantCreated)
		}
		if !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: error = %v, want %q", name, err, c.refusal)
		}
	}
}

func TestCreatedDirectoryReplacesNoData(t *testing.T) {
	t.Parallel()
	c, key := besideKey(t, "serial")
	c.Name = "site"
	c.Dir = t.TempDir()
	c.MustStart = true
	c.Env = []string{"DATABASE=" + key + "-db/posts"}
	mistyped := c
	mistyped.Env = []string{"DATABASE=" + key + "-bd/posts"}

	r := start(t, c)
	pid := r.untilRunning()
	r.untilLogged("dir=" + key + "-db")
	testkit.WriteFile(t, key+"-db/posts", "precious", 0o600)
	testkit.WriteFile(t, plugindata.Open(c.Dir).Data()+"/file", "", 0o600) // a release would stop the process

	if err := r.sup.UpdateFrom(t.Context(), mistyped); err == nil || r.pid() != pid {
		t.Errorf("update with a typo = %v, with the process %d; want a refusal, and still %d", err, r.pid(), pid)
	}
	r.stop()
	wantFailedStart(t, mistyped)

	testkit.Check(t, os.RemoveAll(key+"-db"))
	testkit.Check(t, plugindata.Open(c.Dir).ForgetData()) // as in a directory of 0.12
	wantFailedStart(t, c)
	if userfile.Exists(key+"-bd") || userfile.Exists(key+"-db") {
		t.Fatal("a refusal has created a directory")
	}

	testkit.Check(t, os.Mkdir(key+"-db", 0o700)) // as the error advises
	start(t, c).untilRunning()
}

func TestBackupOfAPluginWithNamedFiles(t *testing.T) {
	t.Parallel()
	c, key := besideKey(t, "serial")
	c.Name = "site"
	c.Dir = t.TempDir()
	inside := plugindata.Open(c.Dir).Data() + "/sessions"
	outside := key + "-db/posts"
	c.Env = []string{"SESSIONS=" + inside, "DATABASE=" + outside, "EXPORT=" + key + "-db/unwritten"}
	r := start(t, c)
	r.untilRunning()
	testkit.WriteFile(t, inside, "precious", 0o600)
	testkit.WriteFile(t, outside, "precious", 0o600)

	warnings, err := backUp(t, r.sup)
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], outside) {
		t.Errorf("backup = %v with the warnings %q, want only one that names %s", err, warnings, outside)
	}

	pid := r.untilRunning()
	testkit.Check(t, os.RemoveAll(key+"-db"))
	if _, err := backUp(t, r.sup); err == nil || r.pid() != pid {
		t.Errorf("backup of a plugin that could not start again = %v, with the process %d; want a refusal, and still %d", err, r.pid(), pid)
	}
}

func TestLinkIntoAMissingVolumeStartsNoPlugin(t *testing.T) {
	t.Parallel()
	c := Config{Path: smallProgram(t, "serial"), Dir: t.TempDir(), MustStart: true}
	mountPoint := t.TempDir()
	testkit.Check(t, os.Symlink(mountPoint+"/notes", plugindata.Open(c.Dir).Data()))
	wantFailedStart(t, c)
}

// wantFailedStart needs a Config with MustStart.
func wantFailedStart(t *testing.T, c Config) {
	t.Helper()
	r := start(t, c)
	r.untilLogged("cannot start plugin")
	if err := <-r.done; !errors.Is(err, errStart) {
		t.Errorf("Serve = %v, want a failed start", err)
	}
}

// putConverting installs a plugin that first appends its kind to $DATABASE and to a companion of that.
func (p *installed) putConverting(kind string) {
	script := fmt.Sprintf("#!/bin/sh\nprintf '%s;' | tee -a $DATABASE >>$DATABASE.format\nexec %s\n", kind, program(p.t, kind))
	testkit.Check(p.t, os.Rename(testkit.WriteFile(p.t, p.path+".new", script, 0o755), p.path))
}

func TestRefusedReleaseLeavesNamedFiles(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	p, db := install(t, "web-1"), testkit.TempFile(t, "db", "precious", 0o600)
	c := Config{Path: p.path, Dir: t.TempDir(), Env: []string{"DATABASE=" + db}}
	wantUnchanged := func(when string) {
		t.Helper()
		if content := testkit.Must(os.ReadFile(db)); string(content) != "precious" || userfile.Exists(db+".format") {
			t.Errorf("named file %s = %q, with a companion = %v; want it unchanged, and none", when, content, userfile.Exists(db+".format"))
		}
	}

	r := startWeb(t, c)
	p.putConverting("web-broken")
	if err := r.sup.Reload(t.Context()); err == nil {
		t.Fatal("Reload of a broken version = nil, want a refusal")
	}
	wantUnchanged("after a refused reload")
	r.stop()

	startWeb(t, c).expectPage("after a start with the broken version", "1")
	wantUnchanged("after a refused start")
}

// TestRefusalLeavesAFileToItsOtherUser has a second plugin that keeps the named file open, and later stops.
func TestRefusalLeavesAFileToItsOtherUser(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	p, db := install(t, "web-1"), testkit.TempFile(t, "db", "", 0o600)
	env := []string{"DATABASE=" + db}
	otherDir := plugindata.Open(t.TempDir())
	other := startWeb(t, Config{Path: install(t, "web-1").path, Dir: otherDir.Dir(), Env: env})
	testkit.Until(t, "the other plugin to be confirmed", func() bool { return len(otherDir.NamedPaths()) > 0 })
	r := startWeb(t, Config{Path: p.path, Dir: t.TempDir(), Env: env})
	p.putConverting("web-broken")

	refuse := func(when string) {
		t.Helper()
		err := r.sup.Reload(t.Context())
		if content := string(testkit.Must(os.ReadFile(db))); err == nil || content != "web-broken;" {
			t.Errorf("%s: Reload = %v, file = %q; want a refusal, and only the first conversion", when, err, content)
		}
	}
	refuse("beside the other plugin")
	other.stop()
	refuse("after its stop")
}

func TestVersionsNeverShareANamedFile(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, unmanaged := range map[string]bool{"not yet written": false, "next version unmanaged": true} {
		t.Run(name, func(t *testing.T) {
			old := Config{Name: "site", Path: install(t, "web-1").path, Dir: t.TempDir(), Env: []string{"DATABASE=" + t.TempDir() + "/db"}}
			next := old
			next.StartLimit = testkit.HangLimit
			next.UnmanagedData = unmanaged
			startWeb(t, old).stop() // this leaves the state directory empty

			r := startWeb(t, old)
			testkit.Check(t, r.sup.ReloadFrom(t.Context(), next))
			if log := r.logs.String(); !strings.Contains(log[:strings.LastIndex(log, "plugin ready")], "exit status 0") {
				t.Error("the new process was ready before the old one had exited")
			}
		})
	}
}
