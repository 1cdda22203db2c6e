package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

var errInUse = errors.New("another call is running it in this checkout: wait for that call, or stop it")

// An outcome is how a stage's run ended.
type outcome string

const (
	passed      outcome = "passed"
	failed      outcome = "FAILED"
	interrupted outcome = "interrupted"
	// stale is a success that proves nothing about the commit.
	stale outcome = "passed, but the files changed meanwhile"
)

// A result describes one run of a stage.
type result struct {
	Outcome outcome
	Commit  string // on which the stage ran; "" unless the check resumes
	Inputs  inputs
	Elapsed time.Duration
	CPU     time.Duration
	Choices []string // the seeds and releases that the tests have chosen
}

// A history is a directory with the results and the output of each stage's runs.
type history string

// openHistory returns the history of the runs with today's settings. Unless the check resumes, it returns a
// new one.
func openHistory(root string, resumes bool) (history, error) {
	parent := filepath.Join(root, "bin", "checks")
	if err := os.MkdirAll(parent, 0o777); err != nil {
		return "", err
	}
	if !resumes {
		dir, err := os.MkdirTemp(parent, "run-")
		return history(dir), err
	}
	dir := filepath.Join(parent, runtime.Version()+settingsSuffix(os.Environ()))
	return history(dir), os.MkdirAll(dir, 0o777)
}

// settingsSuffix identifies the variables that change what a stage tests, so that a shortened run never
// counts as the whole one.
func settingsSuffix(environ []string) string {
	var settings []string
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		isSetting := strings.HasPrefix(name, "ONELEASE_") || name == "ARGS" || name == "RUN"
		if isSetting && value != "" {
			settings = append(settings, variable)
		}
	}
	if len(settings) == 0 {
		return ""
	}
	slices.Sort(settings)
	return fmt.Sprintf("-%.4x", sha256.Sum256([]byte(strings.Join(settings, "\n"))))
}

// cleanCommit returns the commit that root holds, or an error that names the files which differ from it.
func cleanCommit(root string) (string, error) {
	changes, err := exec.Command("git", "-C", root, "--no-optional-locks", "status", "--porcelain", "--untracked-files=normal").Output()
	if err != nil {
		return "", fmt.Errorf("git status: %w", err)
	}
	if len(changes) > 0 {
		return "", fmt.Errorf("these files are not committed:\n%s", changes)
	}
	commit, err := exec.Command("git", "-C", root, "rev-parse", "--short=12", "HEAD").Output()
	if err != nil {
		return "", fmt.Errorf("git rev-parse: %w", err)
	}
	return strings.TrimSpace(string(commit)), nil
}

// changedFiles returns the files that differ between two commits. A renamed file appears under both names.
func changedFiles(root, from, to string) ([]string, error) {
	names, err := exec.Command("git", "-C", root, "diff-tree", "-r", "-z", "--name-only", "--no-renames", from, to, "--").Output()
	if err != nil {
		return nil, fmt.Errorf("git diff-tree %s %s: %w", from, to, err)
	}
	return strings.FieldsFunc(string(names), func(r rune) bool { return r == 0 }), nil
}

// lock reserves a stage until the result is closed. Two concurrent calls would overwrite each other's results.
func (h history) lock(stage string) (io.Closer, error) {
	file, err := os.Create(filepath.Join(string(h), stage+".lock"))
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = errInUse
	}
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("stage %s: %w", stage, err)
	}
	return file, nil
}

// logPath returns the file for the output of a stage's run, which is counted from 1.
func (h history) logPath(stage string, run int) string {
	return filepath.Join(string(h), fmt.Sprintf("%s.%d.log", stage, run))
}

func (h history) resultsPath(stage string) string { return filepath.Join(string(h), stage+".json") }

// load returns a stage's results, the oldest first.
func (h history) load(stage string) (results []result, err error) {
	text, err := os.ReadFile(h.resultsPath(stage))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &results); err != nil {
		return nil, fmt.Errorf("read %s: %w: delete it to run the stage again", h.resultsPath(stage), err)
	}
	return results, nil
}

func (h history) save(stage string, results []result) error {
	text, err := json.Marshal(results)
	if err != nil {
		return err
	}
	return os.WriteFile(h.resultsPath(stage), text, 0o666)
}
