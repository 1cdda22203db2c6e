package doctor

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the generated table of docs/troubleshooting.md")

const docsPage = "../../docs/troubleshooting.md"

// block matches the generated part of the page. The rest is written by hand.
var block = regexp.MustCompile(`(?s)(<!-- generated: checks; see make generate -->\n).*?(<!-- end -->)`)

// TestDocs compares the page with Table; -update rewrites it.
func TestDocs(t *testing.T) {
	old, err := os.ReadFile(docsPage)
	if err != nil {
		t.Fatal(err)
	}
	if len(block.FindAll(old, -1)) != 1 {
		t.Fatalf("%s: want one block for the checks", docsPage)
	}
	generated := block.ReplaceAllFunc(old, func(b []byte) []byte {
		parts := block.FindSubmatch(b)
		return fmt.Appendf(nil, "%s\n%s\n%s", parts[1], docsTable(), parts[2])
	})
	if bytes.Equal(old, generated) {
		return
	}
	if !*update {
		t.Errorf("%s is out of date: run make generate", docsPage)
	} else if err := os.WriteFile(docsPage, generated, 0o644); err != nil {
		t.Error(err)
	}
}

func docsTable() string {
	var b strings.Builder
	b.WriteString("| fault | meaning | fix |\n|---|---|---|\n")
	for _, c := range Table {
		for _, f := range c.Faults {
			id := "`" + f.ID + "`"
			if f.State == Warn {
				id += " (warning)"
			}
			fmt.Fprintf(&b, "| %s | %s | %s |\n", id, cell(f.Means), cell(f.Cure))
		}
	}
	return b.String()
}

// cell escapes text for a Markdown table cell.
func cell(text string) string { return strings.ReplaceAll(text, "|", "\\|") }
