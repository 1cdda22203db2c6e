// Command testlog reads the output of "go test -v" on standard input.
//
//	testlog brief            print it, without the details of packages that passed
//	testlog failures         print the last messages of each failed test
//	testlog skips            fail if a test was skipped and passed in no other run
//	testlog retries TEST...  fail unless crashes of stock routers explain all failures; print the
//	                         failed tests and the TESTs that did not finish, separated by "|"
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	err := errors.New("usage: testlog brief|failures|skips|retries TESTS")
	switch args := os.Args[1:]; {
	case slices.Equal(args, []string{"brief"}):
		err = brief(os.Stdin, os.Stdout)
	case slices.Equal(args, []string{"failures"}):
		err = printFailures(os.Stdin, os.Stdout)
	case slices.Equal(args, []string{"skips"}):
		err = checkSkips(os.Stdin)
	case len(args) > 0 && args[0] == "retries":
		err = printRetries(os.Stdin, os.Stdout, args[1:])
	}
	if err != nil {
		log.Fatal(err)
	}
}

var (
	summaryLine = regexp.MustCompile(`^(ok  |FAIL|\?   )\t(\S+)`)
	resultLine  = regexp.MustCompile(`(?m)^ *--- (PASS|SKIP): (\S+)`)
)

// exempt matches "package test" for the tests that CI cannot run.
var exempt = regexp.MustCompile(strings.Join([]string{
	` TestSoak`,                                // these take hours: make soak
	`/backend/plugin TestHost$`,                // the child process of another test
	`/test/samclients TestClients/libtorrent$`, // Debian 12's version works with no SAM bridge
}, "|"))

// eachPackage calls f with each package's output and its summary line, and finally with any
// remaining output.
func eachPackage(r io.Reader, f func(pkg, output, summary string)) error {
	var output strings.Builder
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<30)
	for lines.Scan() {
		line := lines.Text() + "\n"
		if m := summaryLine.FindStringSubmatch(line); m != nil {
			f(m[2], output.String(), line)
			output.Reset()
		} else {
			output.WriteString(line)
		}
	}
	f("", output.String(), "")
	return lines.Err()
}

func brief(r io.Reader, w io.Writer) error {
	return eachPackage(r, func(_, output, summary string) {
		if strings.HasPrefix(summary, "ok") {
			output = ""
		}
		fmt.Fprint(w, output, summary)
	})
}

func checkSkips(r io.Reader) error {
	passed := map[string]bool{}
	err := eachPackage(r, func(pkg, output, _ string) {
		for _, m := range resultLine.FindAllStringSubmatch(output, -1) {
			test := pkg + " " + m[2]
			passed[test] = passed[test] || m[1] == "PASS"
		}
	})
	if len(passed) == 0 {
		return errors.Join(err, errors.New("no test results: run go test with -v"))
	}
	for _, test := range slices.Sorted(maps.Keys(passed)) {
		if !passed[test] && !exempt.MatchString(test) {
			err = errors.Join(err, fmt.Errorf("skipped in every run: %s", test))
		}
	}
	return err
}
