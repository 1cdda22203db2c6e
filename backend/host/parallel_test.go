package host

import "github.com/onelease/onelease/test/testkit"

func init() { testkit.OverlapWaits() }
