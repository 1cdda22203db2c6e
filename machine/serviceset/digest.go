package serviceset

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
)

// targetAddress matches the setting target, and captures it up to the end of its scheme.
var targetAddress = regexp.MustCompile(`(?m)^(target = ["'][^:\n]*:).*$`)

// Digest returns a short hash of the services' names, kinds and settings, with which the leader
// finds backends that serve one Destination differently. It ignores the order of the services, and
// where their programs, settings files and proxied servers are.
func Digest(services []Service) string {
	var all []string
	for _, s := range services {
		settings, _ := s.mergeSettings("") // a Set has accepted them
		if s.Builtin == "proxy" {
			settings = targetAddress.ReplaceAllString(settings, "$1")
		}
		if s.Builtin == "sam" { // visitors see none of its settings
			settings = ""
		}
		all = append(all, fmt.Sprintf("%q %q %q", s.Called(), s.Builtin, settings))
	}
	slices.Sort(all)
	sum := sha256.Sum256(fmt.Append(nil, all))
	return hex.EncodeToString(sum[:16])
}
