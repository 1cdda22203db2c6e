// Package testkit provides small helpers that many tests need. Its subpackages are larger fixtures:
// simulated sockets, networks and clusters. Only tests import them.
package testkit

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// Must returns v, or panics if err is not nil.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Check stops the test if err is not nil.
func Check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// Keys returns the keys of a new Destination.
func Keys(tb testing.TB) *i2p.Keys {
	tb.Helper()
	keys, err := i2p.GenerateKeys()
	Check(tb, err)
	return keys
}

// WriteFile writes a file with the given permissions, whatever the umask. It creates the file's
// directory if necessary, and returns path.
func WriteFile[Content string | []byte](tb testing.TB, path string, content Content, mode os.FileMode) string {
	tb.Helper()
	Check(tb, os.MkdirAll(filepath.Dir(path), 0o700))
	Check(tb, os.WriteFile(path, []byte(content), mode))
	Check(tb, os.Chmod(path, mode))
	return path
}

// TempFile writes a file in a new temporary directory, and returns its path.
func TempFile(tb testing.TB, name, content string, mode os.FileMode) string {
	tb.Helper()
	return WriteFile(tb, filepath.Join(tb.TempDir(), name), content, mode)
}

// HangLimit is how long a test waits in real time for something that must happen. It detects a hang,
// and says nothing about speed: a busy machine stalls for seconds. It is shorter than the default drain
// limit, so that a stop which waits for that still fails.
const HangLimit = 3 * time.Minute

// WaitLimit returns HangLimit, or a minute in a synctest bubble, where other programs delay nothing. It
// is for helpers that tests of both kinds use.
func WaitLimit() time.Duration {
	if isVirtual := time.Now().Year() < 2020; isVirtual { // a bubble's clock starts in 2000
		return time.Minute
	}
	return HangLimit
}

// Until polls ok until it returns true, and stops the test after WaitLimit.
func Until(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	Within(tb, WaitLimit(), what, ok)
}

// GrowLimit is for a limit that must expire in one step of a test, but not in the steps before it. It
// calls try with first, and then with twice the limit each time, until try returns nil. It stops the
// test before the limit exceeds a minute.
func GrowLimit(tb testing.TB, first time.Duration, try func(limit time.Duration) error) {
	tb.Helper()
	for limit := first; ; limit *= 2 {
		err := try(limit)
		if err == nil {
			return
		}
		if 2*limit > time.Minute {
			tb.Fatalf("with a limit of %v: %v", limit, err)
		}
		tb.Logf("with a limit of %v: %v", limit, err)
	}
}

// Within polls ok until it returns true, and returns how long that took. It stops the test after
// timeout. The polling interval grows with the time waited, from 1 ms to 100 ms.
func Within(tb testing.TB, timeout time.Duration, what string, ok func() bool) time.Duration {
	tb.Helper()
	start := time.Now()
	for !ok() {
		waited := time.Since(start)
		if waited > timeout {
			tb.Fatalf("timed out after %v waiting for: %s", timeout, what)
		}
		time.Sleep(min(time.Millisecond+waited/10, 100*time.Millisecond))
	}
	return time.Since(start)
}
