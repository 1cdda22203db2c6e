package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"path"
	"slices"
	"text/tabwriter"
	"time"
)

var errNotPassed = errors.New("not all stages have passed")

// A check runs stages, and ends with a table of their results.
type check struct {
	root   string // of the repository
	tests  []test
	stages []stage
	commit string // the clean commit that the stages run on, or "" if no earlier results count
	out    io.Writer
}

// A row is what a check knows about one stage.
type row struct {
	results []result // of all commits, the oldest first
	valid   []int    // the indexes of the results whose inputs are unchanged
	hasRun  bool     // in this call
	failure error    // in this call
}

// last returns the newest valid result.
func (r *row) last() result {
	if len(r.valid) == 0 {
		return result{Outcome: "not run"}
	}
	return r.results[r.valid[len(r.valid)-1]]
}

// verdict returns the row's entry in the table's column of results.
func (r *row) verdict() string {
	verdict := string(r.last().Outcome)
	if len(r.valid) == 0 {
		return verdict
	}
	if !r.hasRun {
		verdict += " in an earlier call"
	}
	for _, i := range r.valid[:len(r.valid)-1] {
		if r.results[i].Outcome == failed {
			verdict += fmt.Sprintf("; run %d had FAILED", i+1)
		}
	}
	return verdict
}

// newRow returns a stage's row, and the reason why its newest result is no longer valid, if there is one.
func (c *check) newRow(stage string, results []result) (r *row, outdated error) {
	r = &row{results: results}
	for i, result := range results {
		outdated = c.checkInputs(stage, result)
		if outdated == nil {
			r.valid = append(r.valid, i)
		}
	}
	return r, outdated
}

// checkInputs returns an error if an input has changed since a result's commit, or if that is unknown.
func (c *check) checkInputs(stage string, r result) error {
	files, err := changedFiles(c.root, r.Commit, c.commit)
	if err != nil {
		return err
	}

	// The stage may have gained its first test in a package.
	_, packages := selection(c.tests, stage)
	for _, pkg := range packages {
		r.Inputs.TestDirs = append(r.Inputs.TestDirs, path.Clean(pkg))
	}
	if i := slices.IndexFunc(files, r.Inputs.has); i >= 0 {
		return fmt.Errorf("%s has changed since commit %s", files[i], r.Commit)
	}
	return nil
}

// run runs the stages that have not passed with their current inputs.
func (c *check) run(ctx context.Context) error {
	start := time.Now()
	history, err := openHistory(c.root, c.commit != "")
	if err != nil {
		return err
	}

	progress := log.New(c.out, "", log.Ltime)
	rows := map[string]*row{}
	var pending []stage
	for _, s := range c.stages {
		lock, err := history.lock(s.name)
		if err != nil {
			return err
		}
		defer lock.Close()

		results, err := history.load(s.name)
		if err != nil {
			return err
		}
		row, outdated := c.newRow(s.name, results)
		rows[s.name] = row
		if row.last().Outcome == passed {
			continue
		}
		if outdated != nil {
			progress.Printf("%s runs again: %v", s.name, outdated)
		}
		pending = append(pending, s)
	}

	progress.Printf("running %d of %d stages; their output is in %s", len(pending), len(c.stages), history)
	schedule(ctx, pending, func(s stage) {
		row := rows[s.name]
		result, err := c.runStage(ctx, s, history.logPath(s.name, len(row.results)+1), progress)
		progress.Printf("%s %s", s.name, result.Outcome)

		row.hasRun = true
		row.valid = append(row.valid, len(row.results))
		row.results = append(row.results, result)
		row.failure = errors.Join(err, history.save(s.name, row.results))
	})

	c.printDetails(rows, history)
	return c.printTable(rows, time.Since(start))
}

// runStage returns a stage's result, and the explanation if that is a failure.
func (c *check) runStage(ctx context.Context, s stage, logPath string, progress *log.Logger) (result, error) {
	notify := func(event string) { progress.Printf("%s %s", s.name, event) }
	notify("started")
	start := time.Now()
	run := stageRun{
		stage:   s,
		root:    c.root,
		tests:   c.tests,
		logPath: logPath,
	}
	err := run.run(ctx, notify)

	result := result{
		Commit:  c.commit,
		Inputs:  c.inputsOf(&run, notify),
		Elapsed: time.Since(start),
		CPU:     run.cpu,
		Choices: run.choices(),
	}
	switch {
	case err == nil:
		result.Outcome = passed
		if change := c.checkUnchanged(); change != nil {
			notify("does not count: " + change.Error())
			result.Outcome = stale
		}
	case ctx.Err() != nil && !failureLine.MatchString(run.log):
		result.Outcome = interrupted
		return result, nil
	default:
		result.Outcome = failed
	}
	return result, err
}

// inputsOf returns the inputs of a finished run, or all files if they cannot be derived.
func (c *check) inputsOf(run *stageRun, notify func(string)) inputs {
	all := inputs{AllTests: true, AllPages: true}
	if c.commit == "" {
		return all
	}
	in, err := findInputs(c.root, c.tests, run.name, run.log)
	if err != nil {
		notify("depends on all files: " + err.Error())
		return all
	}
	return in
}

// checkUnchanged returns an error if the files are no longer those of the check's commit.
func (c *check) checkUnchanged() error {
	if c.commit == "" {
		return nil
	}
	commit, err := cleanCommit(c.root)
	if err == nil && commit != c.commit {
		return fmt.Errorf("the commit is now %s", commit)
	}
	return err
}

// printDetails prints why stages have failed, and what their tests have chosen.
func (c *check) printDetails(rows map[string]*row, history history) {
	for _, s := range c.stages {
		if row := rows[s.name]; row.failure != nil {
			fmt.Fprintf(c.out, "\nFrom %s:\n%v\n", history.logPath(s.name, len(row.results)), row.failure)
		}
	}
	for _, s := range c.stages {
		row := rows[s.name]
		for _, i := range row.valid {
			for _, choice := range row.results[i].Choices {
				fmt.Fprintf(c.out, "%s, run %d: %s\n", s.name, i+1, choice)
			}
		}
	}
}

// printTable returns errNotPassed unless all stages have passed.
func (c *check) printTable(rows map[string]*row, elapsed time.Duration) error {
	table := tabwriter.NewWriter(c.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nstage\tminutes\tCPU minutes\tcommit\tresult")
	failures := 0
	for _, s := range c.stages {
		last := rows[s.name].last()
		fmt.Fprintf(table, "%s\t%7.1f\t%11.1f\t%s\t%s\n", s.name, last.Elapsed.Minutes(), last.CPU.Minutes(), cmp.Or(last.Commit, "-"), rows[s.name].verdict())
		if last.Outcome != passed {
			failures++
		}
	}
	if err := table.Flush(); err != nil {
		return err
	}

	commit := ""
	if c.commit != "" {
		commit = ", on commit " + c.commit
	}
	fmt.Fprintf(c.out, "\nThis call took %.1f minutes%s.\n", elapsed.Minutes(), commit)
	fmt.Fprintf(c.out, "stages: %d passed, %d failed\n", len(c.stages)-failures, failures)
	if failures > 0 {
		return errNotPassed
	}
	return nil
}
