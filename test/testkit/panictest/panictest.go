// Package panictest makes a recovered panic as fatal to a test as any other: a process that links this package
// prints the panic and exits. A test that needs a panic says so in its value:
//
//	panic(panictest.OnPurpose)
//
// A test may overlook the exit of a child process, so children also append the panic to a report file.
//
//	the panic is in                  it fails the test through
//	the test binary                  importing testkit, or this package
//	a child that is the test binary  Run, called by TestMain
//	a program from programs.Build    Build, which links this package into it
//	a plugin                         its host, which reads its log
//	any other program                passing its log to fault.NotifyLogged
//
// The tests of this package check that no package lacks the first two, and that no public package imports it.
package panictest

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/fault"
)

// OnPurpose is the value, or a part of the value, of a panic that must not fail its test.
const OnPurpose = "a bug that the test has planted"

const (
	envReport = "ONELEASE_CHILD_PANICS" // the path of the report file
	exitCode  = 70                      // EX_SOFTWARE, which no test expects of a command
)

var (
	linkedReport    string // see LinkerFlag
	inheritedReport = os.Getenv(envReport)
	stderr          = os.Stderr // go-plugin and examples replace the variable
)

func init() {
	isPlugin := os.Getenv("ONELEASE_PLUGIN") != ""
	if isPlugin && inheritedReport == "" {
		return // its host fails instead, since a confined plugin may be unable to write a report
	}
	fault.Observe(fail)
	log.SetOutput(standardLog{})
}

// standardLog finds the panics of handlers in servers without an error log, such as those of httptest.
type standardLog struct{}

func (standardLog) Write(entry []byte) (int, error) {
	if bytes.Contains(entry, []byte(": panic serving ")) {
		fail(string(entry))
	}
	return stderr.Write(entry)
}

func fail(report string) {
	if strings.Contains(report, OnPurpose) {
		return
	}

	text := fmt.Sprintf("panic: recovered in %q: %s\n", os.Args, report)
	if tests := runningTests(); len(tests) > 0 {
		text += "running tests: " + strings.Join(tests, " ") + "\n"
	}
	if path := cmp.Or(linkedReport, inheritedReport); path != "" {
		if err := appendTo(path, text); err != nil {
			text += fmt.Sprintf("cannot report the panic: %v\n", err)
		}
	}
	fmt.Fprint(stderr, text)
	os.Exit(exitCode)
}

// runningTests returns the tests that have a goroutine, except for those that await their turn.
func runningTests() (names []string) {
	testFrame := regexp.MustCompile(`\.((?:Test|Benchmark|Fuzz)[A-Z]\w*)[.(]`)
	stacks := make([]byte, 32<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]

	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		found := testFrame.FindStringSubmatch(stack)
		if found != nil && found[1] != "TestMain" && !strings.Contains(stack, "testing.(*T).Parallel") {
			names = append(names, found[1])
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func appendTo(path, text string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

// Run replaces m.Run in the TestMain of a package whose tests start their own binary. It returns the exit code,
// which is not 0 if a descendant has recovered from a panic.
func Run(m interface{ Run() int }) int {
	path := filepath.Join(os.TempDir(), "onelease-panics-"+rand.Text())
	defer os.Remove(path)
	if err := os.Setenv(envReport, path); err != nil {
		panic(err)
	}

	code := m.Run()
	if err := CheckReport(path); err != nil {
		fmt.Println("FAIL:", err)
		return cmp.Or(code, 1)
	}
	return code
}

// LinkerFlag returns the part of -ldflags that gives a program its report file, whatever its environment.
func LinkerFlag(path string) string {
	return `-X "github.com/onelease/onelease/test/testkit/panictest.linkedReport=` + path + `"`
}

// CheckReport returns the panics of a report file as an error. Without panics, the file does not exist.
func CheckReport(path string) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("a child process recovered from a panic:\n%s", text)
}
