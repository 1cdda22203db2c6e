// Package switches reports which of the tests that need more than Go are enabled. One environment
// variable lists them, separated by commas:
//
//	ONELEASE_TEST=i2pd,tools go test ./...
//	ONELEASE_TEST=i2pd=newest go test ./test/stock    # another i2pd: a version or a path
//
// If a prerequisite is missing, an enabled test fails and any other is skipped. ONELEASE_SOAK=1
// runs the long versions of tests, and ONELEASE_SEED seeds the randomised ones. Tests set variables
// that begin with ONELEASE_CHILD for their child processes.
package switches

import (
	"os"
	"strings"
)

// Env is the name of the environment variable.
const Env = "ONELEASE_TEST"

// Kinds of tests.
const (
	I2PD    = "i2pd"    // tests on real routers: see package i2pd
	Netns   = "netns"   // tests in network namespaces of their own, which need root
	Tools   = "tools"   // tests with other languages' tools
	Clients = "clients" // third-party SAM clients: see package samclients
	Page    = "page"    // the admin web page in a browser
)

// On reports whether the given kind of test, or "all", is enabled.
func On(kind string) bool {
	for name := range strings.SplitSeq(os.Getenv(Env), ",") {
		if name, _, _ = strings.Cut(name, "="); name == kind || name == "all" {
			return true
		}
	}
	return false
}

// Value returns the value given as kind=value, or "" if there is none.
func Value(kind string) string {
	for name := range strings.SplitSeq(os.Getenv(Env), ",") {
		if value, ok := strings.CutPrefix(name, kind+"="); ok {
			return value
		}
	}
	return ""
}
