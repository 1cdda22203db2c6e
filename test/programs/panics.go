package programs

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

const importsPanictest = `package main

import _ "github.com/onelease/onelease/test/testkit/panictest"
`

// watchPanics returns the overlay and the linker flag that make a recovered panic in the program fail t.
// Only the main package differs from that of a plain build.
func watchPanics(t testing.TB, pkg string) (overlay, linkerFlag string) {
	t.Helper()
	dir := t.TempDir()
	source := filepath.Join(dir, "panictest.go")
	testkit.Check(t, os.WriteFile(source, []byte(importsPanictest), 0o600))

	goMod := testkit.Must(exec.Command("go", "env", "GOMOD").Output())
	root := filepath.Dir(strings.TrimSpace(string(goMod)))
	added := map[string]string{filepath.Join(root, pkg, "panictest.go"): source}
	text := testkit.Must(json.Marshal(map[string]any{"Replace": added}))
	overlay = filepath.Join(dir, "overlay.json")
	testkit.Check(t, os.WriteFile(overlay, text, 0o600))

	report := filepath.Join(dir, "panics")
	t.Cleanup(func() {
		if err := panictest.CheckReport(report); err != nil {
			t.Error(err)
		}
	})
	return overlay, panictest.LinkerFlag(report)
}
