package main

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func sampleTests(t *testing.T) []test {
	file := func(names ...string) *fstest.MapFile {
		source := "package p\n"
		for _, name := range names {
			source += "func " + name + "(t *testing.T) { t.Skip() }\n"
		}
		return &fstest.MapFile{Data: []byte(source)}
	}
	tests, err := findTests(fstest.MapFS{
		"a/a_test.go":          file("TestX", "TestSoakX", "helper"),
		"a/testdata/b_test.go": file("TestIgnored"),
		"b/b_i2pd_test.go":     file("TestY"),
	})
	if err != nil {
		t.Fatal(err)
	}
	return tests
}

func TestLongTestsAreFound(t *testing.T) {
	tests, err := findTests(fstest.MapFS{
		"a/a_test.go": {Data: []byte(`package a
func TestPlain(t *testing.T) { check(t) }
func TestLong(t *testing.T) { switches.SkipUnlessLong(t) }
func TestShortened(t *testing.T) { for range rounds {} }
func TestSkippedByHelper(t *testing.T) { newWorld().start(t) }
`)},
		"a/world_test.go": {Data: []byte(`package a
var rounds = count(switches.On(switches.Long))
func (w *world) start(t *testing.T) { w.needRoot(t) }
func (w *world) needRoot(t *testing.T) { t.Skipf("needs root") }
func check(t *testing.T) { t.Log() }
`)},
		"b/b_test.go": {Data: []byte("package b\nfunc TestOtherPackage(t *testing.T) { start(t) }\n")},
	})
	want := []test{
		{"a", "TestPlain", quick, false},
		{"a", "TestLong", whole, false},
		{"a", "TestShortened", whole, false},
		{"a", "TestSkippedByHelper", whole, false},
		{"b", "TestOtherPackage", quick, false},
	}
	if err != nil || !slices.Equal(tests, want) {
		t.Errorf("findTests = %q, %v; want %q", tests, err, want)
	}
}

func TestOnlyTestFunctionsAreFound(t *testing.T) {
	source := "package a\n" +
		"const sample = `\nfunc TestInAString(t *testing.T) {}\n`\n" +
		"func TestMain(m *testing.M) {}\n" +
		"func (s suite) TestMethod(t *testing.T) {}\n" +
		"func FuzzX(f *testing.F) {}\n"
	tests, err := findTests(fstest.MapFS{"a/a_test.go": {Data: []byte(source)}})
	want := []test{{"a", "FuzzX", quick, false}}
	if err != nil || !slices.Equal(tests, want) {
		t.Errorf("findTests = %q, %v; want %q", tests, err, want)
	}
}

func TestCheckStage(t *testing.T) {
	run := func(pkg, result string) string {
		return "--- " + result + " (0.00s)\nPASS\nok  \t" + module + "/" + pkg + "\t0.1s\n"
	}
	skipped, passed := run("a", "SKIP: TestX"), run("a", "PASS: TestX")
	others := run("a", "SKIP: TestSoakX") + run("b", "SKIP: TestY")
	for name, c := range map[string]struct {
		stage, log string
		ok         bool
	}{
		"empty":               {whole, "", false},
		"skipped":             {whole, skipped, false},
		"passed later":        {whole, skipped + passed, true},
		"passed earlier":      {whole, passed + skipped, true},
		"another package":     {whole, run("b", "PASS: TestX"), false},
		"subtest":             {whole, passed + "    " + run("a", "SKIP: TestX/y"), false},
		"other stages' tests": {whole, passed + others, true},
		"all compiled":        {quick, skipped + others, true},
		"one not compiled":    {quick, others, false},
	} {
		if err := checkStage(strings.NewReader(c.log), sampleTests(t), c.stage); (err == nil) != c.ok {
			t.Errorf("%s: checkStage = %v, want success = %v", name, err, c.ok)
		}
	}
}

func TestCheckCoverage(t *testing.T) {
	if err := checkCoverage(sampleTests(t), []string{whole, "i2pd-protocols"}); err != nil {
		t.Errorf("checkCoverage with all stages = %v, want nil", err)
	}
	if err := checkCoverage(sampleTests(t), []string{whole}); err == nil || !strings.Contains(err.Error(), "TestY") {
		t.Errorf("checkCoverage without TestY's stage = %v, want an error that names it", err)
	}
}

func TestSlowTestsAreSelected(t *testing.T) {
	tests, err := findTests(fstest.MapFS{"a/a_test.go": {Data: []byte(`package a
func TestPlain(t *testing.T) {}
func TestSlow(t *testing.T) { switches.SkipUnlessSlow(t) }
func TestShortened(t *testing.T) { switches.SkipUnlessSlow(t); run(switches.On(switches.Long)) }
`)}})
	if err != nil {
		t.Fatal(err)
	}
	for stage, want := range map[string][]string{
		slow:  {"TestShortened", "TestSlow"},
		quick: {"TestPlain", "TestSlow"},
		whole: {"TestShortened"},
	} {
		if got, _ := selection(tests, stage); !slices.Equal(got, want) {
			t.Errorf("tests of %s = %q, want %q", stage, got, want)
		}
	}
}

func TestPrintSelection(t *testing.T) {
	const want = "-run ^(TestY)$ ./b\n"
	var got strings.Builder
	if err := printSelection(&got, sampleTests(t), "i2pd-protocols", ""); err != nil || got.String() != want {
		t.Errorf("printSelection = %q, %v; want %q", got.String(), err, want)
	}
}

func TestOwnerOf(t *testing.T) {
	for _, c := range []struct{ file, name, want string }{
		{"test/faults/a_test.go", "TestX", "simulations"},
		{"test/faults/below/a_test.go", "TestX", "simulations"},
		{"test/faults/a_test.go", "TestScaleX", "scale"},
		{"test/faultsandmore/a_test.go", "TestX", ""},
		{"test/stock/a_i2pd_test.go", "TestX", "i2pd-stock"},
		{"test/observer/a_i2pd_test.go", "TestX", withRouters},
		{"a/a_i2pd_test.go", "TestX", withRouters},
		{"a_test.go", "TestX", ""},
	} {
		if got := ownerOf(c.file, c.name); got != c.want {
			t.Errorf("ownerOf(%q, %q) = %q, want %q", c.file, c.name, got, c.want)
		}
	}
}

func TestPrintCommands(t *testing.T) {
	for nameOrDir, want := range map[string]string{
		"TestY":   "make test-i2pd-protocols # tests: 1\n",
		"./a/":    "make test-whole # tests: 1\n# tests that need ONELEASE_SOAK=1, and belong to no stage: 1\n",
		"unknown": "",
	} {
		var got strings.Builder
		err := printCommands(&got, sampleTests(t), nameOrDir)
		if wantErr := want == ""; got.String() != want || (err != nil) != wantErr {
			t.Errorf("printCommands(%q) = %q, %v; want %q, and an error = %v", nameOrDir, got.String(), err, want, wantErr)
		}
	}
}
