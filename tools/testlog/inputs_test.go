package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// makefileWithInputs is like sampleMakefile. Stage whole owns TestX in a, and i2pd-protocols owns TestY in b.
const makefileWithInputs = `
RAN = @echo $(@:test-%=%) >>bin/ran
PASS = @printf -- '--- PASS: %s (0s)\nok  \t` + module + `/%s\t1s\n'
test-whole:
	$(RAN)
	$(PASS) TestX a
test-i2pd-protocols:
	$(RAN)
	$(PASS) TestY b
test-race:
	$(RAN)
	$(PASS) TestY b
test-units:
	$(RAN)
	@: packaging/units.sh
`

const allWithInputs = "i2pd-protocols race units whole"

func (c checkout) write(file, text string) {
	c.Helper()
	file = filepath.Join(c.root, file)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		c.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		c.Fatal(err)
	}
}

func newCheckoutWithInputs(t *testing.T) checkout {
	c := newCheckout(t)
	c.write("Makefile", makefileWithInputs)
	c.write("a/a_test.go", "package a\nfunc TestX() { os.ReadFile(`../docs/a.md`) }\n")
	c.write("b/b_i2pd_test.go", "package b\nfunc TestY() {}\n")
	c.write("docs/a.md", "text")
	c.write("packaging/units.sh", ". $here/boot.sh\n")
	c.write("packaging/boot.sh", "# See docs/a.md.\nrun docs/units.md\n")
	c.commit()
	return c
}

func TestCheckRepeatsStagesWhoseInputsChanged(t *testing.T) {
	c := newCheckoutWithInputs(t)
	c.expect("-resume "+allWithInputs, allWithInputs, nil)

	for _, step := range []struct{ change, wantRan string }{
		{"echo >docs/unread.md", ""},
		{"echo >docs/figure.svg", ""},
		{"echo >a/DESIGN.md", ""},
		{"echo >docs/a.md", "whole"},
		{"git mv docs/a.md docs/renamed.md", "whole"},
		{"echo >docs/units.md", "units"},
		{"echo >>a/a_test.go", "race whole"},
		{"echo >>b/b_i2pd_test.go", "i2pd-protocols race"},
		{"echo package c >c/c_test.go", "race"},
		{"echo package a >a/a.go", allWithInputs},
		{"echo package helper >test/helper.go", allWithInputs},
		{"echo >c/testdata/page.md", allWithInputs},
		{"echo package e >examples/e_test.go", allWithInputs},
		{"echo >>packaging/boot.sh", allWithInputs},
		{"echo >>Makefile", allWithInputs},
		{"echo >go.mod", allWithInputs},
	} {
		t.Log(step.change)
		c.shell("mkdir -p docs c/testdata test examples && " + step.change)
		c.commit()
		c.expect("-resume "+allWithInputs, step.wantRan, nil)
	}
}

func TestCheckNamesEachStagesCommit(t *testing.T) {
	c := newCheckoutWithInputs(t)
	head := func() string { return strings.TrimSpace(c.shell("git rev-parse --short=12 HEAD")) }
	first := head()
	c.expect("-resume units whole", "units whole", nil)

	c.write("docs/a.md", "corrected")
	c.commit()
	c.expect("-resume units whole", "whole", nil,
		"whole runs again: docs/a.md has changed since commit "+first,
		"^units .* "+first+" +passed in an earlier call$",
		"^whole .* "+head()+" +passed$")
}

func TestCheckRepeatsAStageWhoseCommitIsGone(t *testing.T) {
	c := newCheckoutWithInputs(t)
	c.expect("-resume units", "units", nil)

	c.shell("rm -rf .git && git init")
	c.commit()
	c.expect("-resume units", "units", nil)
}

func TestCheckRepeatsAStageThatGainsAPackage(t *testing.T) {
	c := newCheckoutWithInputs(t)
	c.expect("-resume whole", "whole", nil)
	history, err := openHistory(c.root, true)
	if err != nil {
		t.Fatal(err)
	}
	results, err := history.load("whole")
	if err != nil {
		t.Fatal(err)
	}

	c.write("c/c_test.go", "package c")
	c.commit()
	for stage, wantKept := range map[string]bool{whole: false, quick: true} {
		next := check{root: c.root, commit: "HEAD", tests: []test{{dir: "c", name: "TestZ", stage: stage}}}
		if err := next.checkInputs(whole, results[0]); (err == nil) != wantKept {
			t.Errorf("checkInputs after a new test of stage %s = %v, want the result kept = %v", stage, err, wantKept)
		}
	}
}

