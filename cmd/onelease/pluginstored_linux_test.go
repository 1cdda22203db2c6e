package main

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// The golden catalog has the plugin counter, with these files and limits.
const (
	goldenCatalog  = "0.1/plugins"
	goldenProgram  = "counter-51ee6e2ed21dc20b.plugin"
	goldenSettings = "counter.toml"
)

var goldenLimits = catalog.Limits{MemoryMiB: 256, Streams: 100}

// makeRunnable puts a real plugin and its settings in the place of the golden ones, which are too small to serve.
func makeRunnable(t *testing.T, plugins, root string) {
	putProgram(t, recordingPlugin(t, "1"), filepath.Join(plugins, goldenProgram))
	testkit.WriteFile(t, filepath.Join(plugins, goldenSettings), fmt.Sprintf("root = %q", root), 0o644)
}

// linesBelow returns what a refusal prints below an instruction.
func linesBelow(t *testing.T, refusal, instruction string) string {
	t.Helper()
	match := regexp.MustCompile(regexp.QuoteMeta(instruction) + `.*\n\n((?:    .*\n)+)`).FindStringSubmatch(refusal)
	if match == nil {
		t.Fatalf("refusal = %s\nwant lines below %q", refusal, instruction)
	}
	return match[1]
}

// filesIn returns the mode, time and size of everything in a directory.
func filesIn(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	testkit.Check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			files[path] = fmt.Sprint(info.Mode(), info.ModTime(), info.Size())
		}
		return err
	}))
	return files
}

// addToCatalog stores another plugin beside the golden one.
func addToCatalog(t *testing.T, plugins string, e catalog.Entry, program string) catalog.Entry {
	testkit.Must(testkit.Must(catalog.Open(plugins)).Add(e, program))
	return testkit.Must(catalog.Inspect(plugins, e.Name))
}

func TestReplacementFitsItsPlace(t *testing.T) {
	switches.SkipUnlessSlow(t)
	switches.SkipUnlessConfines(t)
	t.Parallel()
	plugins := goldenfiles.Unpack(t, goldenCatalog)
	program := filepath.Join(plugins, goldenProgram)
	fullEntry := addToCatalog(t, plugins, catalog.Entry{Name: "full", NoTLS: true, Limits: allLimits}, program)
	testkit.WriteFile(t, filepath.Join(plugins, "unlisted-0123456789abcdef.plugin"), "a change would delete this", 0o555)

	counter := serviceset.Service{
		Name:         "counter",
		Path:         program,
		SettingsFile: filepath.Join(plugins, goldenSettings),
		ProcessKeys:  serviceset.ProcessKeys{MemoryMiB: 256, Streams: 100},
	}
	full := serviceset.Service{
		Name:        "full",
		Path:        fullEntry.File,
		ProcessKeys: serviceset.ProcessKeys{MemoryMiB: 512, OpenFiles: 500, Processes: 7000, Streams: 90, NoTLS: true},
	}
	own := counter
	own.Name = "web"
	own.SettingsFile = "/etc/own.toml"
	own.Streams = 5
	own.Env = tomlconf.Table{"KEY": "hunter2"}

	for services, want := range map[string][]serviceset.Service{
		"[[service]]\nplugin = \"counter\"\n":                                                                                             {counter},
		"[[Service]]\nplugin = \"full\" # all keys\n":                                                                                     {full},
		"service = [{ plugin = \"counter\" }, { plugin = \"full\" }]\n":                                                                   {counter, full},
		"[[site]]\nname = 'a'\n[[site.service]]\nplugin = \"counter\"\n":                                                                  {counter},
		"site = [{ name = 'a', service = [{ plugin = \"full\" }] }]\n":                                                                    {full},
		"[[service]]\nplugin = \"full\"\n[[site]]\nname = 'a'\nservice = [\n{ plugin = \"counter\" },\n]\n":                               {full, counter},
		"[[service]]\nname = 'web'\nplugin = \"counter\"\nstreams = 5\nsettings-file = '/etc/own.toml'\n[service.env]\nKEY = 'hunter2'\n": {own},
	} {
		dir := t.TempDir()
		text := fmt.Sprintf("dir = 'state'\nplugins = %q\nrouter = [{ name = 'a', address = %q }]\n%s", plugins, testkit.ReserveAddr(t), services)
		file := testkit.WriteFile(t, filepath.Join(dir, "up.toml"), text, 0o600)
		before := []map[string]string{filesIn(t, dir), filesIn(t, plugins)}

		checked, started := try(t, "", "config", "check", file), try(t, "", "up", "--config", file)
		refusal, _, _ := strings.Cut(strings.TrimPrefix(checked.stdout, file+":"), "\nTo upgrade from")
		if checked.code != exitUsage || started.code != exitUsage || !strings.Contains(started.stderr, strings.TrimSpace(refusal)) {
			t.Fatalf("config check = %+v\nup = %+v\nwant the same refusal", checked, started)
		}
		if !strings.Contains(checked.stdout, "The checksum needs no key") || strings.Contains(checked.stdout, "hunter2") {
			t.Errorf("refusal = %s\nwant a note on the checksum, and no secret", checked.stdout)
		}
		if !maps.Equal(before[0], filesIn(t, dir)) || !maps.Equal(before[1], filesIn(t, plugins)) {
			t.Errorf("the refusal of %q has changed files", services)
		}

		testkit.WriteFile(t, file, paste(t, text, checked.stdout), 0o600)
		do(t, "config", "check", file)
		cfg := upprocess.Default()
		testkit.Must(tomlconf.ReadFile(file, &cfg))
		var got []serviceset.Service
		for _, s := range cfg.AllSites() {
			got = append(got, s.Services...)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("services after pasting into %q = %+v, want %+v", services, got, want)
		}
	}
}

