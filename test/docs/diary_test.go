package docs

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A diaryRule describes text that concerns the project's history or its tests, and not today's user.
type diaryRule struct {
	name    string
	pattern *regexp.Regexp
	// remedy says where such text belongs.
	remedy string
	// allowedIn lists the pages that may have such text.
	allowedIn []string
	// inDesigns means that the rule also applies to each DESIGN.md.
	inDesigns bool
	// examples must match the pattern.
	examples []string
}

// measurements is the page with the benchmarks' results and methods.
const measurements = "docs/performance.md"

var diaryRules = []diaryRule{
	{
		name:      "an internal target",
		pattern:   regexp.MustCompile(`(?i)\b(miss|misses|missed|meet|meets|met) \[?(the|its|our) targets?\b|\btargets? (is|are|of) (at (most|least) )?\d+(\.\d+)?([ ,]|\.( |$))|\| score \| target \|`),
		remedy:    "state the figure alone",
		inDesigns: true,
		examples:  []string{"Onelease misses its targets", "it misses [its targets]", "The target is 15 s.", "the target is at most 1.5."},
	},
	{
		name:     "a past release",
		pattern:  regexp.MustCompile(`\b([Rr]eleases?|Onelease|upgrade from) (before |since |up to )?0\.\d+|\b(earlier|older) release (of Onelease|has|had|did)|CHANGELOG\.md#0\d`),
		remedy:   "move it to CHANGELOG.md",
		examples: []string{"A revision that release 0.6 made", "| Onelease 0.7, one machine |", "Releases before 0.6", "(../CHANGELOG.md#08)"},
	},
	{
		name:      "a test",
		pattern:   regexp.MustCompile(testName.String() + `|\bmake test-[a-z0-9-]+|\bpackaging/test\w*\.sh`),
		remedy:    "move it to the package's DESIGN.md",
		allowedIn: []string{"docs/security.md", "docs/other-modes/README.md", measurements}, // the threat model and the methods
		examples:  []string{"`TestMoveData` runs these commands.", "`make test-scale` simulates a hundred."},
	},
	{
		name:      "a single run",
		pattern:   regexp.MustCompile(`(?i)\b(in|from) (one|two|three|a single|one such) runs?\b|\bsums? of \w+ runs\b|\bload average\b|\bbeside other work\b|\bwith (release|version) 0\.\d+`),
		remedy:    "state what holds in every run, or give the figure with its method in " + measurements,
		allowedIn: []string{measurements},
		inDesigns: true,
		examples: []string{
			"At a load average of 10, one changed file took 33 s.",
			"The figures are from one run without downloads of the file.",
			"In one such run, a site had no outbound tunnel.",
			"The table has the sums of three runs.",
			"measured with release 0.10",
		},
	},
	{
		name:      "a single request",
		pattern:   regexp.MustCompile(`\b(One was|(Two|Three|The other \w+) were) of (a |new )*visitors?\b`),
		remedy:    "state which kind of visitor waits",
		inDesigns: true,
		examples:  []string{"One was of a new visitor on Java I2P.", "The other ten were of visitors that had been idle."},
	},
	{
		name:      "a section for operators",
		pattern:   regexp.MustCompile(`# (Details for operators|What an operator sees)`),
		remedy:    "put each fact where the manual describes its task",
		inDesigns: true,
		examples:  []string{"## Details for operators"},
	},
}

// generatedBlock matches a table that repeats the program's own messages.
var generatedBlock = regexp.MustCompile(`(?s)<!-- generated: .*?<!-- end -->`)

// isDesign reports whether a page is the design of a package.
func isDesign(page Page) bool { return filepath.Base(page.Path) == "DESIGN.md" }

// appliesTo reports whether a page must follow the rule. The README need not, since it also addresses contributors.
func (r diaryRule) appliesTo(page Page) bool {
	if isDesign(page) {
		return r.inDesigns
	}
	return strings.HasPrefix(page.Path, "docs/") && !slices.Contains(r.allowedIn, page.Path)
}

// TestManualIsNoDiary checks that the manual and the designs describe only today's product.
func TestManualIsNoDiary(t *testing.T) {
	pages, err := AllPages("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {

		handwritten := generatedBlock.ReplaceAllString(page.Text, "")
		unwrapped := strings.Join(strings.Fields(handwritten), " ")
		for _, rule := range diaryRules {
			if !rule.appliesTo(page) {
				continue
			}
			for _, found := range rule.pattern.FindAllString(unwrapped, -1) {
				t.Errorf("%s names %s in %q: %s", page.Path, rule.name, found, rule.remedy)
			}
		}
	}
}

// TestDiaryRules checks that each rule finds its examples, and no ordinary use of the same words.
func TestDiaryRules(t *testing.T) {
	ordinary := []string{
		"503 if the target is unreachable",
		"The target is 127.0.0.1:8080.",
		"a copy from before an earlier release, which you may remove",
		"a backoff from 0.25 s to a minute",
		"Test a client",
		"i2pd 2.54 or later",
	}
	for _, rule := range diaryRules {
		for _, text := range rule.examples {
			if !rule.pattern.MatchString(text) {
				t.Errorf("the rule for %s accepts %q, want a match", rule.name, text)
			}
		}
		for _, text := range ordinary {
			if found := rule.pattern.FindString(text); found != "" {
				t.Errorf("the rule for %s finds %q in %q, want no match", rule.name, found, text)
			}
		}
	}
}
