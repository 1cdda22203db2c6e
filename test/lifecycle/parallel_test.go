package lifecycle

import "github.com/onelease/onelease/test/testkit"

func init() { testkit.OverlapWaits() }
