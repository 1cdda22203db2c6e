// Package switches says which tests are wanted that need more than Go. One variable names
// them, with commas between:
//
//	ONELEASE_TEST=i2pd,tools go test ./...
//	ONELEASE_TEST=i2pd=newest go test ./test/stock    # another i2pd: a version or a path
//
// A test that is named fails where something it needs is missing; the others are skipped.
// ONELEASE_SOAK=1 has the long forms run, ONELEASE_SEED sets the seed of those that draw.
// Variables that begin with ONELEASE_CHILD are set by tests for processes that they start.
package switches

import (
	"os"
	"strings"
)

// Env is the variable.
const Env = "ONELEASE_TEST"

// Names of needs.
const (
	I2PD    = "i2pd"    // tests on real routers: see package i2pd
	Netns   = "netns"   // tests in network namespaces of their own, which need root
	Tools   = "tools"   // tests with other languages' tools
	Clients = "clients" // SAM clients of others: see package samclients
	Page    = "page"    // the page of the admin address in a browser
)

// On reports whether a kind of tests is named, or "all" is.
func On(kind string) bool {
	for name := range strings.SplitSeq(os.Getenv(Env), ",") {
		if name, _, _ = strings.Cut(name, "="); name == kind || name == "all" {
			return true
		}
	}
	return false
}

// Value returns the text behind the name of a kind and "=", empty if there is none.
func Value(kind string) string {
	for name := range strings.SplitSeq(os.Getenv(Env), ",") {
		if value, is := strings.CutPrefix(name, kind+"="); is {
			return value
		}
	}
	return ""
}
