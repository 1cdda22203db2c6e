//go:build !linux

package cluster_test

import (
	"testing"

	"github.com/onelease/onelease/test/testkit/panictest"
)

func runTests(m *testing.M) int { return panictest.Run(m) }
