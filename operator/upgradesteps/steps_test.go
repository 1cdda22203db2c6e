package upgradesteps

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/test/testkit"
)

var heading = regexp.MustCompile(`(?m)^#### (\d+)\. (.*?)( \*\(if named\)\*)?\n\n(.*)`)

func TestStepsMatchChangelog(t *testing.T) {
	releases := strings.Split(string(testkit.Must(os.ReadFile("../../CHANGELOG.md"))), "\n## ")
	if !strings.HasPrefix(releases[1], release.Number+"\n") || !strings.HasPrefix(releases[2], Previous+"\n") {
		t.Fatalf("the changelog does not begin with %s and %s: write the rules for this release", release.Number, Previous)
	}

	var marked, named []Step
	for i, match := range heading.FindAllStringSubmatch(releases[1], -1) {
		step := Step{testkit.Must(strconv.Atoi(match[1])), match[2]}
		if step.Number != i+1 {
			t.Errorf("step %d has the number %d", i+1, step.Number)
		}
		if !strings.HasPrefix(match[4], "For ") {
			t.Errorf("step %d does not begin with whom it is for", step.Number)
		}
		if match[3] != "" {
			marked = append(marked, step)
		}
	}

	for _, r := range rules {
		named = append(named, r.Step)
	}
	if !slices.Equal(marked, named) {
		t.Errorf("the changelog marks the steps\n%v\nbut the rules have\n%v", marked, named)
	}
}
