// Package nodename defines the valid names of nodes, routers and sites. Such names appear in
// certificates, file names, SAM lines and metric labels, so they need no quoting in any of them.
package nodename

import (
	"fmt"
	"strings"
)

// MaxLength is the maximum length of a name.
const MaxLength = 64

// Rule describes a valid name, for error messages.
const Rule = "1 to 64 characters of a-z 0-9 . - _"

// Valid reports whether name follows Rule.
func Valid(name string) bool {
	const alphabet = "abcdefghijklmnopqrstuvwxyz0123456789.-_"
	return name != "" && len(name) <= MaxLength && strings.Trim(name, alphabet) == ""
}

// CheckNew returns an error for a name that should not be given to anything new. Such a name is still Valid, since
// earlier releases have accepted it.
func CheckNew(name string) error {
	if strings.HasPrefix(name, "-") {
		return fmt.Errorf(`name %.80q begins with "-", so commands would take it for a flag: choose another`, name)
	}
	return nil
}
