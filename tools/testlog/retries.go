package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

var (
	// headerLine names the test that the following lines belong to.
	headerLine  = regexp.MustCompile(`^=== (?:RUN|CONT|NAME) +(\S*)`)
	outcomeLine = regexp.MustCompile(`^ *--- (PASS|FAIL|SKIP): (\S+) \(`)
	// crashLine is what ReportCrashes of package test/i2pd logs.
	crashLine = regexp.MustCompile(`^ +\S+\.go:\d+: stock router died by itself: `)
)

// A packageRun is what the output of one test binary shows.
type packageRun struct {
	outcomes map[string]string // by test or subtest; "" if it did not finish
	crashed  map[string]bool   // the tests whose own log reports the crash of a stock router
	// messages holds the lines of each test that match testLine.
	messages map[string][]string
	// abort is the first line of a panic or timeout that belongs to no test.
	abort string
}

func parseRun(output string) packageRun {
	run := packageRun{outcomes: map[string]string{}, crashed: map[string]bool{}, messages: map[string][]string{}}
	current := ""
	for line := range strings.Lines(output) {
		if m := headerLine.FindStringSubmatch(line); m != nil {
			current = m[1]
			if _, known := run.outcomes[current]; !known && current != "" {
				run.outcomes[current] = ""
			}
		} else if m := outcomeLine.FindStringSubmatch(line); m != nil {
			run.outcomes[m[2]] = m[1]
		} else if crashLine.MatchString(line) {
			run.crashed[current] = true
		} else if testLine.MatchString(line) {
			run.messages[current] = append(run.messages[current], line)
		} else if isAbort(line) && run.abort == "" {
			run.abort = strings.TrimSpace(line)
		}
	}
	return run
}

// isAbort reports whether the line ends a test binary without failing a test. Package testing marks
// the panic of a test's own goroutine as recovered, and fails that test.
func isAbort(line string) bool {
	if strings.HasPrefix(line, "panic: ") {
		return !strings.Contains(line, "[recovered")
	}
	return strings.HasPrefix(line, "fatal error: ")
}

// failures returns the failed tests that have no failed subtest.
func (r packageRun) failures() []string {
	var failed []string
	for test, outcome := range r.outcomes {
		if outcome == "FAIL" {
			failed = append(failed, test)
		}
	}
	var innermost []string
	for _, test := range failed {
		if !slices.ContainsFunc(failed, func(other string) bool { return strings.HasPrefix(other, test+"/") }) {
			innermost = append(innermost, test)
		}
	}
	slices.Sort(innermost)
	return innermost
}

// hasCrash reports whether a router has crashed in the test, or in a parent, whose routers its
// subtests share.
func (r packageRun) hasCrash(test string) bool {
	for other := range r.crashed {
		if test == other || strings.HasPrefix(test, other+"/") {
			return true
		}
	}
	return false
}

// check returns an error unless crashes of stock routers explain why the package failed.
func (r packageRun) check(pkg string) (err error) {
	failures := r.failures()
	if r.abort != "" {
		return fmt.Errorf("%s: %s", pkg, r.abort)
	}
	if len(failures) == 0 {
		return fmt.Errorf("%s failed outside its tests", pkg)
	}
	for _, test := range failures {
		if !r.hasCrash(test) {
			err = errors.Join(err, fmt.Errorf("%s %s failed, and no stock router crashed in it", pkg, test))
		}
	}
	return err
}

// retries returns the tests to run again after a failed run of the expected tests, separated by "|". It
// returns an error unless crashes of stock routers explain all failures. Tests that did not finish are
// included, because a test that panics takes the rest of its package with it.
func retries(r io.Reader, expected []string) (string, error) {
	var refusals error
	again, started := map[string]bool{}, map[string]bool{}
	anyFailed := false
	err := eachPackage(r, func(pkg, output, summary string) {
		run := parseRun(output)
		if strings.HasPrefix(summary, "FAIL") {
			anyFailed = true
			refusals = errors.Join(refusals, run.check(pkg))
		}
		for test, outcome := range run.outcomes {
			top, _, _ := strings.Cut(test, "/")
			started[top] = true
			if outcome == "FAIL" || outcome == "" {
				again[top] = true
			}
		}
	})
	if !anyFailed {
		refusals = errors.New("the run failed outside the tests")
	}
	if err := errors.Join(err, refusals); err != nil {
		return "", err
	}
	for _, test := range expected {
		if !started[test] {
			again[test] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(again)), "|"), nil
}
