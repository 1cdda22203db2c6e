package embedmodule

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/switches"
)

// maxMainLines is the maximum length of func main in an introductory example.
const maxMainLines = 14

// mainLines returns the number of lines in the body of func main.
func mainLines(t *testing.T, program string) int {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "main.go", program, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range file.Decls {
		if f, ok := d.(*ast.FuncDecl); ok && f.Name.Name == "main" {
			return files.Position(f.Body.Rbrace).Line - files.Position(f.Body.Lbrace).Line - 1
		}
	}
	t.Fatal("program has no func main")
	return 0
}

// TestModule checks that the examples build in an external module that depends on neither raft nor
// its database, as packages or as modules. It then runs the example hello, which serves a page
// on a private network, and a second example that prints the page.
func TestModule(t *testing.T) {
	switches.SkipUnlessLong(t)
	m := New(t)
	for _, program := range []string{m.Read("minimal/main.go"), m.Read("hello/main.go"), m.Read("visit/main.go")} {
		if lines := mainLines(t, program); lines > maxMainLines {
			t.Errorf("func main has %d lines, want at most %d:\n%s", lines, maxMainLines, program)
		}
	}
	m.Get()
	m.Run("go", "mod", "tidy")
	m.Run("go", "build", "./...")
	m.checkDependencies()

	m.Run("go", "build", "-o", "bin/", "./hello", "./visit")
	m.startNetwork()
	address := m.Start("bin/hello")
	if page := m.Run("bin/visit", address); page != "Hello, I2P\n" {
		t.Errorf("page = %q, want Hello, I2P", page)
	}
}

// TestAssemblyNeedsOnlyPublicPackages checks the imports of the example that TestModule leaves out.
func TestAssemblyNeedsOnlyPublicPackages(t *testing.T) {
	program, err := parser.ParseFile(token.NewFileSet(), filepath.Join(repository, "examples", raftExample, "main.go"), nil, parser.ImportsOnly)
	if err != nil {
		t.Fatal(err)
	}
	for _, spec := range program.Imports {
		if strings.Contains(spec.Path.Value, "/internal/") {
			t.Errorf("the example imports %s, which another module cannot", spec.Path.Value)
		}
	}
}

func (m *Module) checkDependencies() {
	m.t.Helper()
	goMod := m.Read("go.mod")
	if !strings.Contains(goMod, Library+" "+version+"\n") {
		m.t.Errorf("go.mod does not require the library at the test's version:\n%s", goMod)
	}
	packages := m.Run("go", "list", "-deps", "./...")
	if !strings.Contains(packages, Library+"/balancer\n") {
		m.t.Errorf("go list -deps does not include package balancer:\n%s", packages)
	}
	for _, unwanted := range []string{"hashicorp/raft", "bbolt", "boltdb"} {
		if strings.Contains(packages+goMod, unwanted) {
			m.t.Errorf("the program depends on %s:\n%s\n%s", unwanted, goMod, packages)
		}
	}
}

// startNetwork starts a private I2P network and configures the programs to use it.
func (m *Module) startNetwork() {
	m.t.Helper()
	network, err := privatenet.Start(m.t.Context(), privatenet.Config{Dir: m.t.TempDir()})
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { network.Close() })
	var infos [][]byte
	for _, r := range network.Routers() {
		infos = append(infos, r.Info().Bytes())
	}
	m.Know(infos...)
}

func TestJoin(t *testing.T) {
	const want = `onelease.Config{OwnRouter: true, Network: "network.toml"}`
	m := &Module{Dir: t.TempDir(), t: t}
	m.Write("own/main.go", []byte("onelease.Config{OwnRouter: true}"))
	for range 2 {
		if m.Join("own"); m.Read("own/main.go") != want {
			t.Errorf("program after Join = %s, want %s", m.Read("own/main.go"), want)
		}
	}
}
