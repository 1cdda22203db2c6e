package logtest

import (
	"flag"
	"os"
	"path/filepath"
	"testing"
)

// Keep writes a log to a file that outlasts the test, and logs its path. The file is in the test's artifact
// directory if "go test -artifacts" keeps that, and otherwise in a new temporary directory.
func Keep(t testing.TB, name, log string) {
	t.Helper()
	dir, err := keptDir(t)
	path := filepath.Join(dir, name)
	if err == nil {
		err = os.WriteFile(path, []byte("log of "+t.Name()+"\n"+log), 0o600)
	}
	if err != nil {
		t.Logf("cannot keep %s: %v", name, err)
		return
	}
	t.Logf("kept %s", path)
}

func keptDir(t testing.TB) (string, error) {
	if f := flag.Lookup("test.artifacts"); f != nil && f.Value.String() == "true" {
		return t.ArtifactDir(), nil
	}
	return os.MkdirTemp("", "onelease-failed-test-")
}
