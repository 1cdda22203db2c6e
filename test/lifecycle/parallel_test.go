package lifecycle

import "github.com/onelease/onelease/internal/testkit"

func init() { testkit.OverlapWaits() }
