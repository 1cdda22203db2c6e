package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	maxAttempts = 3
	// maxTailLines limits what is printed of a failed stage's output. Its log has the rest.
	maxTailLines = 150
)

// choiceLine is how a test reports the seeds or releases that differ from run to run.
var choiceLine = regexp.MustCompile(`chosen for this run: (.*)`)

// A stageRun is one run of a stage, with its attempts.
type stageRun struct {
	stage
	root    string
	tests   []test
	logPath string

	log string // the output of all attempts
	cpu time.Duration
}

// run returns an error that explains the failure unless all of the stage's tests have passed.
//
// It repeats a stage only after the crash of a stock router: i2pd 2.45.1 corrupts its heap
// without any traffic of ours. Any other failure is final, because a retry would hide a fault of ours
// that shows in only some runs.
func (r *stageRun) run(ctx context.Context, notify func(string)) error {
	file, err := os.Create(r.logPath)
	if err != nil {
		return err
	}
	defer file.Close()

	var variables []string
	for attempt := 1; ; attempt++ {
		output, err := r.attempt(file, variables)
		switch {
		case err == nil:
			return checkStage(strings.NewReader(r.log), r.tests, r.name)
		case attempt == maxAttempts || ctx.Err() != nil:
			return explain(err, output)
		}

		names, _ := selection(r.tests, r.name)
		again, refusal := retries(strings.NewReader(output), names)
		if refusal != nil {
			return explain(err, output)
		}
		notify("runs these tests again after the crash of a stock router: " + again)
		variables = []string{"RUN=^(" + again + ")$"}
	}
}

// attempt runs make, which appends its output to the log's file, and returns that output.
func (r *stageRun) attempt(file *os.File, variables []string) (output string, err error) {
	cmd := r.command(variables)
	cmd.Stdout = file
	cmd.Stderr = file
	runErr := cmd.Run()
	if state := cmd.ProcessState; state != nil {
		r.cpu += state.UserTime() + state.SystemTime()
	}

	log, err := os.ReadFile(r.logPath)
	output = strings.TrimPrefix(string(log), r.log)
	r.log = string(log)
	return output, errors.Join(runErr, err)
}

func (r *stageRun) command(variables []string) *exec.Cmd {
	isRoot := os.Getuid() == 0
	target := "test-" + r.name
	if isRoot && r.name == quick {
		target += "-as-user"
	}
	args := append([]string{"make", "-k", target, "TESTFLAGS=-v"}, variables...)
	if r.isBackground() {
		args = append([]string{"nice", "-n", "19"}, args...)
	}

	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = r.root
	cmd.Env = append(cmd.Environ(), "MAKEFLAGS=") // the caller's -i would hide failures, and its -j overload the machine
	if isRoot {                                   // a test that lacks a network namespace or a tool fails instead of being skipped
		cmd.Env = append(cmd.Env, "ONELEASE_TEST=netns,tools")
	}
	return cmd
}

// choices returns the seeds and releases that the tests have reported.
func (r *stageRun) choices() (choices []string) {
	for _, match := range choiceLine.FindAllStringSubmatch(r.log, -1) {
		choices = append(choices, match[1])
	}
	return choices
}

// explain adds the end of a failed attempt's output to err, and the messages of its failed tests.
func explain(err error, output string) error {
	filter := func(print func(io.Reader, io.Writer) error) string {
		var text strings.Builder
		err = errors.Join(err, print(strings.NewReader(output), &text))
		return text.String()
	}
	lines := slices.Collect(strings.Lines(filter(brief)))
	tail := strings.Join(lines[max(0, len(lines)-maxTailLines):], "")
	messages := filter(printFailures)
	return fmt.Errorf("%s%s%w", tail, messages, err)
}
