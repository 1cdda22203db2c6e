package main

import (
	"strings"
	"testing"
)

func TestRetries(t *testing.T) {
	const (
		crash   = "    process.go:150: stock router died by itself: router 3: signal: aborted, at 10:00:00\n"
		failed  = "FAIL\nFAIL\tpkg\t1.0s\n"
		runA    = "=== RUN   TestA\n"
		failA   = "--- FAIL: TestA (1.00s)\n"
		passB   = "=== RUN   TestB\n--- PASS: TestB (1.00s)\n"
		failB   = "=== RUN   TestB\n--- FAIL: TestB (1.00s)\n"
		runX    = "=== RUN   TestA/x\n"
		runY    = "=== RUN   TestA/y\n"
		onlyX   = failA + "    --- FAIL: TestA/x (1.00s)\n    --- PASS: TestA/y (1.00s)\n"
		refused = ""
	)
	for _, c := range []struct{ name, log, want string }{
		{"crash", runA + crash + failA + passB + failed, "TestA"},
		{"no crash", runA + failA + passB + failed, refused},
		{"crash in a test that passed", runA + crash + "--- PASS: TestA (1.00s)\n" + failB + failed, refused},
		{"one of two failures explained", runA + crash + failA + failB + failed, refused},
		{"crash in another package", runA + crash + failA + passB + failed + runA + failA + "FAIL\tother\t1.0s\n", refused},
		{"parallel tests", runA + "=== RUN   TestB\n=== NAME  TestA\n" + crash + "--- PASS: TestB (1.00s)\n" + failA + failed, "TestA"},
		{"crash in a parallel test", runA + "=== RUN   TestB\n" + crash + failA + "--- PASS: TestB (1.00s)\n" + failed, refused},
		{"crash in the subtest", runA + runX + crash + runY + onlyX + passB + failed, "TestA"},
		{"crash in a sibling", runA + runX + runY + crash + onlyX + passB + failed, refused},
		{"crash in a shared network", runA + runX + runY + "=== NAME  TestA\n" + crash + onlyX + passB + failed, "TestA"},
		{"quoted crash", runA + "    a_test.go:1: output: stock router died by itself: router 3\n" + failA + passB + failed, refused},
		{"panic in the test", runA + crash + failA + "panic: timeout [recovered, repanicked]\n" + failed, "TestA|TestB"},
		{"panic beside a running test", "=== RUN   TestB\n" + runA + crash + failA + "panic: x [recovered]\n" + failed, "TestA|TestB"},
		{"panic in another goroutine", runA + crash + failA + "=== RUN   TestB\npanic: nil map\n" + failed, refused},
		{"timeout", runA + crash + failA + "=== RUN   TestB\npanic: test timed out after 30m0s\n" + failed, refused},
		{"build failure", runA + crash + failA + passB + failed + "FAIL\tother [build failed]\n", refused},
		{"failure of make", "make: *** [routers] Error 1\n", refused},
	} {
		got, err := retries(strings.NewReader(c.log), []string{"TestA", "TestB"})
		if got != c.want || (err != nil) != (c.want == refused) {
			t.Errorf("%s: retries = %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}
