package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func sampleTests(t *testing.T) []test {
	file := func(names ...string) *fstest.MapFile {
		var source string
		for _, name := range names {
			source += "func " + name + "(t *testing.T) {}\n"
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
		"empty":               {"race", "", false},
		"skipped":             {"race", skipped, false},
		"passed later":        {"race", skipped + passed, true},
		"passed earlier":      {"race", passed + skipped, true},
		"another package":     {"race", run("b", "PASS: TestX"), false},
		"subtest":             {"race", passed + "    " + run("a", "SKIP: TestX/y"), false},
		"other stages' tests": {"race", passed + others, true},
		"all compiled":        {quick, skipped + others, true},
		"one not compiled":    {quick, others, false},
	} {
		if err := checkStage(strings.NewReader(c.log), sampleTests(t), c.stage); (err == nil) != c.ok {
			t.Errorf("%s: checkStage = %v, want success = %v", name, err, c.ok)
		}
	}
}

func TestCheckCoverage(t *testing.T) {
	if err := checkCoverage(sampleTests(t), []string{"race", "i2pd-protocols"}); err != nil {
		t.Errorf("checkCoverage with all stages = %v, want nil", err)
	}
	if err := checkCoverage(sampleTests(t), []string{"race"}); err == nil || !strings.Contains(err.Error(), "TestY") {
		t.Errorf("checkCoverage without TestY's stage = %v, want an error that names it", err)
	}
}

func TestPrintSelection(t *testing.T) {
	const want = "-run ^(TestY)$ ./b\n"
	var got strings.Builder
	if err := printSelection(&got, sampleTests(t), "i2pd-protocols", ""); err != nil || got.String() != want {
		t.Errorf("printSelection = %q, %v; want %q", got.String(), err, want)
	}
}
