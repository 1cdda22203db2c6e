package samconform

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// page is the file that publishes the results by section of the specification.
const page = "RESULTS.md"

// A column holds the results of one bridge.
type column struct {
	name    string
	results []result
}

// sideBySide formats the results as a table for a terminal, including each unexpected reply.
func sideBySide(columns []column) string {
	var b strings.Builder
	for i, r := range columns[0].results {
		for _, c := range columns {
			fmt.Fprintf(&b, "%s %-4s", c.name, verdict(c.results[i]))
		}
		fmt.Fprintf(&b, " %s  %s: %s", r.row.since, r.row.section, r.row.description)
		if r.row.note != "" {
			fmt.Fprintf(&b, " (%s)", r.row.note)
		}
		b.WriteString("\n")
		for _, c := range columns {
			if why := c.results[i].failure + c.results[i].skipped; why != "" {
				fmt.Fprintf(&b, "        %s: %s\n", c.name, why)
			}
		}
	}
	return b.String()
}

func verdict(r result) string {
	switch {
	case r.failure != "":
		return "no"
	case r.skipped != "":
		return "-"
	}
	return "yes"
}

// introduction explains the table. Its argument is the name of the other bridge.
const introduction = `# SAM conformance

This package checks a bridge's replies against the SAM 3.0 to 3.3 specification, in short dialogues. Onelease must pass
every check; %s runs the same ones for comparison. To print the replies of both:

    ONELEASE_TEST=long,i2pd go test ./test/samconform -v

`

// markdown returns the contents of the page.
func markdown(columns []column) string {
	var b strings.Builder
	fmt.Fprintf(&b, introduction, columns[len(columns)-1].name)
	b.WriteString("| section of the specification | asked |")
	for _, c := range columns {
		fmt.Fprintf(&b, " %s |", c.name)
	}
	b.WriteString("\n|---|---|" + strings.Repeat("---|", len(columns)) + "\n")
	for _, section := range sections(columns[0].results) {
		total := 0
		for _, r := range columns[0].results {
			if r.row.section == section {
				total++
			}
		}
		b.WriteString(cells(section, total))
		for _, c := range columns {
			in := slices.DeleteFunc(slices.Clone(c.results), func(r result) bool { return r.row.section != section })
			fmt.Fprintf(&b, " %d |", countPassed(in))
		}
		b.WriteString("\n")
	}
	b.WriteString(cells("**all**", len(columns[0].results)))
	for _, c := range columns {
		fmt.Fprintf(&b, " %d |", countPassed(c.results))
	}
	b.WriteString("\n")
	return b.String()
}

// cells returns the first cells of a section's table row: its name and its number of rows.
func cells(section string, total int) string { return fmt.Sprintf("| %s | %d |", section, total) }

// sections returns the distinct sections of the specification, in order.
func sections(results []result) (names []string) {
	for _, r := range results {
		if !slices.Contains(names, r.row.section) {
			names = append(names, r.row.section)
		}
	}
	return names
}

func writePage(t *testing.T, columns []column) {
	if *onlyRows != "" {
		t.Fatal("-update needs all rows; omit -rows")
	}
	if err := os.WriteFile(page, []byte(markdown(columns)), 0o644); err != nil {
		t.Fatal(err)
	}
}

// TestPage checks that the page lists each section with its current number of rows, all passed by
// our bridge. It does not check i2pd's column.
func TestPage(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for _, r := range rows() {
		counts[r.section]++
		counts["**all**"]++
	}
	for section, n := range counts {
		if line := fmt.Sprintf("\n%s %d |", cells(section, n), n); !strings.Contains(string(text), line) {
			t.Errorf("%s has no line %s\nregenerate it with ONELEASE_TEST=long,i2pd go test ./test/samconform -update", page, line)
		}
	}
	if got, want := strings.Count(string(text), "\n| "), len(counts)+1; got != want {
		t.Errorf("%s has %d lines, want %d; regenerate it", page, got, want)
	}
}
