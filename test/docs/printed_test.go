package docs

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

// Programs that are installed keep naming the pages and sections of their time: in messages, help, alerts and units.
// So never remove a place from these two lists. To move one, leave a link there, and enter it in movedPlaces.

// printedPlaces lists the places in docs/ that some version names, and that still have their text.
var printedPlaces = []string{
	"applications.md#change-the-list",
	"cluster.md",
	"cluster.md#recipes",
	"cluster.md#serve-without-a-majority",
	"cluster.md#two-machines",
	"configuration.md",
	"deploying.md",
	"deploying.md#failures",
	"edges.md",
	"metrics.md",
	"other-modes/direct.md",
	"other-modes/i2cp-failover.md",
	"other-modes/roles.md",
	"packaging.md",
	"performance.md#beyond-the-limit",
	"performance.md#sizing",
	"plugin-data.md",
	"plugin-protocol.md",
	"private-sites.md",
	"recovery.md#a-disk-that-hangs",
	"recovery.md#a-failed-disk",
	"sam.md",
	"security.md",
	"services.md",
	"setup.md",
	"stops.md",
	"stops.md#unclean-stops",
	"troubleshooting.md",
	"troubleshooting.md#two-machines-cannot-connect",
	"upgrading.md",
}

// movedPlaces maps the places that only earlier versions name to those that have their text now.
var movedPlaces = map[string]string{
	"backends.md":                  "other-modes/roles.md",
	"cluster.md#a-disk-that-hangs": "recovery.md#a-disk-that-hangs",
	"cluster.md#a-failed-disk":     "recovery.md#a-failed-disk",
	"own-routers.md":               "other-modes/direct.md",
	"roles.md":                     "other-modes/roles.md",
	"streams.md":                   "other-modes/i2cp-failover.md",
	"transports.md":                "other-modes/direct.md",
}

// TestPrintedPlacesExist checks that each place still exists, and that a moved one links to its successor.
func TestPrintedPlacesExist(t *testing.T) {
	for _, place := range slices.Concat(printedPlaces, slices.Collect(maps.Keys(movedPlaces))) {
		page, anchor, _ := strings.Cut(place, "#")
		text, err := os.ReadFile(filepath.Join("../../docs", page))
		if err != nil {
			t.Errorf("a program names docs/%s: %v", place, err)
			continue
		}

		if anchor != "" && !anchors(string(text))[anchor] {
			t.Errorf("a program names docs/%s, but that page has no such heading", place)
		}
		if successor, hasMoved := movedPlaces[place]; hasMoved && !strings.Contains(string(text), "]("+successor+")") {
			t.Errorf("docs/%s does not link to %s", place, successor)
		}
	}
}

// TestProgramPrintsListedPlaces keeps printedPlaces complete, and today's program from naming a moved place.
func TestProgramPrintsListedPlaces(t *testing.T) {
	found := 0
	for path, text := range printedTexts(t, "../..") {
		for _, place := range namedPlaces(text) {
			found++
			if successor, hasMoved := movedPlaces[place]; hasMoved {
				t.Errorf("%s names docs/%s, want docs/%s", path, place, successor)
			} else if !slices.Contains(printedPlaces, place) {
				t.Errorf("%s names docs/%s: add it to printedPlaces", path, place)
			}
		}
	}
	if found < 40 {
		t.Errorf("found %d mentions of the manual, want at least 40", found)
	}
}

// mention matches `"Heading" in docs/page.md`, docs/page.md#anchor, and a Markdown link to a page.
var mention = regexp.MustCompile(`(?:"([A-Z][^"\\]*)\\?"\s+in\s+)?(?:docs/|\]\()([\w/-]+\.md(?:#[\w-]+)?)`)

// namedPlaces returns the places in docs/ that a text names.
func namedPlaces(text string) (places []string) {
	for _, match := range mention.FindAllStringSubmatch(text, -1) {
		title, place := match[1], match[2]
		if title != "" {
			place += "#" + anchorOf(title)
		}
		places = append(places, place)
	}
	return places
}

// printedTexts returns the texts that an installation can show, keyed by their file.
func printedTexts(t *testing.T, root string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	for _, pattern := range []string{"docs/alerts.yml", "docs/grafana.json", "packaging/systemd/*.service", "packaging/debian/p*", "packaging/checkgo.sh"} {
		for _, path := range testkit.Must(filepath.Glob(filepath.Join(root, pattern))) {
			texts[path] = string(testkit.Must(os.ReadFile(path)))
		}
	}

	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path == filepath.Join(root, "test"), path == filepath.Join(root, "tools"):
			return filepath.SkipDir
		case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
			texts[path] = stringLiterals(testkit.Must(os.ReadFile(path)))
		}
		return nil
	})
	testkit.Check(t, err)
	return texts
}

// stringLiterals returns the string literals of a Go file, one on each line.
func stringLiterals(source []byte) string {
	var tokens scanner.Scanner
	tokens.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)

	var text strings.Builder
	for {
		switch _, kind, literal := tokens.Scan(); kind {
		case token.STRING:
			text.WriteString(literal + "\n")
		case token.EOF:
			return text.String()
		}
	}
}
