package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestPrintedPlacesExist checks the pages and sections that messages, help, alerts and units name.
func TestPrintedPlacesExist(t *testing.T) {
	found := 0
	for _, source := range testkit.Must(Messages("../..")) {
		for _, place := range namedPlaces(source.Text) {
			found++
			page, anchor, _ := strings.Cut(place, "#")
			text, err := os.ReadFile(filepath.Join("../../docs", page))
			if err != nil {
				t.Errorf("%s names docs/%s: %v", source.Path, place, err)
				continue
			}

			if anchor != "" && !anchors(string(text))[anchor] {
				t.Errorf("%s names docs/%s, but that page has no such heading", source.Path, place)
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
