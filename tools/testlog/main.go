// Command testlog assigns the tests to the stages of .ci/run and "make test-release", and reads the output
// of "go test -v" on standard input. It runs in the directory tools.
//
//	testlog stage TEST|DIR   print the commands that run a test, or the tests in a directory of the repository
//	testlog brief            print the output, without the details of packages that passed
//	testlog failures         print the last messages of each failed test
//	testlog check STAGE      fail if one of the stage's tests was skipped, or did not run
//	testlog retries STAGE    fail unless crashes of stock routers explain all failures; print the
//	                         stage's tests that failed or did not finish, separated by "|"
//	testlog select STAGE RE  print the arguments with which "go test" runs the stage's tests that match RE
//	testlog names STAGE...   print the names of these stages' tests, separated by "|"
//	testlog covers STAGE...  fail if a test belongs to none of these stages
//
// For select and names, the STAGE "slow" stands for the tests that call switches.SkipUnlessSlow.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

var errUsage = errors.New("usage: testlog stage TEST|DIR, testlog brief|failures, or testlog check|retries|select|names|covers STAGE")

func run(args []string) error {
	switch {
	case slices.Equal(args, []string{"brief"}):
		return brief(os.Stdin, os.Stdout)
	case slices.Equal(args, []string{"failures"}):
		return printFailures(os.Stdin, os.Stdout)
	case len(args) < 2:
		return errUsage
	}

	tests, err := findTests(os.DirFS(".."))
	if err != nil {
		return err
	}
	switch command, stage := args[0], args[1]; command {
	case "stage":
		return printCommands(os.Stdout, tests, args[1])
	case "check":
		return checkStage(os.Stdin, tests, stage)
	case "retries":
		names, _ := selection(tests, stage)
		return printRetries(os.Stdin, os.Stdout, names)
	case "select":
		return printSelection(os.Stdout, tests, stage, strings.Join(args[2:], "|"))
	case "names":
		var all []string
		for _, stage := range args[1:] {
			names, _ := selection(tests, stage)
			all = append(all, names...)
		}
		_, err := fmt.Println(strings.Join(all, "|"))
		return err
	case "covers":
		return checkCoverage(tests, args[1:])
	}
	return errUsage
}

var (
	summaryLine = regexp.MustCompile(`^(ok  |FAIL|\?   )\t(\S+)`)
	resultLine  = regexp.MustCompile(`(?m)^ *--- (PASS|SKIP): (\S+)`)
)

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
