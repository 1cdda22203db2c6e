// Package releases lists the earlier releases of Onelease for tests, which call them by their numbers. Only the
// file releases.txt has their commits. Scripts read it through commit.sh.
//
//	for _, release := range releases.Since("0.6") {
//		build(release.Commit())
//	}
package releases

import (
	_ "embed"
	"slices"
	"strings"
)

// table has a line "NUMBER COMMIT" for each release, the oldest first.
//
//go:embed releases.txt
var table string

var numbers, commits = parse(table)

func parse(table string) (numbers []Release, commits []string) {
	for line := range strings.Lines(table) {
		number, commit, _ := strings.Cut(strings.TrimSpace(line), " ")
		numbers = append(numbers, Release(number))
		commits = append(commits, commit)
	}
	return numbers, commits
}

// A Release is the number of a release, such as "0.8". Using one that the table lacks causes a panic.
type Release string

// All returns all releases, the oldest first.
func All() []Release { return slices.Clone(numbers) }

// Since returns first and all later releases.
func Since(first Release) []Release { return All()[first.index():] }

func (r Release) index() int {
	i := slices.Index(numbers, r)
	if i < 0 {
		panic("releases.txt lacks release " + r)
	}
	return i
}

// Commit returns the abbreviated hash of the release's commit.
func (r Release) Commit() string { return commits[r.index()] }

// Before reports whether r is older than other.
func (r Release) Before(other Release) bool { return r.index() < other.index() }

// String returns the number, which is also the name of the release's directory in test/released/testdata.
func (r Release) String() string { return string(r) }
