package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// owners assigns each test to the stage in which it must pass. The first pattern that matches "FILE TEST"
// applies. Without a match, a test that can be skipped or shortened belongs to the stage whole, and any other to
// quick. Other stages may run the test too, or skip it.
var owners = []struct {
	stage   string
	pattern *regexp.Regexp
}{
	{"upgrade", regexp.MustCompile(` TestSoakUpgrade$`)},
	{"all-changes", regexp.MustCompile(` TestSoakChanges$`)},
	{soak, regexp.MustCompile(` TestSoak`)},

	{"longrun", regexp.MustCompile(`^test/wan/.* TestLongRun$`)},
	{"edges", regexp.MustCompile(` TestLiveCopyKeepsItsNotes$`)},
	{"i2pd-machines", regexp.MustCompile(`^test/ownrouters/(applications|board|machines|samservice)_i2pd_test.go`)},
	{"i2pd-own", regexp.MustCompile(`^test/ownrouters/.*i2pd_test.go`)},
	// Over I2CP, a router that is starved for two seconds counts as lost. TestMainJob allows no loss.
	{"i2pd-mainjob", regexp.MustCompile(`^test/stock/.* TestMainJob$`)},
	{"i2pd-restarts", regexp.MustCompile(` TestRestartTargets$`)}, // it measures time, so it runs alone
	// These mostly wait.
	{"i2pd-patient", regexp.MustCompile(`^test/stock/.* Test(Routers|StreamsSurvive|SAMBridgeSurvives|Hosting|Operator|TenMinutes)$`)},
	{"i2pd-stock", regexp.MustCompile(`^test/stock/.*i2pd_test.go`)},
	{"i2pd-clients", regexp.MustCompile(`^test/clients/`)},
	{"i2pd-protocols", regexp.MustCompile(`i2pd_test.go`)},

	{"released-pages", regexp.MustCompile(` TestReleasedPages$`)},
	// The stage quick runs without root.
	{"privileged", regexp.MustCompile(`/(statedir|plugindata)_linux_test\.go | Test(Tutorial|RootActsAsTheOwner|KeyFileOnReadOnlyMount)$`)},

	{"page", regexp.MustCompile(`^cmd/onelease/.* TestPage$| TestLoginInABrowser$`)},
	{"samclients", regexp.MustCompile(`^test/samclients/`)},
	{"samconform", regexp.MustCompile(`^test/samconform/.* Test(Onelease|Service)$`)},
	{"scale", regexp.MustCompile(`^test/faults/.* TestScale`)},
	// .ci/run has time for the seeded faults, and for some simulations of each other kind.
	{"long", regexp.MustCompile(`^test/faults/(seeded|distance)_test\.go `)},
	{"long", regexp.MustCompile(`^test/faults/.* Test(IdleClusterRefusesNobody|MostDistantVisitor|LiveCopyLeaves(DeadMachine|Minority))$`)},
	{"long", regexp.MustCompile(`^test/protections/protections_test\.go `)},
	{"simulations", regexp.MustCompile(`^test/(faults|simulated|observer|overload|protections)/`)},
	{"changes", regexp.MustCompile(`^test/changes/`)},
	{"roles", regexp.MustCompile(`^test/roles/`)},
	{"promises", regexp.MustCompile(`^test/released/`)},
	{quick, regexp.MustCompile(`^tools/`)},
}

const (
	// quick is the stage that runs a plain "go test ./...", and then the slow tests.
	quick = "quick"
	// slow selects the slow tests, whichever stage they belong to.
	slow = "slow"
	// whole is the stage that runs the long tests, without the race detector.
	whole = "whole"
	// soak stands for the measurements that take hours. They have their own targets.
	soak = "soak"

	module = "github.com/onelease/onelease"
)

// exempt matches "package test" for the tests that no stage can run.
var exempt = regexp.MustCompile(strings.Join([]string{
	`/backend/plugin TestHost$`,                // the child process of another test
	`/test/samclients TestClients/libtorrent$`, // Debian 12's version works with no SAM bridge
}, "|"))

// isTest reports whether "go test" runs f as a test or a fuzz target.
func isTest(f *ast.FuncDecl) bool {
	name := f.Name.Name
	if f.Recv != nil || name == "TestMain" {
		return false
	}
	return strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz")
}

