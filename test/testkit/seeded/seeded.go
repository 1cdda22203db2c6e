// Package seeded makes a package's property tests start from the same seed in every run, so that a
// failure is caused by the change under test and not by a previously untried input. Import it for
// its side effect:
//
//	import _ "github.com/onelease/onelease/test/testkit/seeded"
//
// "make fuzz" tries other seeds, as does the flag -rapid.seed.
package seeded

import (
	"flag"

	_ "pgregory.net/rapid" // has the flag
)

func init() {
	if err := flag.Set("rapid.seed", "140"); err != nil {
		panic(err)
	}
}
