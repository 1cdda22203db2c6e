package main

import (
	"strings"
	"testing"
)

func TestCheckSkips(t *testing.T) {
	run := func(pkg, result string) string { return "--- " + result + " (0.00s)\nPASS\nok  \t" + pkg + "\t0.1s\n" }
	skipped, passed := run("a", "SKIP: TestX"), run("a", "PASS: TestX")
	for name, c := range map[string]struct {
		log string
		ok  bool
	}{
		"empty":           {"", false},
		"skipped":         {skipped, false},
		"passed later":    {skipped + passed, true},
		"passed earlier":  {passed + skipped, true},
		"another package": {skipped + run("b", "PASS: TestX"), false},
		"subtest":         {passed + "    " + run("a", "SKIP: TestX/y"), false},
		"soak":            {run("a", "SKIP: TestSoakX"), true},
	} {
		if err := checkSkips(strings.NewReader(c.log)); (err == nil) != c.ok {
			t.Errorf("%s: checkSkips = %v, want success = %v", name, err, c.ok)
		}
	}
}

func TestBrief(t *testing.T) {
	const want = "ok  \ta\t0.1s\nthe cause\nFAIL\tb\t0.1s\nFAIL\n"
	var got strings.Builder
	if err := brief(strings.NewReader("details\n"+want), &got); err != nil || got.String() != want {
		t.Errorf("brief = %q, %v; want %q", got.String(), err, want)
	}
}
