package panictest_test

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/fault"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

const (
	root          = "../../.."
	module        = "github.com/onelease/onelease"
	faultPath     = module + "/internal/fault"
	panictestPath = module + "/test/testkit/panictest"
)

var (
	testSupport  = regexp.MustCompile(`^test(/|$)`)
	startsItself = regexp.MustCompile(`os\.Executable\(|os\.Args\[0\]|/proc/self/exe`)
	callsRun     = regexp.MustCompile(`(panictest\.Run|\bMain)\(m\)`) // i2pd.Main calls Run
	recovers     = regexp.MustCompile(`\brecover\(\)`)
	reports      = regexp.MustCompile(`faults\.Note\(|fault\.Notify\(`)
	servesHTTP   = regexp.MustCompile(`(?m)^\t.*\bhttp\.(Server\{|Serve\(|ListenAndServe)`)
)

// expectPanics are the files in which a library's panic is no bug of Onelease, and becomes an error.
var expectPanics = []string{"raftstate/files.go", "raftstate/replica/cutfile/file.go", "operator/samvisit/samvisit.go"}

// TestEveryPackageIsWatched checks that no package can recover from a panic without failing its tests, and that
// neither the product nor its users' tests link package panictest.
func TestEveryPackageIsWatched(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const format = `{{if not .ForTest}}{{.ImportPath}} {{join .Deps " "}}{{end}}`
	list := exec.Command("go", "-C", root, "list", "-buildvcs=false", "-test", "-f", format, "./...")
	for _, file := range testkit.Must(filepath.Glob(filepath.Join(root, "test/*/*_test.go"))) { // go.mod hides some from "./..."
		list.Args = append(list.Args, "./test/"+filepath.Base(filepath.Dir(file)))
	}
	list.Env = append(list.Environ(), "GOCACHE="+t.TempDir()) // -test rewrites entries, which a shared cache may refuse
	list.Stderr = t.Output()
	out, err := list.Output()
	testkit.Check(t, err)

	binaries := 0
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		pkg, isTest := strings.CutSuffix(fields[0], ".test")
		dir := path.Join(".", strings.TrimPrefix(pkg, module))
		isWatched := slices.Contains(fields[1:], panictestPath)

		switch {
		case pkg == faultPath: // its tests cause the panics
		case isTest && slices.Contains(fields[1:], faultPath):
			binaries++
			checkTests(t, dir, isWatched)
		case isTest:
		case dir == "test/embedded", !testSupport.MatchString(dir):
			checkProduct(t, dir, isWatched)
		}
	}
	if binaries < 70 {
		t.Errorf("checked %d test binaries, want at least 70", binaries)
	}
}

func checkTests(t *testing.T, dir string, isWatched bool) {
	if !isWatched {
		t.Errorf("the tests of %s overlook recovered panics: add import _ %q", dir, panictestPath)
	}

	var source []byte
	for _, file := range testkit.Must(filepath.Glob(filepath.Join(root, dir, "*_test.go"))) {
		source = append(source, testkit.Must(os.ReadFile(file))...)
	}
	if startsItself.Match(source) && !callsRun.Match(source) {
		t.Errorf("the tests of %s overlook their children's panics: call panictest.Run(m) in TestMain", dir)
	}
}

func checkProduct(t *testing.T, dir string, isWatched bool) {
	if isWatched {
		t.Errorf("%s depends on panictest, which ends a process at a recovered panic", dir)
	}
	if strings.HasPrefix(dir, "examples/") {
		return // they cannot import internal packages
	}

	for _, file := range testkit.Must(filepath.Glob(filepath.Join(root, dir, "*.go"))) {
		name := path.Join(dir, filepath.Base(file))
		if strings.HasSuffix(name, "_test.go") || slices.Contains(expectPanics, name) {
			continue
		}
		source := string(testkit.Must(os.ReadFile(file)))
		reported := len(reports.FindAllString(source, -1))
		if len(recovers.FindAllString(source, -1)) > reported {
			t.Errorf("%s recovers from a panic without reporting it: use a fault.Log", name)
		}
		if len(servesHTTP.FindAllString(source, -1)) > reported+strings.Count(source, "httpfault.Handler(") {
			t.Errorf("%s lets net/http recover from panics: use httpfault.Handler", name)
		}
	}
}

// TestScriptsSearchForPanics checks that the harnesses in other languages know the current messages.
func TestScriptsSearchForPanics(t *testing.T) {
	ours, _, _ := strings.Cut(fault.Message, ",")
	handlers, _, _ := strings.Cut(fault.HandlerMessage, ",")
	pattern := ours + "|" + handlers

	for _, script := range []string{"test/crowd/bench.py", "packaging/testboot.sh", "packaging/testimage.sh"} {
		source := testkit.Must(os.ReadFile(filepath.Join(root, script)))
		if !strings.Contains(string(source), pattern) {
			t.Errorf("%s does not search its logs for %q", script, pattern)
		}
	}
}
