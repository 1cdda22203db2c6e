package main

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var repository = os.DirFS("../..")

var (
	folderRow   = regexp.MustCompile(`(?m)^\| \[([a-z0-9]+)\]`)
	makeCommand = regexp.MustCompile(`(?m)(?:^|\x60)make ([a-z0-9-]+)`) // \x60 is a backquote
	// makeRule matches a rule's targets, up to the first that a variable names.
	makeRule   = regexp.MustCompile(`(?m)^([a-z][a-z0-9 -]*)[:$]`)
	i2pdStages = regexp.MustCompile(`(?m)^I2PD_STAGES := (.*)`)
)

// findAll returns the first group of each match in the repository's files.
func findAll(t *testing.T, pattern *regexp.Regexp, files ...string) (found []string) {
	t.Helper()
	for _, file := range files {
		text, err := fs.ReadFile(repository, file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range pattern.FindAllStringSubmatch(string(text), -1) {
			found = append(found, match[1])
		}
	}
	if len(found) == 0 {
		t.Fatalf("found no match of %v in %q, want some; has the format changed?", pattern, files)
	}
	return found
}

func TestEachFolderHasARow(t *testing.T) {
	entries, err := fs.ReadDir(repository, "test")
	if err != nil {
		t.Fatal(err)
	}
	var folders []string
	for _, entry := range entries {
		if entry.IsDir() {
			folders = append(folders, entry.Name())
		}
	}

	rows := findAll(t, folderRow, "test/README.md")
	slices.Sort(rows)
	if !slices.Equal(rows, folders) {
		t.Errorf("rows of test/README.md = %q, want one for each folder: %q", rows, folders)
	}
}

func TestNamedTargetsExist(t *testing.T) {
	var targets []string
	for _, rule := range findAll(t, makeRule, "Makefile", "test/stages.mk", "test/bench.mk") {
		targets = append(targets, strings.Fields(rule)...)
	}
	for stage := range strings.FieldsSeq(findAll(t, i2pdStages, "test/stages.mk")[0]) {
		targets = append(targets, "test-"+stage)
	}

	for _, page := range []string{"test/README.md", "CONTRIBUTING.md"} {
		for _, target := range findAll(t, makeCommand, page) {
			if !slices.Contains(targets, target) {
				t.Errorf("%s names the target %q, which does not exist", page, target)
			}
		}
	}
}

func TestFoldersWithStagesExist(t *testing.T) {
	for folder := range folderStages {
		if _, err := fs.Stat(repository, folder); err != nil {
			t.Errorf("folderStages names a missing folder: %v", err)
		}
	}
}
