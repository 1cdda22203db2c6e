package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	link      = regexp.MustCompile(`\]\(([^)\s#]*)(?:#([^)\s]+))?\)`)
	heading   = regexp.MustCompile(`(?m)^#+ (.+)$`)
	fence     = regexp.MustCompile("(?s)```.*?```")
	noAnchors = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// anchors returns the anchors that GitHub generates for a page's headings.
func anchors(text string) map[string]bool {
	found := map[string]bool{}
	for _, h := range heading.FindAllStringSubmatch(fence.ReplaceAllString(text, ""), -1) {
		found[anchorOf(h[1])] = true
	}
	return found
}

func anchorOf(title string) string {
	return strings.ReplaceAll(noAnchors.ReplaceAllString(strings.ToLower(title), ""), " ", "-")
}

// TestLinks checks that the files and headings that pages link to exist.
func TestLinks(t *testing.T) { checkLinks(t, "../..") }

func checkLinks(t *testing.T, root string) {
	pages, err := AllPages(root)
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, page := range pages {
		for _, found := range link.FindAllStringSubmatch(page.Text, -1) {
			if strings.Contains(found[1], ":") {
				continue // external link
			}
			checked++
			target := filepath.Join(root, page.Path)
			if found[1] != "" {
				target = filepath.Join(filepath.Dir(target), found[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %v", page.Path, err)
				continue
			}
			if content, _ := os.ReadFile(target); found[2] != "" && !anchors(string(content))[found[2]] {
				t.Errorf("%s: %s has no heading #%s", page.Path, filepath.Base(target), found[2])
			}
		}
	}
	if checked < 50 {
		t.Errorf("found %d links, want at least 50; has the pages' format changed?", checked)
	}
}