func TestUnreadableCatalogIsNamed(t *testing.T) {
	t.Parallel()
	write := func(name, content string) func(string) error {
		return func(dir string) error { return os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644) }
	}
	for want, damage := range map[string]func(dir string) error{
		"no such file":            os.RemoveAll,
		"no such plugin":          write("catalog.toml", "format = 1"),
		"catalog.toml":            write("catalog.toml", "[[["),
		"checksum does not match": write(goldenProgram, "another program"),
		goldenSettings:            func(dir string) error { return os.Remove(filepath.Join(dir, goldenSettings)) },
	} {
		plugins := goldenfiles.Unpack(t, goldenCatalog)
		testkit.Check(t, damage(plugins))
		text := fmt.Sprintf("dir = 'state'\nplugins = %q\n[[service]]\nplugin = \"counter\"\n", plugins)

		fails(t, exitUsage, []string{want, plugins, "--plugin counter="}, "", "backend", "--run", "counter", "--plugins", plugins)

		r := try(t, "", "config", "check", testkit.TempFile(t, "backend.toml", text, 0o600))
		for _, words := range []string{want, plugins, "name = 'counter'", "fill in the key path"} {
			if r.code != exitUsage || !strings.Contains(r.stdout, words) {
				t.Errorf("config check = %+v, want a refusal with %q", r, words)
			}
		}
	}
}

func TestPastedLinesKeepLimitsAndData(t *testing.T) {
	skipDeployments(t)
	w, plugins := sitesOnStockRouters(t), goldenfiles.Unpack(t, goldenCatalog)
	data := plugindata.Of(filepath.Join(w.dir, "sites/app"), "counter")
	testkit.Check(t, os.MkdirAll(data.Data(), 0o700))
	testkit.WriteFile(t, filepath.Join(data.Data(), "starts"), "from the catalog\n", 0o600)

	text := w.tables + "[[site]]\nname = 'app'\n[[site.service]]\nplugin = \"counter\"\n"
	file := testkit.TempFile(t, "up.toml", text, 0o644)
	refusal := try(t, "", "up", "--dir", w.dir, "--config", file, "--plugins", plugins).stderr
	testkit.WriteFile(t, file, paste(t, text, refusal), 0o644)

	makeRunnable(t, plugins, page(t, "app"))
	w.process, _ = w.up("--config", file, "--plugins", plugins)
	w.wantApp("counter", "1 tls", goldenLimits)
	if got := startsOf(data); got != "from the catalog\n1 tls\n" {
		t.Errorf("data of the plugin = %q, want its earlier line and a new one", got)
	}
}

func TestReplacementOfRun(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	d, plugins := newDeployment(t), goldenfiles.Unpack(t, goldenCatalog)
	settings := testkit.TempFile(t, "plain.toml", fmt.Sprintf("root = %q", page(t, "plain")), 0o644)
	addToCatalog(t, plugins, catalog.Entry{Name: "plain", Settings: settings}, recordingPlugin(t, "1"))
	refuse := func(args ...string) string {
		return try(t, "", append([]string{"backend", "--dir", d.nodeDir("refused"), "--plugins", plugins}, args...)...).stderr
	}

	flags := linesBelow(t, refuse("--run", "plain"), "Replace --run with:")
	table := linesBelow(t, refuse("--run", "counter"), "Add this to the end of the file")
	const list = "service = [%s]"
	element := linesBelow(t, refuse("--run", "counter", "--config", testkit.TempFile(t, "backend.toml", fmt.Sprintf(list, ""), 0o644)), "add this after service = [")
	makeRunnable(t, plugins, page(t, "counter"))

	for name, c := range map[string]struct {
		args    []string
		service string
		want    catalog.Limits
	}{
		"flags":   {strings.Fields(flags), "plain", catalog.Limits{}},
		"table":   {[]string{"--config", testkit.TempFile(t, "backend.toml", table, 0o644)}, "counter", goldenLimits},
		"element": {[]string{"--config", testkit.TempFile(t, "backend.toml", fmt.Sprintf(list, element), 0o644)}, "counter", goldenLimits},
	} {
		d.join("backend", name)
		dir := d.nodeDir(name)
		b := d.backend(append(c.args, "--dir", dir, "--plugins", plugins)...)
		wantProcess(t, func() []serviceset.ServiceStatus { return d.status(dir).Services }, plugindata.Of(dir, c.service), "1 tls", c.want)
		b.stop()
	}
}

