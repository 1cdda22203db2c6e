// Command testlog assigns the tests to the stages of .ci/run and "make test-release", runs those stages, and
// checks their output. It runs in the directory tools.
//
//	testlog stage TEST|DIR   print the commands that run a test, or the tests in a directory of the repository
//	testlog select STAGE RE  print the arguments with which "go test" runs the stage's tests that match RE
//	testlog names STAGE...   print the names of these stages' tests, separated by "|"
//	testlog packages STAGE...
//	                         print the directories of these stages' tests, one on each line
//	testlog covers STAGE...  fail if a test belongs to none of these stages
//	testlog run [-resume] [-only NAMES] STAGE[=SLOTS]...
//	                         run "make test-STAGE" for each, as test/stages.mk describes, and print a table
//
// A stage also fails if one of its own tests was skipped, or did not run.
// With -resume it keeps an earlier result while its inputs are unchanged, which inputs.go defines.
// For select, names and packages, the STAGE "slow" stands for the tests that call switches.SkipUnlessSlow.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
)

func main() {
	log.SetFlags(0)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

var errUsage = errors.New("usage: testlog stage TEST|DIR, or testlog select|names|packages|covers|run STAGE")

func run(args []string) error {
	if len(args) < 2 {
		return errUsage
	}
	root, err := filepath.Abs("..")
	if err != nil {
		return err
	}

	tests, err := findTests(os.DirFS(root))
	if err != nil {
		return err
	}
	switch command, stage := args[0], args[1]; command {
	case "stage":
		return printCommands(os.Stdout, tests, args[1])
	case "run":
		return runCheck(root, tests, args[1:], os.Stdout)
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
	case "packages":
		var all []string
		for _, stage := range args[1:] {
			_, packages := selection(tests, stage)
			all = append(all, packages...)
		}
		_, err := fmt.Println(strings.Join(all, "\n"))
		return err
	case "covers":
		stages, err := parseStages(args[1:])
		if err != nil {
			return err
		}
		return checkCoverage(tests, stageNames(stages))
	}
	return errUsage
}

// runCheck is the command run.
func runCheck(root string, tests []test, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("run", flag.ContinueOnError)
	resume := flags.Bool("resume", false, "leave out the stages that have passed with the same inputs")
	only := flags.String("only", "", "run only these stages, separated by spaces")
	if flags.Parse(args) != nil || flags.NArg() == 0 {
		return errUsage
	}
	stages, err := parseStages(flags.Args())
	if err != nil {
		return err
	}
	stages, err = selectStages(stages, strings.Fields(*only))
	if err != nil {
		return err
	}

	c := check{
		root:   root,
		tests:  tests,
		stages: stages,
		out:    out,
	}
	if *resume {
		c.commit, err = cleanCommit(root)
		if err != nil {
			fmt.Fprintln(out, "A second call will run all stages again:", err)
		}
	}

	// Ctrl-C reaches the stages by itself. The check waits for them, and prints its table.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	context.AfterFunc(ctx, stop)
	return c.run(ctx)
}

var (
	summaryLine = regexp.MustCompile(`^(ok  |FAIL|\?   )\t(\S+)`)
	failureLine = regexp.MustCompile(`(?m)^ *--- FAIL: `)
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

// brief prints the output of "go test -v" without the details of packages that passed.
func brief(r io.Reader, w io.Writer) error {
	return eachPackage(r, func(_, output, summary string) {
		if strings.HasPrefix(summary, "ok") {
			output = ""
		}
		fmt.Fprint(w, output, summary)
	})
}
