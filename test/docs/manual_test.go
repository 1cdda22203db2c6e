package docs

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// referencePages have generated tables, which cover all modes and grow with the program.
var referencePages = []string{
	"docs/commands.md",
	"docs/configuration.md",
	"docs/metrics.md",
	"docs/sam.md",
	"docs/sam-extension.md",
	"docs/sam-protocol.md",
	"docs/troubleshooting.md",
}

// otherModeTerm matches the roles that an operator of the recommended setup does not need to know.
var otherModeTerm = regexp.MustCompile(`(?i)\b(publisher|spare|tenant)s?\b`)

// readManual returns the README, and the pages in docs/ other than referencePages.
func readManual(t *testing.T) (readme Page, manual []Page) {
	t.Helper()
	pages, err := Pages("../..")
	if err != nil {
		t.Fatal(err)
	}

	for _, page := range pages {
		switch {
		case page.Path == "README.md":
			readme = page
		case !slices.Contains(referencePages, page.Path):
			manual = append(manual, page)
		}
	}
	if !slices.ContainsFunc(manual, isOtherMode) {
		t.Fatal("found no page in docs/other-modes")
	}
	return readme, manual
}

func isOtherMode(page Page) bool { return strings.HasPrefix(page.Path, "docs/other-modes/") }

// TestOtherModesStayApart checks that only the reference and docs/other-modes use those modes' terms.
func TestOtherModesStayApart(t *testing.T) {
	readme, manual := readManual(t)
	for _, page := range append(slices.DeleteFunc(manual, isOtherMode), readme) {
		for _, term := range otherModeTerm.FindAllString(page.Text, -1) {
			t.Errorf("%s mentions %q, which belongs in docs/other-modes", page.Path, term)
		}
	}
}

// secondMeaning matches terms in a meaning that the glossary does not give them.
var secondMeaning = regexp.MustCompile(`(?i)` + strings.Join([]string{
	`\breleases? (before |up to )?0\.\d+|\b(mixed|each|latest|your|patch|old) releases?\b`, // a version
	`\breleas(es|ed|ing) (a|the|its) download\b`,                                           // handing it back
	`\blive copy (moves|waits|serves|to serve)\b`,                                          // a running application
	`\b(owner's|machine's|full|slow|slower|faster|metered) lines?\b`,                       // an uplink
	`\bwitnesses\b|\bthe only witness\b`,                                                   // other backends, or evidence
	`\bno permit if\b`,                                                                     // the clearance of a stream's first data
}, "|"))

// TestTermsHaveOneMeaning checks that the pages for operators and the designs use terms as the glossary defines them.
func TestTermsHaveOneMeaning(t *testing.T) {
	readme, manual := readManual(t)
	others, err := read("../..", []string{"../../CHANGELOG.md", "../../SECURITY.md"})
	if err != nil {
		t.Fatal(err)
	}

	designs := slices.DeleteFunc(testkit.Must(AllPages("../..")), func(page Page) bool { return !isDesign(page) })
	for _, page := range slices.Concat(manual, others, designs, []Page{readme}) {
		for _, found := range secondMeaning.FindAllString(strings.Join(strings.Fields(page.Text), " "), -1) {
			t.Errorf("%s has %q: use the term as the glossary in docs/concepts.md does", page.Path, found)
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	pages, err := Pages("../..")
	if err != nil {
		t.Fatal(err)
	}
	index := pages[slices.IndexFunc(pages, func(page Page) bool { return page.Path == "docs/README.md" })]
	for _, page := range pages {
		name, isInManual := strings.CutPrefix(page.Path, "docs/")
		if !isInManual || page == index || isOtherMode(page) {
			continue
		}
		if !strings.Contains(index.Text, "]("+name+")") {
			t.Errorf("%s does not link to %s", index.Path, name)
		}
	}
}

// designLinks lists the only links from the manual into designs. No task depends on them.
var designLinks = map[string][]string{
	"README.md": {"DESIGN.md"}, // for contributors

	// The benchmarks' methods.
	measurements: {
		"../balancer/fleet/DESIGN.md#recognition",
		"../test/crowd/DESIGN.md",
		"../test/wan/DESIGN.md#failover",
		"../test/wan/DESIGN.md#many-visitors",
	},

	// The evidence for the threat model: lists of defences, with their tests.
	"docs/security.md": {
		"../backend/DESIGN.md#defences-against-visitors",
		"../i2p/ratchet/DESIGN.md#guarantees",
		"../i2p/router/DESIGN.md#defences-against-floodfills-and-neighbours",
		"../i2p/router/DESIGN.md#how-the-identity-behind-an-edge-stays-secret",
	},
}

// designMention matches the path of a design, with or without a link.
var designMention = regexp.MustCompile(`[\w./-]*DESIGN\.md(#[\w-]+)?`)

// TestManualStandsAlone checks that no page of the manual, upgrade step or message sends its reader to a design.
func TestManualStandsAlone(t *testing.T) {
	pages := testkit.Must(Pages("../.."))
	messages := testkit.Must(Messages("../.."))
	changelog := testkit.Must(read("../..", []string{"../../CHANGELOG.md"}))
	for _, page := range slices.Concat(pages, changelog, messages) {
		for _, found := range designMention.FindAllString(page.Text, -1) {
			if !slices.Contains(designLinks[page.Path], found) {
				t.Errorf("%s leads to %s: put what its reader needs into docs/", page.Path, found)
			}
		}
	}
}

// TestPlansMatchPages checks without running them that the plans still fit their pages.
func TestPlansMatchPages(t *testing.T) {
	pages, err := Pages("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		steps := Steps(page.Text)
		notes, err := plans[page.Path].notes(steps)
		if err != nil {
			t.Errorf("%s: %v", page.Path, err)
			continue
		}

		hasOutput := false // whether the latest command is run
		for i, step := range steps {
			isSkipped := notes[i].Not != ""
			switch {
			case step.Command != "":
				hasOutput = !isSkipped
			case len(notes[i].Before) > 0:
				hasOutput = true
			case !isSkipped && !hasOutput:
				t.Errorf("%s:%d: no command that is run prints %q; add a note to the plan", page.Path, step.Line, step.Start())
			}
		}
	}
}
