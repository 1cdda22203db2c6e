package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// putProgram moves a copy of a program to path, as an operator does to release it. It returns path.
func putProgram(t *testing.T, program, path string) string {
	t.Helper()
	syscall.ForkLock.RLock() // see try
	defer syscall.ForkLock.RUnlock()
	testkit.WriteFile(t, path+".new", string(testkit.Must(os.ReadFile(program))), 0o755)
	testkit.Check(t, os.Rename(path+".new", path))
	return path
}

// paste follows each instruction of a refusal to replace the key plugin in text.
func paste(t *testing.T, text, refusal string) string {
	t.Helper()
	steps := regexp.MustCompile(`In line (\d+), replace (plugin = "[^"]+") with:\n\n((?:    .*\n)+)`).FindAllStringSubmatch(refusal, -1)
	if len(steps) == 0 {
		t.Fatalf("refusal = %s\nwant lines to paste", refusal)
	}

	var pasted strings.Builder
	for i, line := range strings.SplitAfter(text, "\n") {
		for _, step := range steps {
			if step[1] == fmt.Sprint(i+1) {
				line = strings.Replace(line, step[2], strings.TrimSpace(step[3]), 1)
			}
		}
		pasted.WriteString(line)
	}
	return pasted.String()
}

func TestPluginBadInput(t *testing.T) {
	t.Parallel()
	nowhere := filepath.Join(t.TempDir(), "nowhere")
	fails(t, exitUsage, []string{"no backend specified", "--dir"}, "", "plugin", "reload", "site")
	fails(t, exitFailed, []string{"backend is not running"}, "", "plugin", "reload", "site", "--dir", nowhere)
}

func TestBadProcessKeysAreRefused(t *testing.T) {
	t.Parallel()
	for lines, want := range map[string]string{
		"path = 'app'\nmemory-mib = 15":         "memory-mib = 15: want 16 to",
		"path = 'app'\nmemory-mib = 2147483648": "memory-mib",
		"path = 'app'\nmemory-mib = '256M'":     "want a whole number",
		"path = 'app'\nopen-files = 15":         "open-files = 15: want 16 to",
		"path = 'app'\nprocesses = 7":           "processes = 7: want 8 to",
		"path = 'app'\nstreams = -1":            "streams = -1: want 1 to",
		"path = 'app'\nno-tls = 'yes'":          "want true or false",
		"path = 'app'\nmemory_mib = 256":        `did you mean "memory-mib"`,
		"path = 'app'\nplugin = 'app'":          "remove the key plugin",
		"builtin = 'echo'\nmemory-mib = 256":    "memory-mib applies only to plugins",
		"builtin = 'echo'\nopen-files = 256":    "open-files applies only to plugins",
		"builtin = 'echo'\nprocesses = 256":     "processes applies only to plugins",
		"builtin = 'echo'\nstreams = 256":       "streams applies only to plugins",
		"builtin = 'echo'\nno-tls = true":       "no-tls applies only to plugins",
	} {
		for role, head := range map[string]string{"up": "own-router = [{ name = 'a', access = 'a.access' }]", "backend": ""} {
			file := testkit.TempFile(t, role+".toml", "dir = 'state'\n"+head+"\n[[service]]\n"+lines+"\n", 0o600)
			view := testkit.Must(checkFile(file, ""))
			if view.OK || view.Problems[0].Line != 5 || !strings.Contains(view.Problems[0].Error, want) {
				t.Errorf("%s with %q: problems = %+v, want %q in line 5", role, lines, view.Problems, want)
			}
		}
	}
}

func TestDefaultCatalog(t *testing.T) {
	t.Setenv("XDG_DATA_HOME", "/data")
	want := "/data/onelease/plugins"
	if os.Geteuid() == 0 {
		want = "/var/lib/onelease/plugins"
	}
	if got := defaultPlugins(); got != want {
		t.Errorf("defaultPlugins() = %s, want %s", got, want)
	}
}
