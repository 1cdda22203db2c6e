package routerprocess

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/admintest"
)

func TestDropReasonsAreDocumented(t *testing.T) {
	want := slices.Collect(maps.Keys(new(link.Server).Drops()))
	for _, line := range admintest.Lines(t, Health(router.Status{})) {
		if rest, ok := strings.CutPrefix(line, `onelease_router_dropped_total{reason="`); ok {
			reason, _, _ := strings.Cut(rest, `"`)
			want = append(want, reason)
		}
	}

	page := string(testkit.Must(os.ReadFile("../../docs/metrics.md")))
	_, section, _ := strings.Cut(page, "\n## Drops\n")
	section, _, _ = strings.Cut(section, "\n#")
	var got []string
	firstCell := regexp.MustCompile("(?m)^\\| `([^|]+)` \\|")
	for _, match := range firstCell.FindAllStringSubmatch(section, -1) {
		got = append(got, strings.Split(match[1], "`, `")...)
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("reasons in docs/metrics.md = %q, want %q", got, want)
	}
}
