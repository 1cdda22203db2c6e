package upgradesteps

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/balancerprocess"
	"github.com/onelease/onelease/machine/frontendprocess"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/crashlog"
	"github.com/onelease/onelease/test/testkit"
)

const (
	edge      = "own-router = [{ name = 'a', edge = '/var/lib/i2pd' }]\n"
	inCluster = "cluster = '10.0.0.1:7660'\n"
	plugin    = "[[service]]\npath = '/bin/true'\nname = 'app'\n"
	// settled is a plugin that only needs a rebuild.
	settled = plugin + "unconfined = true\nunmanaged-data = true\n"
)

func proxy(settings string) string {
	return "[[service]]\nbuiltin = 'proxy'\nsettings = { " + settings + " }\n"
}

func put(t *testing.T, path, content string) {
	testkit.Check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	testkit.WriteFile(t, path, content, 0o600)
}

// oldDir returns a directory in which the previous release is running.
func oldDir(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "state")
	put(t, filepath.Join(dir, "crashes", "output"), Previous+"\n")
	return dir
}

// stepsOf returns the numbers of the steps for a file with that directory and text.
func stepsOf(t *testing.T, config any, dir, text string, zone *time.Location) (numbers []int) {
	path := testkit.TempFile(t, "role.toml", "dir = '"+dir+"'\n"+text, 0o600)
	_, _ = tomlconf.ReadFile(path, config) // some keys are refused
	report := Find(path, config, zone)
	testkit.Check(t, report.Err)

	for _, finding := range report.Findings {
		numbers = append(numbers, finding.Number)
	}
	return numbers
}

func up() any {
	c := upprocess.Default()
	return &c
}

func TestFindNamesWhatAFileNeeds(t *testing.T) {
	for _, test := range []struct {
		config any
		text   string
		want   []int
	}{
		{up(), edge + "[[service]]\nbuiltin = 'site'", nil},
		{up(), edge + proxy("target = 'http://127.0.0.1:8080'"), []int{3, 4, 5}},
		{up(), edge + proxy("target = 'http://127.0.0.1:8080', Unique-Local = false, names = ['b32'], file-dates = true"), nil},
		{up(), edge + proxy("target = 'udp://localhost:53'"), []int{3}},
		{up(), edge + proxy("target = 'tcp://10.0.0.9:22'"), nil},
		{up(), edge + inCluster + proxy("target = 'unix:/run/web.sock', spoof-host = 'a.i2p'"), []int{5, 20}},
		{up(), "own-router = [{ name = 'a' }]", []int{10}},
		{up(), "own-router = [{ name = 'a' }]\nallow-direct = true", nil},
		{up(), "own-router = [{ name = 'a', network = 'net.toml' }]", nil},
		{up(), edge + settled, []int{29}},
		{up(), edge + settled + "env = { private = 'x25519' }", []int{12, 29}},
		{up(), edge + plugin, []int{14, 21, 29}},
		{up(), edge + inCluster + plugin, []int{7, 14, 21, 29}},
		{up(), edge + "[[site]]\nname = 'club'\nprivate = 'psk'\nservice = [{ builtin = 'sam' }]", []int{19, 23}},
		{up(), edge + "admin = '127.0.0.1:7680'", []int{25}},
		{up(), edge + "admin = '127.0.0.1:7680'\nadmin-token-file = 'token'", nil},
		{up(), edge + "admin = 'unix:/run/a.sock'", nil},
		{up(), "own-router = [{ name = 'a' }]\n[[service]]\nplugin = 'counter'\nenv = { keys = 'a.dat' }", []int{10, 12, 13, 14, 21, 29}},
		{new(backendprocess.Config), "own-router = [{ name = 'a', access = 'a.access' }]\n[[service]]\nplugin = 'counter'", []int{7, 13, 14, 21, 23, 29}},
		{balancerprocess.Default(), "max-format = 8", []int{9}},
		{balancerprocess.Default(), "", nil},
		{frontendprocess.Default(), "router = 'own'", []int{10}},
		{frontendprocess.Default(), "router = '127.0.0.1:7654'", nil},
		{new(routerprocess.Config), "", []int{10}},
		{new(routerprocess.Config), "edge = '/var/lib/i2pd'", nil},
		{new(samprocess.Config), edge, []int{23}},
	} {
		if got := stepsOf(t, test.config, oldDir(t), test.text, time.UTC); !slices.Equal(got, test.want) {
			t.Errorf("steps of %T with\n%s\n= %v, want %v", test.config, test.text, got, test.want)
		}
	}
}

func TestFindReadsThePluginsFiles(t *testing.T) {
	dir := oldDir(t)
	want := func(text string, steps ...int) {
		t.Helper()
		if got := stepsOf(t, up(), dir, edge+text, time.UTC); !slices.Equal(got, steps) {
			t.Errorf("steps of\n%s\n= %v, want %v", text, got, steps)
		}
	}
	const unconfined = plugin + "unconfined = true\n"

	put(t, filepath.Join(dir, "services", "app", "data", "notes.db"), "notes")
	want(unconfined, 29)
	want(inCluster+unconfined, 7, 29)
	want(inCluster+settled, 29)

	named := filepath.Join(t.TempDir(), "posts", "posts.db")
	put(t, named, "posts")
	want(unconfined+"settings = { db = '"+named+"' }", 7, 29)
	testkit.Check(t, os.Chmod(named, 0o400))
	want(unconfined+"settings = { db = '"+named+"' }", 29)

	if confine.Works() {
		want(plugin+"allow-network = true", 29)
	}
	besideSecrets := filepath.Join(filepath.Dir(dir), "posts.db")
	put(t, besideSecrets, "posts")
	want(plugin+"allow-network = true\nunmanaged-data = true\nsettings = { db = '"+besideSecrets+"' }", 14, 29)

	testkit.Check(t, os.Symlink("data.before-1", filepath.Join(dir, "services", "app", "data.next")))
	want(settled, 22, 29)
}

func TestFindNamesALostTimeZone(t *testing.T) {
	zone := time.FixedZone("east", 3600)
	for text, want := range map[string][]int{settled: {8, 29}, settled + "env = { TZ = 'UTC' }": {29}} {
		if got := stepsOf(t, up(), oldDir(t), edge+text, zone); !slices.Equal(got, want) {
			t.Errorf("steps of\n%s\n= %v, want %v", text, got, want)
		}
	}
}

func TestFindNamesStepsOnlyBeforeAnUpgrade(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "state")
	want := func(when, text string, hasSteps bool) {
		t.Helper()
		if got := stepsOf(t, up(), dir, text, time.UTC); (len(got) > 0) != hasSteps {
			t.Errorf("steps %s = %v, want some: %v", when, got, hasSteps)
		}
	}

	want("of a new machine", edge+plugin, false)
	want("of a new machine with an outdated file", edge+strings.Replace(plugin, "path", "plugin", 1), true)

	put(t, filepath.Join(dir, "destination.dat"), "keys")
	want("after a stop of the previous release", edge+plugin, true)

	stop := testkit.Must(crashlog.Start(dir))
	want("while this release runs", edge+plugin, false)
	stop()
	want("after a refused start", edge+plugin, true)

	testkit.Check(t, crashlog.RecordRelease(dir))
	want("after a stop of this release", edge+plugin, false)

	put(t, filepath.Join(dir, "crashes", "output"), Previous+"\n")
	want("after a downgrade", edge+plugin, true)
}
