// Package switches reports which of the tests that take long, or need more than Go, are enabled.
// A plain "go test" runs none of them. One environment variable lists them, separated by commas:
//
//	ONELEASE_TEST=long go test -timeout 1h ./test/node
//	ONELEASE_TEST=i2pd,tools go test ./test/clients
//	ONELEASE_TEST=i2pd=newest go test ./test/stock    # another i2pd: a version or a path
//
// If a prerequisite is missing, an enabled test fails and any other is skipped. ONELEASE_SOAK=1
// implies long, and runs the longest versions of tests. ONELEASE_SEED seeds the randomised ones.
// With ONELEASE_FULL=1, tests that would choose some releases or seeds use the full sets.
// Tests set variables that begin with ONELEASE_CHILD for their child processes.
package switches

import (
	"os"
	"strings"
	"testing"
)

// Env is the name of the environment variable.
const Env = "ONELEASE_TEST"

// Kinds of tests.
const (
	Slow    = "slow"    // tests that every change must pass, but that take seconds each
	Long    = "long"    // tests of whole systems, and the full size of others; implies Slow
	I2PD    = "i2pd"    // tests on real routers: see package i2pd
	Netns   = "netns"   // tests in network namespaces of their own, which need root
	Tools   = "tools"   // tests with other languages' tools
	Clients = "clients" // third-party SAM clients: see package samclients
	Page    = "page"    // the admin web page in a browser
)

// On reports whether the given kind of test, or "all", is enabled.
func On(kind string) bool {
	if kind == Slow && On(Long) {
		return true
	}
	if kind == Long && os.Getenv("ONELEASE_SOAK") != "" {
		return true
	}
	for name := range strings.SplitSeq(os.Getenv(Env), ",") {
		if name, _, _ = strings.Cut(name, "="); name == kind || name == "all" {
			return true
		}
	}
	return false
}

// SkipUnlessLong marks a long test, and skips it unless those are enabled.
func SkipUnlessLong(tb testing.TB) {
	tb.Helper()
	skipUnless(tb, Long)
}

// SkipUnlessSlow marks a slow test, and skips it unless those are enabled.
func SkipUnlessSlow(tb testing.TB) {
	tb.Helper()
	skipUnless(tb, Slow)
}

func skipUnless(tb testing.TB, kind string) {
	tb.Helper()
	if !On(kind) {
		tb.Skipf("%s test: set %s=%s to run it", kind, Env, kind)
	}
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