const storedDefinition = "[[site]]\nname = 'app'\n[[site.service]]\nplugin = \"web\"\n"

// storeRevision makes a definition with the plugin web the first revision of a directory.
func storeRevision(t *testing.T, dir, definition string, part revision.Part, program string) {
	bundle := revision.NewBundle(definition)
	part.Key = "site app: service web: plugin"
	part.Source = "web"
	if part.Kind == revision.Plugin {
		testkit.Check(t, bundle.AddFile(&part, program))
	}
	bundle.Parts = []revision.Part{part}
	bundle.Sites = []string{"app"}
	bundle.Alone = true

	digest := testkit.Must(bundle.Seal())
	testkit.Check(t, os.MkdirAll(dir, 0o700))
	testkit.Check(t, revision.NewStore(rollout.Dir(dir)).Fetch(t.Context(), digest, bundle.Send))
	testkit.Check(t, rollout.Seed(dir, rollout.Revision{Number: 1, Digest: digest}))
}

// TestStoredRevisionKeepsItsPlugin takes a catalog's plugin through a backup, its replacement and a rollback, on a
// machine without the catalog.
func TestStoredRevisionKeepsItsPlugin(t *testing.T) {
	skipDeployments(t)
	w, noCatalog := sitesOnStockRouters(t), []string{"--plugins", filepath.Join(t.TempDir(), "none")}
	part := revision.Part{Kind: revision.Plugin, Text: fmt.Sprintf("root = %q", page(t, "app")), NoTLS: true, Limits: allLimits}
	storeRevision(t, w.dir, storedDefinition, part, recordingPlugin(t, "1"))
	w.follow("", noCatalog...)
	w.wantApp("web", "1", allLimits)
	w.loseAndRestore(noCatalog...)
	w.wantApp("web", "1", allLimits)

	printed := do(t, "apply", "--show", "--dir", w.dir)
	refusal := try(t, "", w.applying(printed)...)
	wantInOutput(t, refusal.stderr, "are those of revision 1")
	do(t, w.applying(paste(t, printed, refusal.stderr))...)
	w.wantApp("web", "1", allLimits)

	do(t, "apply", "--rollback", "--dir", w.dir, "--yes")
	w.wantApp("web", "1", allLimits)

	ownFile := fmt.Sprintf("dir = %q\nfollow-revisions = true\n%s%s", w.dir, w.tables, storedDefinition)
	wantInOutput(t, try(t, "", "config", "check", testkit.TempFile(t, "up.toml", ownFile, 0o644)).stdout, "Site app comes from a revision")
	withoutDir := regexp.MustCompile(`(?m)^dir *=.*$`).ReplaceAllString(ownFile, "")
	wantInOutput(t, try(t, "", "config", "check", testkit.TempFile(t, "up.toml", withoutDir, 0o644)).stdout, "If onelease apply has deployed")
}

func TestStoredRevisionKeepsALocalPlugin(t *testing.T) {
	skipDeployments(t)
	w, plugins := sitesOnStockRouters(t), goldenfiles.Unpack(t, goldenCatalog)
	settings := testkit.TempFile(t, "web.toml", fmt.Sprintf("root = %q", page(t, "app")), 0o644)
	entry := addToCatalog(t, plugins, catalog.Entry{Name: "web", Settings: settings, Limits: allLimits}, recordingPlugin(t, "1"))
	const definition = "local = [\"web\"]\n" + storedDefinition
	storeRevision(t, w.dir, definition, revision.Part{Kind: revision.Local}, "")
	w.follow("", "--plugins", plugins)
	w.wantApp("web", "1 tls", allLimits)

	refusal := try(t, "", w.applying(definition)...).stderr
	wantInOutput(t, refusal, `In the key local, replace "web" with both that path and the settings-file`)
	do(t, w.applying(strings.Replace(paste(t, definition, refusal), `"web"`, fmt.Sprintf("%q, %q", entry.File, settings), 1))...)
	w.wantApp("web", "1 tls", allLimits)
	wantInOutput(t, do(t, "apply", "--show", "--dir", w.dir), fmt.Sprintf("%q]", settings))
}

func TestReplacementInADefinition(t *testing.T) {
	skipDeployments(t)
	w, plugins := sitesOnStockRouters(t), goldenfiles.Unpack(t, goldenCatalog)
	w.follow("", "--plugins", plugins)
	awaitStatus(t, w.dir, "no site to serve yet")

	const definition = "[[site]]\nname = 'app'\nservice = [{ plugin = \"counter\", start-limit = '1m' }]\n"
	refusal := try(t, "", w.applying(definition)...)
	if refusal.code != exitUsage {
		t.Errorf("apply = %+v, want exit code %d", refusal, exitUsage)
	}

	makeRunnable(t, plugins, page(t, "app"))
	do(t, w.applying(paste(t, definition, refusal.stderr))...)
	w.wantApp("counter", "1 tls", goldenLimits)
}
