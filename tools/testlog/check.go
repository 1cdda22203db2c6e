package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"text/tabwriter"
	"time"
)

var errNotPassed = errors.New("not all stages have passed")

// A check runs stages, and ends with a table of their results.
type check struct {
	root   string // of the repository
	tests  []test
	stages []stage
	commit string // the clean commit whose earlier results count, or "" if none do
	out    io.Writer
}

// A row is what a check knows about one stage.
type row struct {
	results []result // the oldest first
	hasRun  bool     // in this call
	failure error    // in this call
}

func (r *row) last() result {
	if len(r.results) == 0 {
		return result{Outcome: "not run"}
	}
	return r.results[len(r.results)-1]
}

// verdict returns the row's entry in the table's column of results.
func (r *row) verdict() string {
	verdict := string(r.last().Outcome)
	if len(r.results) == 0 {
		return verdict
	}
	if !r.hasRun {
		verdict += " in an earlier call"
	}
	for i, earlier := range r.results[:len(r.results)-1] {
		if earlier.Outcome == failed {
			verdict += fmt.Sprintf("; run %d had FAILED", i+1)
		}
	}
	return verdict
}

// run runs the stages that have not passed on this commit yet.
func (c *check) run(ctx context.Context) error {
	start := time.Now()
	history, err := openHistory(c.root, c.commit)
	if err != nil {
		return err
	}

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
		rows[s.name] = &row{results: results}
		if rows[s.name].last().Outcome != passed {
			pending = append(pending, s)
		}
	}

	progress := log.New(c.out, "", log.Ltime)
	progress.Printf("running %d of %d stages; their output is in %s", len(pending), len(c.stages), history)
	schedule(ctx, pending, func(s stage) {
		row := rows[s.name]
		result, err := c.runStage(ctx, s, history.logPath(s.name, len(row.results)+1), progress)
		progress.Printf("%s %s", s.name, result.Outcome)

		row.hasRun = true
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

	result := result{Elapsed: time.Since(start), CPU: run.cpu, Choices: run.choices()}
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
		for i, result := range rows[s.name].results {
			for _, choice := range result.Choices {
				fmt.Fprintf(c.out, "%s, run %d: %s\n", s.name, i+1, choice)
			}
		}
	}
}

// printTable returns errNotPassed unless all stages have passed.
func (c *check) printTable(rows map[string]*row, elapsed time.Duration) error {
	table := tabwriter.NewWriter(c.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nstage\tminutes\tCPU minutes\tresult")
	failures := 0
	for _, s := range c.stages {
		last := rows[s.name].last()
		fmt.Fprintf(table, "%s\t%7.1f\t%11.1f\t%s\n", s.name, last.Elapsed.Minutes(), last.CPU.Minutes(), rows[s.name].verdict())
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