func TestFindInputs(t *testing.T) {
	const (
		page      = "docs/page.md"
		otherTest = "c/c_test.go"
	)
	c := newCheckoutWithInputs(t)
	c.write("test/pages/pages.go", "package pages\nconst first = `docs/page.md`")
	c.write("test/outer/outer.go", "package outer\nimport `"+module+"/test/pages`")
	c.write("a/atest/atest.go", "package atest\nconst first = `docs/page.md`")
	c.write("packaging/all.sh", "cp docs/*.* $stage")
	c.write("packaging/tests.sh", "go test -c ./c")

	for _, test := range []struct {
		name, source, file string
		want               bool
	}{
		{"nothing", `func TestX() {}`, page, false},
		{"another page", `func TestX() { read("docs/other.md") }`, page, false},
		{"a comment", `func TestX() { /* docs/page.md */ }`, page, false},
		{"a message", `func TestX() { t.Errorf("see docs/page.md") }`, page, false},
		{"a test that did not run", `func TestX() {}; func TestOther() { read("docs/page.md") }`, page, false},
		{"a message's argument", `func TestX() { t.Error(read("docs/page.md")) }`, page, true},
		{"a command", `func TestX() { run("cat ../docs/page.md | sh") }`, page, true},
		{"a function and a constant", `func TestX() { f() }; func f() { read(p) }; const p = "page.md"`, page, true},
		{"a variable", `func TestX() {}; var text = read("docs/page.md")`, page, true},
		{"a method", `func TestX() { serve(h{}) }; func (*h) Serve() { read("docs/page.md") }`, page, true},
		{"TestMain", `func TestX() {}; func TestMain() { read("docs/page.md") }`, page, true},
		{"a child process", `func TestX() { run("-test.run=TestChild") }; func TestChild() { read("page.md") }`, page, true},
		{"a pattern", `func TestX() { glob("../*/*.md") }`, page, true},
		{"a computed name", `func TestX() { read(name + ".md") }`, page, true},
		{"the directory", `func TestX() { walk("../docs") }`, page, true},
		{"a script", `func TestX() { run("../packaging/all.sh") }`, page, true},
		{"a helper", `func TestX() { atest.Read() }`, page, true},
		{"a helper's helper", `func TestX() { outer.Read() }`, page, true},
		{"a renamed helper", `import p "x/test/pages"; func TestX() { p.Read() }`, page, true},

		{"no other test", `func TestX() { want("a_test.go") }`, otherTest, false},
		{"all test files", `func TestX() { glob("../*/*_test.go") }`, otherTest, true},
		{"one test file", `func TestX() { read("../c/c_test.go") }`, otherTest, true},
		{"a script that builds tests", `func TestX() { run("packaging/tests.sh") }`, otherTest, true},
	} {
		c.write("a/a_test.go", "package a; "+test.source)
		in, err := findInputs(c.root, sampleTests(t), whole, "--- PASS: TestX (0s)\nok  \t"+module+"/a\t1s\n")
		if got := in.has(test.file); err != nil || got != test.want {
			t.Errorf("%s: %s is an input = %v, %v; want %v", test.name, test.file, got, err, test.want)
		}
	}
}

func TestAnyTestMayHaveRunWithoutVerboseOutput(t *testing.T) {
	c := newCheckoutWithInputs(t)
	in, err := findInputs(c.root, sampleTests(t), whole, "ok  \t"+module+"/a\t1s\n")
	if err != nil || !in.has("docs/a.md") {
		t.Errorf("findInputs = %+v, %v; want docs/a.md among the pages", in, err)
	}
}

func TestFailedTestsHaveInputs(t *testing.T) {
	c := newCheckoutWithInputs(t)
	log := "--- PASS: TestOther (0s)\n--- FAIL: TestX (0s)\nFAIL\t" + module + "/a\t1s\n"
	in, err := findInputs(c.root, sampleTests(t), whole, log)
	if err != nil || !in.has("docs/a.md") {
		t.Errorf("findInputs = %+v, %v; want docs/a.md among the pages", in, err)
	}
}

// An embedded page would be part of a program, which findInputs cannot see.
func TestNoPageIsEmbedded(t *testing.T) {
	const format = `{{range .EmbedFiles}}{{$.ImportPath}}/{{.}} {{end}}`
	list := exec.Command("go", "list", "-f", format, "./...")
	list.Dir = "../.."
	output, err := list.Output()
	if err != nil || len(output) == 0 {
		t.Fatalf("go list = %q, %v; want some embedded files", output, err)
	}
	for file := range strings.FieldsSeq(string(output)) {
		if file := strings.TrimPrefix(file, module+"/"); isPage(file) {
			t.Errorf("%s is embedded: exclude it in isPage, so that its change repeats all stages", file)
		}
	}
}
