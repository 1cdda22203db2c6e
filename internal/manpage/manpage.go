// Package manpage writes man pages for a command and its subcommands, from the texts that --help
// prints.
//
//	err := manpage.Write("/usr/share/man/man1", root, manpage.Header{Date: released, Source: "Onelease 1.0"})
//
// The texts of --help are plain: paragraphs, and lines that begin with a space and must not be
// reflowed. Cobra's own generator treats them as Markdown: it reflows those lines and drops words
// between < and >.
package manpage

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// A Header holds the texts for each page's header and footer.
type Header struct {
	Date   time.Time // only the day is used
	Source string    // the program and its version
}

// columns is the maximum width of flag descriptions, which fits the margins of an 80-column
// terminal.
const columns = 72

// Write writes a page for cmd and for each visible subcommand into dir, which must exist. The page
// for "a b" is a-b.1.
func Write(dir string, cmd *cobra.Command, h Header) error {
	if err := os.WriteFile(filepath.Join(dir, pageName(cmd)+".1"), Page(cmd, h), 0o644); err != nil {
		return fmt.Errorf("man page of %s: %w", cmd.CommandPath(), err)
	}
	for _, c := range cmd.Commands() {
		if !hasPage(c) {
			continue
		}
		if err := Write(dir, c, h); err != nil {
			return err
		}
	}
	return nil
}

// Page returns the man page of one command, in troff's man macros; see man(7).
func Page(cmd *cobra.Command, h Header) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, ".TH %s 1 %s %s %s\n", quoted(strings.ToUpper(pageName(cmd))), quoted(h.Date.Format(time.DateOnly)), quoted(h.Source), quoted("User Commands"))
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", escapeLine(pageName(cmd)), escapeLine(cmd.Short))
	fmt.Fprintf(&b, ".SH SYNOPSIS\n.B %s\n", escapeLine(cmd.UseLine()))
	if cmd.Long != "" {
		b.WriteString(".SH DESCRIPTION\n")
		writeText(&b, cmd.Long)
	}
	writeVerbatim(&b, "EXAMPLES", cmd.Example)
	writeVerbatim(&b, "OPTIONS", cmd.LocalFlags().FlagUsagesWrapped(columns))
	seeAlso(&b, cmd)
	return b.Bytes()
}

// writeText writes paragraphs. Lines that begin with a space are written verbatim.
func writeText(b *bytes.Buffer, long string) {
	verbatim := false
	for l := range strings.SplitSeq(strings.TrimSpace(long), "\n") {
		if indented := strings.HasPrefix(l, " "); indented != verbatim && l != "" {
			b.WriteString(map[bool]string{true: ".nf\n", false: ".fi\n"}[indented])
			verbatim = indented
		}
		if l == "" {
			l = ".PP"
		} else {
			l = escapeLine(l)
		}
		b.WriteString(l + "\n")
	}
	if verbatim {
		b.WriteString(".fi\n")
	}
}

// writeVerbatim writes a section without reflowing its lines, unless it is empty.
func writeVerbatim(b *bytes.Buffer, title, body string) {
	if body = strings.TrimRight(body, "\n"); body == "" {
		return
	}
	fmt.Fprintf(b, ".SH %s\n.nf\n", title)
	for l := range strings.SplitSeq(body, "\n") {
		b.WriteString(escapeLine(l) + "\n")
	}
	b.WriteString(".fi\n")
}

// seeAlso lists the parent and the subcommands of cmd.
func seeAlso(b *bytes.Buffer, cmd *cobra.Command) {
	var pages []string
	if cmd.HasParent() {
		pages = append(pages, pageName(cmd.Parent()))
	}
	for _, c := range cmd.Commands() {
		if hasPage(c) {
			pages = append(pages, pageName(c))
		}
	}
	if len(pages) == 0 {
		return
	}
	b.WriteString(".SH SEE ALSO\n")
	for i, page := range pages {
		end := ","
		if i == len(pages)-1 {
			end = ""
		}
		fmt.Fprintf(b, ".BR %s (1)%s\n", escapeLine(page), end)
	}
}

// hasPage reports whether a command has a page.
func hasPage(cmd *cobra.Command) bool { return cmd.IsAvailableCommand() && cmd.Name() != "help" }

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// escapes replaces characters that troff would change. For example, a plain "-" becomes a hyphen,
// which cannot be copied into a shell.
var escapes = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`)

// escapeLine escapes a line of text for troff, in which a leading dot would start a request.
func escapeLine(s string) string {
	s = escapes.Replace(s)
	if strings.HasPrefix(s, ".") {
		s = `\&` + s
	}
	return s
}

// quoted returns s as one argument of a macro.
func quoted(s string) string {
	return `"` + strings.ReplaceAll(escapeLine(s), `"`, `\(dq`) + `"`
}