// A test is a test function of the source tree.
type test struct {
	dir, name, stage string
	isSlow           bool
}

// String returns "package test".
func (t test) String() string { return path.Join(module, t.dir) + " " + t.name }

func (t test) isSelectedBy(stage string) bool {
	if stage == slow {
		return t.isSlow
	}
	return t.stage == stage
}

// findTests returns the tests of all modules in the tree, whatever their build constraints.
func findTests(tree fs.FS) (tests []test, err error) {
	uses := map[string]useGraph{} // by directory
	err = fs.WalkDir(tree, ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "testdata", "node_modules"}, entry.Name()):
			return fs.SkipDir
		case !strings.HasSuffix(file, "_test.go"):
			return nil
		}

		source, err := fs.ReadFile(tree, file)
		if err != nil {
			return err
		}
		syntax, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		dir := path.Dir(file)
		if uses[dir] == nil {
			uses[dir] = useGraph{}
		}
		uses[dir].add(syntax)
		for _, decl := range syntax.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && isTest(f) {
				tests = append(tests, test{dir: dir, name: f.Name.Name, stage: ownerOf(file, f.Name.Name)})
			}
		}
		return nil
	})

	maySkip := map[string]map[string]bool{}
	isSlow := map[string]map[string]bool{}
	for dir, graph := range uses {
		maySkip[dir] = graph.reaching(skipNames...)
		isSlow[dir] = graph.reaching(slowMark)
	}
	for i, t := range tests {
		tests[i].isSlow = isSlow[t.dir][t.name]
		switch {
		case t.stage != "":
		case maySkip[t.dir][t.name]:
			tests[i].stage = whole
		default:
			tests[i].stage = quick
		}
	}
	return tests, err
}

func ownerOf(file, name string) string {
	for _, o := range owners {
		if o.pattern.MatchString(file + " " + name) {
			return o.stage
		}
	}
	return ""
}

// selection returns the names and the packages of a stage's tests.
func selection(tests []test, stage string) (names, packages []string) {
	for _, t := range tests {
		if t.isSelectedBy(stage) {
			names = append(names, t.name)
			packages = append(packages, "./"+t.dir)
		}
	}
	slices.Sort(names)
	slices.Sort(packages)
	return slices.Compact(names), slices.Compact(packages)
}

// printSelection prints the arguments of "go test" that run a stage's tests, as far as they match pattern. It
// prints nothing if there are none.
func printSelection(w io.Writer, tests []test, stage, pattern string) error {
	wanted, err := regexp.Compile(pattern)
	if err != nil {
		return err
	}
	tests = slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return !wanted.MatchString(t.name) })
	names, packages := selection(tests, stage)
	if len(names) == 0 {
		return nil
	}
	_, err = fmt.Fprintf(w, "-run ^(%s)$ %s\n", strings.Join(names, "|"), strings.Join(packages, " "))
	return err
}

// checkCoverage fails for each test that belongs to none of the stages.
func checkCoverage(tests []test, stages []string) (err error) {
	for _, t := range tests {
		if t.stage != soak && !slices.Contains(stages, t.stage) {
			err = errors.Join(err, fmt.Errorf("%v belongs to stage %q, which neither .ci/run nor make test-release runs", t, t.stage))
		}
	}
	return err
}

// checkStage fails unless the log shows that the stage's tests and their subtests have all passed, in one of
// its runs at least. The stage quick must also have compiled every other test.
func checkStage(log io.Reader, tests []test, stage string) error {
	passed := map[string]bool{}
	err := eachPackage(log, func(pkg, output, _ string) {
		for _, m := range resultLine.FindAllStringSubmatch(output, -1) {
			key := pkg + " " + m[2]
			passed[key] = passed[key] || m[1] == "PASS"
		}
	})

	owned := map[string]bool{}
	for _, t := range tests {
		_, ran := passed[t.String()]
		owned[t.String()] = t.stage == stage
		if !ran && (t.stage == stage || stage == quick) {
			err = errors.Join(err, fmt.Errorf("did not run: %v", t))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(passed)) {
		pkg, name, _ := strings.Cut(key, " ")
		parent, _, _ := strings.Cut(name, "/")
		if owned[pkg+" "+parent] && !passed[key] && !exempt.MatchString(key) {
			err = errors.Join(err, fmt.Errorf("skipped: %s", key))
		}
	}
	return err
}
