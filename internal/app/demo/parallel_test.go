package demo

import "github.com/onelease/onelease/internal/testkit"

func init() { testkit.OverlapWaits() }
