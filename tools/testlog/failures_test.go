package main

import (
	"strings"
	"testing"
)

func TestPrintFailures(t *testing.T) {
	const log = `=== RUN   TestA
    a_test.go:1: ready
=== RUN   TestB
    b_test.go:1: all is well
=== NAME  TestA
    time=10:00:00 level=INFO msg="LeaseSet published"
    a_test.go:2: 3 requests lost, want 0
    logs.go:80: router 0, last warnings:
        10:00:01@312/error - I2CP: Can't receive header
--- FAIL: TestA (1.00s)
--- PASS: TestB (1.00s)
FAIL
` + "FAIL\tpkg\t1.0s\n"
	const want = "last messages of pkg TestA:\n\ta_test.go:1: ready\n\ta_test.go:2: 3 requests lost, want 0\n"
	var got strings.Builder
	if err := printFailures(strings.NewReader(log), &got); err != nil || got.String() != want {
		t.Errorf("printFailures = %q, %v; want %q", got.String(), err, want)
	}
}
