// Package embedmodule creates an external module that uses the library, for tests. The module gets
// the library from a git URL, and contains the programs of examples/.
//
//	m := embedmodule.New(t)
//	m.Get()
//	m.Run("go", "build", "-o", "bin/", "./hello")
//	m.Know(infos...)                 // the routers of a private network
//	address := m.Start("bin/hello")  // the first line that it writes
//
// Only such a module compiles the examples as users do: without the library's internal packages.
package embedmodule

import (
	"bufio"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/fault"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

const (
	// Library is the URL of the library, without https://.
	Library = "github.com/onelease/onelease"
	// version is the tag that the library is served under.
	version = "v0.1.0"
	// repository is the library's path, relative to any package in test/.
	repository = "../.."
)

// A Module is an external module that uses the library.
type Module struct {
	// Dir is the module's directory.
	Dir string
	t   testing.TB
	env []string
}

// New creates a module with the examples that are not modules themselves, and need no Raft. Call Get or
// Require next.
func New(t testing.TB) *Module {
	t.Helper()
	m := newModule(t)
	examples := os.DirFS(filepath.Join(repository, "examples"))
	err := fs.WalkDir(examples, ".", func(name string, _ fs.DirEntry, err error) error {
		if _, statErr := fs.Stat(examples, name+"/go.mod"); statErr == nil {
			return fs.SkipDir
		}
		if name == raftExample {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		content, err := fs.ReadFile(examples, name)
		m.Write(name, content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// Copy copies an example that is a module, and makes it get the library from the git URL. It works
// offline once "go mod download" has run in the example.
func Copy(t testing.TB, example string) *Module {
	t.Helper()
	m := newModule(t)
	if err := os.CopyFS(m.Dir, os.DirFS(filepath.Join(repository, "examples", example))); err != nil {
		t.Fatal(err)
	}
	m.Run("go", "mod", "edit", "-dropreplace", Library, "-require", Library+"@"+version)
	return m
}

func newModule(t testing.TB) *Module {
	t.Helper()
	m := &Module{Dir: t.TempDir(), t: t}
	m.env = append(append(os.Environ(), programs.Env...), "GOWORK=off", "GOFLAGS=-mod=mod -modcacherw "+programs.Flags)
	m.serveLibrary()
	return m
}

// raftExample is the example that runs a Raft cluster.
const raftExample = "assembly"

const modulePath = "example.com/site"

// Get fetches the newest version of the library, as users do. It may need the network for the
// requirements of other modules.
func (m *Module) Get() {
	m.t.Helper()
	m.Run("go", "mod", "init", modulePath)
	m.Run("go", "get", Library+"@latest")
}

// Require is like Get, but works offline: the module starts with the library's own requirements,
// all of which are in the module cache.
func (m *Module) Require() {
	m.t.Helper()
	for _, file := range []string{"go.mod", "go.sum"} {
		content, err := os.ReadFile(filepath.Join(repository, file))
		if err != nil {
			m.t.Fatal(err)
		}
		m.Write(file, content)
	}
	m.Run("go", "mod", "edit", "-module", modulePath, "-require", Library+"@"+version)
}

// serveLibrary creates a git repository of the working tree, and makes git use it instead of the
// library's URL. All other modules come from the module cache, or from the configured proxy.
func (m *Module) serveLibrary() {
	m.t.Helper()
	root, err := filepath.Abs(repository)
	if err != nil {
		m.t.Fatal(err)
	}
	served := m.t.TempDir()
	git := func(args ...string) {
		m.Run("git", append([]string{"--git-dir", filepath.Join(served, "onelease"), "--work-tree", root, "-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...)
	}
	git("init", "--quiet")
	git("add", "--all", root)
	git("commit", "--quiet", "--no-gpg-sign", "--no-verify", "--message", "library")
	git("tag", "--no-sign", version)
	cached := strings.Fields(m.Run("go", "env", "GOMODCACHE", "GOPROXY"))
	m.env = append(m.env,
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+served+"/.insteadOf", "GIT_CONFIG_VALUE_0=https://github.com/onelease/",
		"GOPRIVATE="+Library, "GONOPROXY="+Library, "GOSUMDB=off",
		"GOMODCACHE="+m.t.TempDir(), "GOPROXY=file://"+filepath.Join(cached[0], "cache/download")+","+cached[1])
}

// Write writes a file of the module.
func (m *Module) Write(name string, content []byte) {
	m.t.Helper()
	path := filepath.Join(m.Dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		m.t.Fatal(err)
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		m.t.Fatal(err)
	}
}

// Read reads a file of the module.
func (m *Module) Read(name string) string {
	m.t.Helper()
	content, err := os.ReadFile(filepath.Join(m.Dir, name))
	if err != nil {
		m.t.Fatal(err)
	}
	return string(content)
}

// Run runs a command in the module and returns its stdout.
func (m *Module) Run(name string, args ...string) string {
	m.t.Helper()
	cmd := exec.CommandContext(m.t.Context(), name, args...)
	cmd.Dir, cmd.Env = m.Dir, m.env
	var log bytes.Buffer
	cmd.Stderr = &log
	out, err := cmd.Output()
	fault.NotifyLogged(log.Bytes())
	if err != nil {
		m.t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, log.Bytes())
	}
	return string(out)
}

// Join makes an example use the private network whose network file Know writes, unless it already
// does.
func (m *Module) Join(example string) {
	m.t.Helper()
	const own, private = "OwnRouter: true", `, Network: "network.toml"`
	program := strings.ReplaceAll(m.Read(example+"/main.go"), own+private, own)
	if n := strings.Count(program, own); n != 1 {
		m.t.Fatalf("examples/%s has %q %d times, want once", example, own, n)
	}
	m.Write(example+"/main.go", []byte(strings.Replace(program, own, own+private, 1)))
}

// Know writes the network file that the examples read, for a private network with these RouterInfos.
func (m *Module) Know(infos ...[]byte) {
	m.t.Helper()
	m.Write("network.toml", []byte("id = 99\nrouters = [\"netdb\"]\n"))
	for i, info := range infos {
		m.Write(fmt.Sprintf("netdb/routerInfo-%d.dat", i), info)
	}
}

// Start starts a program that runs until the test ends, and returns the first line that it prints.
// The test fails if the program logs anything, or does not exit cleanly at an interrupt.
func (m *Module) Start(name string) string {
	m.t.Helper()
	cmd := exec.CommandContext(m.t.Context(), name)
	cmd.Dir = m.Dir
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = testkit.HangLimit
	var log bytes.Buffer
	cmd.Stderr = &log
	out, err := cmd.StdoutPipe()
	if err != nil {
		m.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() {
		if err := cmd.Wait(); !cmd.ProcessState.Success() {
			m.t.Errorf("%s after an interrupt: %v, want exit code 0", name, err)
		}
		if log.Len() > 0 {
			m.t.Errorf("%s wrote to stderr, want no output:\n%s", name, log.Bytes())
		}
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		m.t.Fatalf("%s: %v", name, err)
	}
	return strings.TrimSpace(line)
}
