package controlplane

import "github.com/onelease/onelease/test/testkit"

func init() { testkit.OverlapWaits() }
