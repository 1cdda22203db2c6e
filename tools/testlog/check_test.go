package main

import (
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// sampleMakefile has stages that note each of their runs in bin/ran.
const sampleMakefile = `
RAN = @echo $(@:test-%=%) >>bin/ran
test-good:
	$(RAN)
	@echo '    a_test.go:1: chosen for this run: seed 7'
test-bad:
	$(RAN)
	cat bin/repaired
test-editing:
	$(RAN)
	touch edited
test-whole:
	$(RAN)
	@printf -- '--- SKIP: TestX (0s)\nok  \t` + module + `/a\t1s\n'
test-i2pd-protocols:
	$(RAN)
	@printf '=== RUN   TestY\n'
ifeq ($(value RUN),^(TestY)$$)
	@printf -- '--- PASS: TestY (0s)\nok  \t` + module + `/b\t1s\n'
else
	@printf '    b.go:1: stock router died by itself: x\n--- FAIL: TestY (0s)\nFAIL\t` + module + `/b\t1s\n'; false
endif
test-crash:
	$(RAN)
	@printf 'SIGSEGV: segmentation violation\nPC=0\n\nruntime.(*timer).run()\n'; false
`

// A checkout is a git repository with sampleMakefile.
type checkout struct {
	*testing.T
	root string
}

func newCheckout(t *testing.T) checkout {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	t.Setenv("MAKEFLAGS", "i") // this must not hide a failure
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	c := checkout{t, t.TempDir()}
	if err := os.WriteFile(filepath.Join(c.root, "Makefile"), []byte(sampleMakefile), 0o600); err != nil {
		t.Fatal(err)
	}
	c.shell("git init && mkdir bin && echo /bin >.gitignore")
	c.commit()
	return c
}

func (c checkout) shell(script string) string {
	c.Helper()
	cmd := exec.Command("sh", "-c", script)
	cmd.Dir = c.root
	output, err := cmd.CombinedOutput()
	if err != nil {
		c.Fatalf("%s: %v\n%s", script, err, output)
	}
	return string(output)
}

func (c checkout) commit() {
	c.shell("git add . && git -c user.name=test -c user.email=test@example.org commit -m change")
}

// expect runs a check, and compares the stages that ran, its error, and its output.
func (c checkout) expect(args, wantRan string, wantErr error, wantOutput ...string) {
	c.Helper()
	c.shell(": >bin/ran")
	var output strings.Builder
	if err := runCheck(c.root, sampleTests(c.T), strings.Fields(args), &output); !errors.Is(err, wantErr) {
		c.Errorf("run %s = %v, want %v\n%s", args, err, wantErr, &output)
	}
	if ran := strings.Fields(c.shell("sort bin/ran")); !slices.Equal(ran, strings.Fields(wantRan)) {
		c.Errorf("run %s ran %q, want %q", args, ran, wantRan)
	}
	for _, pattern := range wantOutput {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(output.String()) {
			c.Errorf("output of run %s does not match %q:\n%s", args, pattern, &output)
		}
	}
}

func TestCheckResumes(t *testing.T) {
	c := newCheckout(t)
	c.expect("-resume bad=4 good=0", "bad good", errNotPassed, `^cat: bin/repaired`, `^bad .* FAILED$`, `^good .* passed$`)
	c.shell("touch bin/repaired")
	c.expect("-resume bad good", "bad", nil, `^bad .* passed; run 1 had FAILED$`, `^good .* passed in an earlier call$`)
	c.expect("-resume bad good", "", nil, `^bad .* run 1 had FAILED$`, `^good, run 1: seed 7$`)
}

func TestCheckTrustsOnlyCleanCommits(t *testing.T) {
	c := newCheckout(t)
	c.expect("-resume good", "good", nil)
	c.expect("good", "good", nil)

	c.shell("touch new")
	c.expect("-resume good", "good", nil)
	c.expect("-resume good", "good", nil)

	c.commit()
	t.Setenv("ARGS", "-lifetime 1m")
	c.expect("-resume good", "good", nil)
	t.Setenv("ARGS", "")
	c.expect("-resume good", "good", nil)

	for range 2 {
		c.expect("-resume editing", "editing", errNotPassed, "the files changed", " edited$")
		c.shell("rm edited")
	}
}

func TestCheckRefusesARunningStage(t *testing.T) {
	c := newCheckout(t)
	history, historyErr := openHistory(c.root, true)
	lock, lockErr := history.lock("good")
	if err := errors.Join(historyErr, lockErr); err != nil {
		t.Fatal(err)
	}
	c.expect("-resume bad good", "", errInUse)
	c.expect("-resume bad", "bad", errNotPassed)

	lock.Close()
	c.expect("-resume good", "good", nil)
}

func TestCheckFailsOnSkippedTests(t *testing.T) {
	newCheckout(t).expect("whole", "whole", errNotPassed, "^skipped: .* TestX$")
}

func TestCheckRepeatsOnlyAfterRoutersCrash(t *testing.T) {
	c := newCheckout(t)
	c.expect("i2pd-protocols", "i2pd-protocols i2pd-protocols", nil, "crash of a stock router: TestY$")
	c.expect("crash", "crash", errNotPassed)
	c.expect("bad", "bad", errNotPassed)
}

func TestCheckSelectsStages(t *testing.T) {
	c := newCheckout(t)
	c.expect("-only good bad good", "good", nil)
	for _, args := range []string{"-resume", "-only other good", "good=5", "good=-1", "good=x"} {
		var output strings.Builder
		if err := runCheck(c.root, nil, strings.Fields(args), &output); err == nil || output.Len() > 0 {
			t.Errorf("run %s = %v with the output %q, want only an error", args, err, &output)
		}
	}
}

func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stages := []stage{{"background", 0}, {"long", 1}, {"a", 2}, {"b", 1}, {"c", 3}, {"alone", 4}, {"canceled", 1}}
		minutes := map[string]time.Duration{"background": 20, "long": 10, "a": 1, "b": 2, "c": 1, "alone": 5}
		ctx, cancel := context.WithTimeout(t.Context(), 12*time.Minute)
		defer cancel()

		begin := time.Now()
		var mu sync.Mutex
		starts := map[string]float64{}
		schedule(ctx, stages, func(s stage) {
			mu.Lock()
			starts[s.name] = time.Since(begin).Minutes()
			mu.Unlock()
			time.Sleep(minutes[s.name] * time.Minute)
		})

		want := map[string]float64{"background": 0, "long": 0, "a": 0, "b": 0, "c": 2, "alone": 10}
		if !maps.Equal(starts, want) {
			t.Errorf("minutes at which the stages started = %v, want %v", starts, want)
		}
		if got := time.Since(begin); got != 20*time.Minute {
			t.Errorf("schedule returned after %v, want the 20m of its longest stage", got)
		}
	})
}
