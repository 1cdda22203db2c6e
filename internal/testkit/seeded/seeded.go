// Package seeded has the property tests of a package begin with the same seed in every run, so
// that a failure comes from the change, and not from an input that was never tried before. Import
// it for this effect:
//
//	import _ "github.com/onelease/onelease/internal/testkit/seeded"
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
