package main

import (
	"errors"
	"fmt"
	"go/ast"
	"io"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// The first of these rules that applies decides the stage in which a test must pass. Other stages may run the test
// too, or skip it.
//
//  1. An exception matches it.
//  2. Its folder, or one above, is in folderStages.
//  3. It needs real routers, as the name of its file shows: i2pd-protocols.
//  4. It can be skipped or shortened: whole.
//  5. Otherwise: quick.

// folderStages has the folders whose tests share a stage. A new test that takes long belongs in one of them.
var folderStages = map[string]string{
	"test/changes":         "changes",
	"test/clients":         "i2pd-clients",
	"test/faults":          "simulations",
	"test/observer":        "simulations",
	"test/overload":        "simulations",
	"test/oneleaserouters": "i2pd-own",
	"test/protections":     "simulations",
	"test/released":        "promises",
	"test/roles":           "roles",
	"test/samclients":      "samclients",
	"test/simulated":       "simulations",
	"test/stock":           "i2pd-stock",
	"tools":                quick,
}

// exceptions has the tests whose folder cannot decide their stage. The first pattern that matches "FILE TEST" applies.
var exceptions = []struct {
	stage   string
	pattern *regexp.Regexp
}{
	{"upgrade", regexp.MustCompile(` TestSoakUpgrade$`)},
	{"all-changes", regexp.MustCompile(` TestSoakChanges$`)},
	{soak, regexp.MustCompile(` TestSoak`)},

	{"longrun", regexp.MustCompile(`^test/wan/.* TestLongRun$`)},
	{"edges", regexp.MustCompile(` TestLiveCopyKeepsItsNotes$`)},
	{"i2pd-machines", regexp.MustCompile(`^test/oneleaserouters/(applications|board|machines|samservice)_i2pd_test.go`)},
	// Over I2CP, a router that is starved for two seconds counts as lost. TestMainJob allows no loss.
	{"i2pd-mainjob", regexp.MustCompile(`^test/stock/.* TestMainJob$`)},
	{"i2pd-restarts", regexp.MustCompile(` TestRestartTargets$`)}, // it measures time, so it runs alone
	// These mostly wait.
	{"i2pd-patient", regexp.MustCompile(`^test/stock/.* Test(Routers|StreamsSurvive|SAMBridgeSurvives|Hosting|Operator|TenMinutes)$`)},
	{withRouters, regexp.MustCompile(`^test/observer/.*i2pd_test.go`)},

	{"released-pages", regexp.MustCompile(` TestReleasedPages$`)},
	// The stage quick runs without root.
	{"privileged", regexp.MustCompile(`/(statedir|plugindata|dirsync/root|replica/root|replica/changes/root)_linux_test\.go | Test(Tutorial|RootActsAsTheOwner|KeyFileOnReadOnlyMount)$`)},

	{"page", regexp.MustCompile(`^cmd/onelease/.* TestPage(OfAMachine|OfACluster|OfASiteWithData|OfAReplicatedSite)?$| TestLoginInABrowser$`)},
	{"samconform", regexp.MustCompile(`^test/samconform/.* Test(Onelease|Service)$`)},
	{"scale", regexp.MustCompile(`^test/faults/.* TestScale`)},
	// .ci/run has time for the seeded faults, and for some simulations of each other kind.
	{"long", regexp.MustCompile(`^test/faults/(seeded|distance)_test\.go `)},
	{"long", regexp.MustCompile(`^test/faults/.* Test(IdleClusterRefusesNobody|MostDistantVisitor|LossOfOldLeases|OwnerIsCutOff|OwnerServesAlone|OwnerBesideAMajoritySignsNothing|DownloadOutlastsItsOwner|LiveCopyLeaves(DeadMachine|Minority))$`)},
	{"long", regexp.MustCompile(`^test/protections/protections_test\.go `)},
	// The stage race repeats this package's tests of whole, and these compute for too long.
	{"simulations", regexp.MustCompile(`^i2p/streaming/.* Test(StartOnAnyDay|FalseLimitEndsOnAnyDay|StartWithPagesOfManyFiles|` +
		`StartInsideACrowd|CrowdGetsWholePages|BusyVisitorGainsNoLastingPriority)$`)},
}

const (
	// quick is the stage that runs "go test ./..." with the slow tests.
	quick = "quick"
	// slow selects the slow tests, whichever stage they belong to.
	slow = "slow"
	// whole is the stage that runs the long tests, without the race detector.
	whole = "whole"
	// withRouters is the stage of the tests with real routers that have no other stage.
	withRouters = "i2pd-protocols"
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

		syntax, err := parseFile(tree, file)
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

// ownerOf returns a test's stage, or "" if its source must decide between whole and quick.
func ownerOf(file, name string) string {
	for _, e := range exceptions {
		if e.pattern.MatchString(file + " " + name) {
			return e.stage
		}
	}
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if stage, ok := folderStages[dir]; ok {
			return stage
		}
	}
	if strings.HasSuffix(file, "i2pd_test.go") {
		return withRouters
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

// printCommands prints the commands that run a test, or the tests in a directory and below it.
func printCommands(w io.Writer, tests []test, nameOrDir string) error {
	dir := path.Clean(nameOrDir)
	counts := map[string]int{} // by stage
	for _, t := range tests {
		if t.name == nameOrDir || strings.HasPrefix(t.dir+"/", dir+"/") {
			counts[t.stage]++
		}
	}
	if len(counts) == 0 {
		return fmt.Errorf("found no test for %q: give a test's name, or a directory relative to the repository's root", nameOrDir)
	}

	var lines strings.Builder
	for _, stage := range slices.Sorted(maps.Keys(counts)) {
		if stage != soak {
			fmt.Fprintf(&lines, "make test-%s # tests: %d\n", stage, counts[stage])
		}
	}
	if counts[soak] > 0 {
		fmt.Fprintf(&lines, "# tests that need ONELEASE_SOAK=1, and belong to no stage: %d\n", counts[soak])
	}
	_, err := io.WriteString(w, lines.String())
	return err
}

// checkCoverage fails for each test that belongs to none of the stages.
func checkCoverage(tests []test, stages []string) (err error) {
	for _, t := range tests {
		if t.stage != soak && !slices.Contains(stages, t.stage) {
			err = errors.Join(err, fmt.Errorf("%v belongs to stage %q, which neither .ci/run nor make test-full runs", t, t.stage))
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
