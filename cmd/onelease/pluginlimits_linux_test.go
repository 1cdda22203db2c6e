package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// recordingPlugin returns a version of the site plugin that appends a line to the file "starts" in its data. The line
// has the version, and "tls" if the plugin has got a certificate. It is not the test's program, which may need more memory.
func recordingPlugin(t *testing.T, version string) string {
	const script = "#!/bin/sh\necho %s ${PLUGIN_CLIENT_CERT:+tls} >>\"$STATE_DIRECTORY/starts\"\nexec '%s'\n"
	text := fmt.Sprintf(script, version, programs.Build(t, "plugins/site/cmd/site"))
	syscall.ForkLock.RLock() // see try
	defer syscall.ForkLock.RUnlock()
	return testkit.TempFile(t, "app", text, 0o755)
}

func startsOf(dir *plugindata.Store) string {
	text, _ := os.ReadFile(filepath.Join(dir.Data(), "starts")) // there is none before the first start
	return string(text)
}

// wantProcess checks the limits of a service's running process, and its line in "starts".
func wantProcess(t *testing.T, services func() []serviceset.ServiceStatus, dir *plugindata.Store, start string, want catalog.Limits) {
	t.Helper()
	var pid int
	testkit.Until(t, "one process runs", func() bool {
		all := services()
		if len(all) != 1 || len(all[0].Instances) != 1 || all[0].Instances[0].State != "running" {
			return false
		}
		pid = all[0].Instances[0].PID
		return true
	})
	if got := startsOf(dir); !strings.HasSuffix("\n"+got, "\n"+start+"\n") {
		t.Errorf("starts = %q, want the last one to be %q", got, start)
	}

	for name, limit := range map[string]int64{"data size": int64(want.MemoryMiB) << 20, "open files": int64(want.OpenFiles), "processes": int64(want.Processes)} {
		wantText := strconv.FormatInt(limit, 10)
		if limit == 0 {
			wantText = hardLimit(os.Getpid(), name)
		}
		if got := hardLimit(pid, name); got != wantText {
			t.Errorf("limit of %s = %s, want %s", name, got, wantText)
		}
	}

	testkit.Until(t, fmt.Sprintf("the running version is stored with the limits %+v", want), func() bool {
		confirmed, _ := catalog.Inspect(dir.Versions(), "confirmed") // it may be changing
		return confirmed.Limits == want
	})
}

func hardLimit(pid int, name string) string {
	limits := testkit.Must(os.ReadFile(fmt.Sprintf("/proc/%d/limits", pid)))
	return string(regexp.MustCompile(`Max ` + name + ` +\S+ +(\S+)`).FindSubmatch(limits)[1])
}

// wantApp is wantProcess for the only service of the site app.
func (w *sitesWorld) wantApp(service, start string, want catalog.Limits) {
	w.t.Helper()
	w.awaitPage("app", "", "app")
	services := func() []serviceset.ServiceStatus { return w.site("app").Backend.Services }
	wantProcess(w.t, services, plugindata.Of(filepath.Join(w.dir, "sites/app"), service), start, want)
}

const allProcessKeys = "memory-mib = 512\nopen-files = 500\nprocesses = 7000\nstreams = 90\nno-tls = true\n"

var allLimits = catalog.Limits{MemoryMiB: 512, OpenFiles: 500, Processes: 7000, Streams: 90}

func appSite(path, root, keys string) string {
	return fmt.Sprintf("[[site]]\nname = 'app'\n[[site.service]]\nname = 'web'\npath = %q\nsettings = { root = %q }\n%s", path, root, keys)
}

func TestLimitsFollowReloadsAndRollbacks(t *testing.T) {
	skipDeployments(t)
	w, root, path := sitesOnStockRouters(t), page(t, "app"), recordingPlugin(t, "1")
	reload := func(keys string) string {
		return w.reload("follow-revisions = true\ndrain-limit = '2s'\n" + w.tables + appSite(path, root, keys))
	}
	w.follow(appSite(path, root, ""))
	w.wantApp("web", "1 tls", catalog.Limits{})

	reload(allProcessKeys)
	w.wantApp("web", "1", allLimits)
	if line := reload("open-files = 2147483647"); !strings.Contains(line, "not reloaded") {
		t.Errorf("reload with more files than the kernel allows logged %q, want a refusal", line)
	}
	w.wantApp("web", "1", allLimits)
	reload("memory-mib = 400")
	w.wantApp("web", "1 tls", catalog.Limits{MemoryMiB: 400})

	putProgram(t, recordingPlugin(t, "2"), path)
	reload("open-files = 300")
	w.wantApp("web", "2 tls", catalog.Limits{OpenFiles: 300})
	do(t, "plugin", "rollback", "web", "--dir", w.dir)
	w.wantApp("web", "1 tls", catalog.Limits{MemoryMiB: 400, OpenFiles: 300})
	reload("open-files = 200")
	w.wantApp("web", "1 tls", catalog.Limits{MemoryMiB: 400, OpenFiles: 200})
}

func TestLimitsAreDeployedAndRestored(t *testing.T) {
	skipDeployments(t)
	w, root, path := sitesOnStockRouters(t), page(t, "app"), recordingPlugin(t, "1")
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")

	do(t, w.applying(appSite(path, root, allProcessKeys))...)
	w.wantApp("web", "1", allLimits)

	wantInOutput(t, do(t, w.applying(appSite(path, root, "memory-mib = 400"))...), "memory-mib")
	w.wantApp("web", "1 tls", catalog.Limits{MemoryMiB: 400})
	do(t, "apply", "--rollback", "--dir", w.dir, "--yes")
	w.wantApp("web", "1", allLimits)

	w.loseAndRestore()
	w.wantApp("web", "1", allLimits)
}

// loseAndRestore replaces the process's directory with a backup of it. That lacks the plugin's pages, which stay in place.
func (w *sitesWorld) loseAndRestore(args ...string) {
	file, passphrase := filepath.Join(w.t.TempDir(), "backup"), secretFile(w.t, "a passphrase for the backup")
	wantGaps(w.t, []string{"the plugin's settings name"}, "backup", file, "--dir", w.dir, "--passphrase-file", passphrase)
	w.process.stop()
	testkit.Check(w.t, os.RemoveAll(w.dir))

	do(w.t, "restore", file, "--dir", w.dir, "--passphrase-file", passphrase)
	w.follow("", args...)
	w.dial = w.network.Remote().DialContext // an earlier visitor has the lost process's LeaseSet
}

// TestStreamsAreLimited also covers the keys in the file of a backend.
func TestStreamsAreLimited(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d := newDeployment(t)
	d.join("backend", "worker")
	worker := d.nodeDir("worker")
	keys := strings.Replace(allProcessKeys, "streams = 90", "streams = 1", 1)
	text := fmt.Sprintf("[[service]]\npath = %q\nsettings = { root = %q }\n%s", recordingPlugin(t, "1"), page(t, "one"), keys)
	d.backend("--dir", worker, "--config", testkit.TempFile(t, "backend.toml", text, 0o644))

	want := allLimits
	want.Streams = 1
	wantProcess(t, func() []serviceset.ServiceStatus { return d.status(worker).Services }, plugindata.Of(worker, "app"), "1", want)

	d.startDownload("/large.bin")
	if got, err := d.get("/"); err == nil {
		t.Errorf("page beside a download = %q, want a refused stream", got)
	}
}
