package docs

import (
	"fmt"
	"regexp"
	"strings"
)

var (
	address = regexp.MustCompile(`^[a-z2-7]+(\.\.\.)?[a-z2-7]*\.b32\.i2p`)
	number  = regexp.MustCompile(`[+-]?\d+`)
)

// linePattern returns a pattern that matches line, but accepts any numbers, any b32 address and any
// spacing between words.
func linePattern(line string) *regexp.Regexp {
	var words []string
	for _, word := range strings.Fields(line) {
		rest, prefix := word, ""
		if found := address.FindString(word); found != "" {
			rest, prefix = word[len(found):], `[a-z2-7.]+\.b32\.i2p`
		}
		literal := number.Split(rest, -1)
		for i := range literal {
			literal[i] = strings.ReplaceAll(regexp.QuoteMeta(literal[i]), `\.\.\.`, `\S+`)
		}
		words = append(words, prefix+strings.Join(literal, `[+-]?\d+`))
	}
	return regexp.MustCompile(`^\s*` + strings.Join(words, `\s+`) + `\s*$`)
}

// An expectedOutput is the output that a page shows for a command.
type expectedOutput struct {
	lines  []string
	except string // lines with this prefix are not compared; empty for none
}

// match returns nil if output contains lines that match the shown lines (see linePattern), in the same
// order. Other lines may come between them, and a shown line "..." stands for such lines.
func (e expectedOutput) match(output string) error {
	remaining := strings.Split(output, "\n")
next:
	for _, line := range e.lines {
		text := strings.TrimSpace(line)
		if text == "..." || (e.except != "" && strings.HasPrefix(text, e.except)) {
			continue
		}
		want := linePattern(line)
		for i, got := range remaining {
			if want.MatchString(got) {
				remaining = remaining[i+1:]
				continue next
			}
		}
		return fmt.Errorf("page shows %q, which is missing or out of order in the output:\n%s", line, output)
	}
	return nil
}
