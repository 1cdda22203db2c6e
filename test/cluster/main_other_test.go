//go:build !linux

package cluster_test

import (
	"testing"

	"github.com/onelease/onelease/internal/testkit/panictest"
)

func runTests(m *testing.M) int { return panictest.Run(m) }
