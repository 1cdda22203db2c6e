package cluster_test

import (
	"errors"
	"os"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

// errNoNamespaces is nil if the tests run in their own namespaces, and otherwise explains why they
// do not. TestMain sets it.
var errNoNamespaces = errors.New("network namespaces need Linux")

func TestMain(m *testing.M) {
	if os.Getenv(envNode) != "" {
		os.Exit(runNode())
	}
	os.Exit(runTests(m))
}

// needNamespaces skips the test if namespaces are unavailable, or fails it if they are required.
func needNamespaces(t *testing.T) {
	t.Helper()
	switch {
	case errNoNamespaces == nil:
	case switches.On(switches.Netns):
		t.Fatalf("%s includes %s, but %v", switches.Env, switches.Netns, errNoNamespaces)
	default:
		t.Skip(errNoNamespaces)
	}
}

// soak reports whether the long versions of the tests were requested.
func soak() bool { return os.Getenv("ONELEASE_SOAK") != "" }
