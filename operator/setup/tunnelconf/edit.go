package tunnelconf

import (
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p/router/edgedir"
)

// Disable returns the content of an i2pd tunnel file with the named sections commented out.
func Disable(text string, names []string) string {
	var result strings.Builder
	disabled := false
	for line := range strings.Lines(text) {
		content := strings.TrimSpace(strings.Map(normalize, line))
		if m := header.FindStringSubmatch(content); m != nil {
			disabled = slices.Contains(names, m[1])
		}
		if disabled && content != "" && !strings.ContainsAny(content[:1], "#;") {
			result.WriteString(edgedir.DisabledMark)
		}
		result.WriteString(line)
	}
	return result.String()
}

// Enable reverts Disable. It fails if i2pd could not read the result, as when the operator has given
// another section the same name since. file is for the error.
func Enable(file, text string) (string, error) {
	var result strings.Builder
	for line := range strings.Lines(text) {
		result.WriteString(strings.TrimPrefix(line, edgedir.DisabledMark))
	}
	if result.String() == text {
		return text, nil
	}
	_, err := parse(file, []byte(result.String()))
	return result.String(), err
}
