package plugin

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// dataPlaces give a Config a directory for the file "db", and return that directory.
var dataPlaces = map[string]func(*testing.T, *Config) string{
	"state directory": func(_ *testing.T, c *Config) string { return plugindata.Open(c.Dir).Data() },
	"named file": func(t *testing.T, c *Config) string {
		dir := t.TempDir()
		c.Env = []string{"DATABASE=" + dir + "/db"}
		return dir
	},
	"named directory": func(t *testing.T, c *Config) string {
		dir := t.TempDir()
		c.Env = []string{"DATABASE=" + dir}
		return dir
	},
}

// unmount makes a directory look like the mount point of a missing volume, or like a new volume.
func unmount(t *testing.T, dir string) (mount func()) {
	testkit.Check(t, os.Rename(dir, dir+".volume"))
	testkit.Check(t, os.MkdirAll(dir+"/lost+found", 0o700))
	return func() { testkit.Check(t, os.Rename(dir+".volume/db", dir+"/db")) }
}

// startWithoutData starts a plugin that must wait for its data, and returns the reason.
func startWithoutData(t *testing.T, c Config) (r *rig, reason string) {
	t.Helper()
	r = start(t, c, fast)
	testkit.Until(t, "the plugin to run, or to be refused twice", func() bool { return r.pid() != 0 || r.sup.Stats().Restarts >= 2 })
	reason = r.sup.Stats().LastExit.Reason
	if r.pid() != 0 || !strings.Contains(reason, "vanished") {
		t.Fatalf("process = %d, last failure = %q; want none, since the data has vanished", r.pid(), reason)
	}
	return r, reason
}

func TestVanishedDataStartsNoPlugin(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, place := range dataPlaces {
		t.Run(name, func(t *testing.T) {
			p := install(t, "web-1")
			c := Config{Path: p.path, Dir: t.TempDir(), MustStart: true}
			dir := place(t, &c)
			r := startWeb(t, c)
			testkit.WriteFile(t, dir+"/db", "precious", 0o600)
			r.stop()

			mount := unmount(t, dir)
			r, _ = startWithoutData(t, c)
			if err := r.sup.Reload(t.Context()); !errors.Is(err, plugindata.ErrVanished) {
				t.Errorf("Reload without the data = %v, want ErrVanished", err)
			}
			mount()
			r.node.await(t, webPort).Close()
			r.expectPage("after the return of the data", "1")
			r.stop()

			testkit.Check(t, os.Remove(dir+"/db"))
			p.put("web-2")
			r, reason := startWithoutData(t, c)
			testkit.Check(t, os.Remove(regexp.MustCompile(`remove (\S+)$`).FindStringSubmatch(reason)[1]))
			r.node.await(t, webPort).Close()
			r.expectPage("after the advice to start without the data", "2")
		})
	}
}

func TestPluginMayDeleteItsFiles(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, place := range dataPlaces {
		t.Run(name, func(t *testing.T) {
			c := Config{Path: install(t, "web-1").path, Dir: t.TempDir()}
			file := place(t, &c) + "/db"
			for step, restart := range map[string]func(*rig){
				"crash":  (*rig).restart,
				"reload": func(r *rig) { testkit.Check(t, r.sup.Reload(t.Context())) },
				"stop":   func(*rig) {},
			} {
				testkit.WriteFile(t, file, "expendable", 0o600)
				r := startWeb(t, c)
				testkit.Check(t, os.Remove(file))
				restart(r)
				r.node.await(t, webPort).Close()
				r.expectPage("after a "+step, "1")
				r.stop()

				r = startWeb(t, c)
				r.stop()
			}
		})
	}
}

// TestRecordFollowsARunningPlugin covers a crash of Onelease, which records no exit.
func TestRecordFollowsARunningPlugin(t *testing.T) {
	t.Parallel()
	c := Config{Path: install(t, "web-1").path, Dir: t.TempDir()}
	start(t, c, func(s *Supervisor) { s.timing.view = 10 * time.Millisecond }).untilRunning()
	isRecorded := func() bool {
		_, err := os.Stat(filepath.Join(c.Dir, "has-data"))
		return err == nil
	}

	file := testkit.WriteFile(t, plugindata.Open(c.Dir).Data()+"/db", "", 0o600)
	testkit.Until(t, "the data to be recorded", isRecorded)
	testkit.Check(t, os.Remove(file))
	testkit.Until(t, "the record to be removed", func() bool { return !isRecorded() })
}

func TestStartsThatNeedNoVanishedData(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, change := range map[string]func(*Config){
		"unmanaged-data": func(c *Config) { c.UnmanagedData = true },
		"another path":   func(c *Config) { c.Env = nil },
	} {
		t.Run(name, func(t *testing.T) {
			c := Config{Path: install(t, "web-1").path, Dir: t.TempDir()}
			file := testkit.WriteFile(t, dataPlaces["named file"](t, &c)+"/db", "", 0o600)
			startWeb(t, c).stop()
			testkit.Check(t, os.Remove(file))
			change(&c)
			startWeb(t, c).expectPage("without the file", "1")
		})
	}
}

func TestCopyReplacesVanishedData(t *testing.T) {
	t.Parallel()
	c := Config{Path: install(t, "web-1").path, Dir: t.TempDir()}
	testkit.Check(t, plugindata.Open(c.Dir).ExpectData())
	r, _ := startWithoutData(t, c)

	testkit.WriteFile(t, c.Dir+"/data.before-good/db", "precious", 0o600)
	defer testkit.Must(plugindata.Open(c.Dir).ReturnToCopy("data.before-good")).Close()
	testkit.Check(t, r.sup.Restart(t.Context()))
	r.node.await(t, webPort).Close()
	r.expectPage("on the copy", "1")
}
