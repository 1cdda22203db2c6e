package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Every file is an input of every stage, with two exceptions:
//
//   - A test file is an input of the stages that run its package's tests.
//   - A page is an input of the stages whose recipe or tests mention its name, directly or through functions,
//     test helpers and scripts.
//
// A mention of the directory docs, or of a pattern such as "*.md", stands for all pages. Likewise the suffix of
// test files stands for all of those. No list is kept, so a test that begins to read a page needs no change here.

// inputs holds the test files and pages on which one run of a stage depends.
type inputs struct {
	AllTests bool
	TestDirs []string
	AllPages bool
	Pages    []string // without their directories
}

// has reports whether a change of the file can change the run's result.
func (in inputs) has(file string) bool {
	switch {
	case strings.Contains("/"+file, "/testdata/"), strings.HasPrefix(file, "examples/"): // tests copy these whole
		return true
	case strings.HasSuffix(file, "_test.go"):
		return in.AllTests || slices.Contains(in.TestDirs, path.Dir(file))
	case isPage(file):
		return in.AllPages || slices.Contains(in.Pages, path.Base(file))
	}
	return true
}

func isPage(file string) bool {
	return strings.HasSuffix(file, ".md") || strings.HasPrefix(file, "docs/")
}

// findInputs derives a run's inputs from its log, the stage's recipe, and the source.
func findInputs(root string, tests []test, stage, log string) (inputs, error) {
	dryRun := exec.Command("make", "-n", "--no-print-directory", "-C", root, "test-"+stage)
	dryRun.Env = append(dryRun.Environ(), "MAKEFLAGS=")
	recipe, err := dryRun.Output()
	if err != nil {
		return inputs{}, fmt.Errorf("make -n test-%s: %w", stage, err)
	}
	ran, err := testsInLog(log)
	if err != nil {
		return inputs{}, err
	}
	tree := os.DirFS(root)
	shared, err := readHelpers(tree)
	if err != nil {
		return inputs{}, err
	}

	// A stage without tests of its own selects among all packages, as race does.
	ownTests, _ := selection(tests, stage)
	in := inputs{AllTests: len(ownTests) == 0 && len(ran) > 0}
	in.add(shared.reach(nil, splitWords(string(recipe))))
	for dir, names := range ran {
		words, err := shared.reachFromTests(tree, dir, names)
		if err != nil {
			return inputs{}, err
		}
		in.TestDirs = append(in.TestDirs, dir)
		in.add(words)
	}
	slices.Sort(in.TestDirs)
	slices.Sort(in.Pages)
	in.Pages = slices.Compact(in.Pages)
	return in, nil
}

// plainName matches a file's name that is neither a pattern nor a mere suffix.
var plainName = regexp.MustCompile(`^[A-Za-z0-9][\w-]*\.\w+$`)

// add records the test files and pages that the words mention.
func (in *inputs) add(words []string) {
	for _, word := range words {
		name := path.Base(word)
		isPlain := plainName.MatchString(name)
		mentionsPage := strings.HasSuffix(name, ".md") || strings.Contains("/"+word+"/", "/docs/")
		switch {
		case strings.HasSuffix(name, "_test.go"):
			in.AllTests = in.AllTests || !isPlain || name != word
		case mentionsPage && isPlain:
			in.Pages = append(in.Pages, name)
		case mentionsPage:
			in.AllPages = true
		}
	}
}

var endLine = regexp.MustCompile(`(?m)^ *--- (PASS|SKIP|FAIL): (\S+)`)

// testsInLog returns the directories of the packages in a log, each with the names of the tests that ran.
func testsInLog(log string) (map[string][]string, error) {
	ran := map[string][]string{}
	err := eachPackage(strings.NewReader(log), func(pkg, output, _ string) {
		below, ok := strings.CutPrefix(pkg+"/", module+"/")
		if !ok {
			return
		}
		dir := path.Clean(below)
		names := ran[dir]
		for _, m := range endLine.FindAllStringSubmatch(output, -1) {
			names = append(names, m[2])
		}
		ran[dir] = names
	})
	return ran, err
}

// A mentionGraph holds the words that each script, test helper or declaration contains, by its name. Like a
// useGraph it ignores scopes, and so finds too many mentions rather than too few.
type mentionGraph map[string][]string

var (
	helperFile  = regexp.MustCompile(`^test/.*\.go$|test/[^/]*\.go$`)
	scriptFile  = regexp.MustCompile(`\.(sh|py|m?js)$`)
	commentLine = regexp.MustCompile(`(?m)^\s*(#|//).*`)
	// wordPattern keeps wildcards and variables in their paths.
	wordPattern = regexp.MustCompile(`[\w./*?%$\[\]{}-]+`)
	// messageFunc matches the methods of testing.T whose text is only printed.
	messageFunc = regexp.MustCompile(`^(Error|Fatal|Log|Skip)f?$`)
)

func splitWords(text string) []string { return wordPattern.FindAllString(text, -1) }

// readHelpers returns the graph of the tree's scripts, and of its packages that help tests.
func readHelpers(tree fs.FS) (mentionGraph, error) {
	g := mentionGraph{}
	err := fs.WalkDir(tree, ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "bin", "dist", "node_modules"}, entry.Name()):
			return fs.SkipDir
		case scriptFile.MatchString(file):
			return g.addScript(tree, file)
		case helperFile.MatchString(file) && !strings.HasSuffix(file, "_test.go"):
			return g.addHelper(tree, file)
		}
		return nil
	})

	// This helper mentions test files only to leave them out.
	g["embedmodule"] = slices.DeleteFunc(g["embedmodule"], func(word string) bool { return word == "_test.go" })
	return g, err
}

func (g mentionGraph) addScript(tree fs.FS, file string) error {
	source, err := fs.ReadFile(tree, file)
	if err != nil {
		return err
	}
	name := path.Base(file)
	commands := commentLine.ReplaceAllString(string(source), "")
	g[name] = append(g[name], splitWords(commands)...)
	if strings.Contains(commands, "go test") {
		g[name] = append(g[name], "_test.go")
	}
	return nil
}

// addHelper adds a file's strings and imports to the entry of its directory.
func (g mentionGraph) addHelper(tree fs.FS, file string) error {
	syntax, err := parseFile(tree, file)
	if err != nil {
		return err
	}
	name := path.Base(path.Dir(file))
	_, words := mentions(syntax)
	g[name] = append(g[name], words...)
	return nil
}

// reachFromTests returns the words that the named tests of a directory reach. Without names, any may have run.
func (g mentionGraph) reachFromTests(tree fs.FS, dir string, names []string) ([]string, error) {
	files, err := fs.Glob(tree, path.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}

	local := mentionGraph{}
	roots := append([]string{"TestMain", "init", path.Base(dir)}, names...)
	for _, file := range files {
		syntax, err := parseFile(tree, file)
		if err != nil {
			return nil, err
		}
		for _, decl := range syntax.Decls {
			identifiers, words := mentions(decl)
			for _, name := range reachedBy(decl) {
				local[name] = slices.Concat(local[name], identifiers, words)
				if len(names) == 0 {
					roots = append(roots, name)
				}
			}
		}
	}
	return g.reach(local, roots), nil
}

// reachedBy returns the names through which a test can reach a declaration.
func reachedBy(decl ast.Decl) (names []string) {
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		if decl.Recv != nil { // another package may call the method
			names, _ = mentions(decl.Recv.List[0].Type)
		}
		return append(names, decl.Name.Name)
	case *ast.GenDecl:
		for _, spec := range decl.Specs {
			switch spec := spec.(type) {
			case *ast.ImportSpec:
				if spec.Name != nil { // the tests do not use the helper's own name
					return []string{"init"}
				}
			case *ast.TypeSpec:
				names = append(names, spec.Name.Name)
			case *ast.ValueSpec:
				if decl.Tok == token.VAR {
					return []string{"init"}
				}
				for _, name := range spec.Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}

// reach returns the roots, and all words that they lead to in either graph.
func (g mentionGraph) reach(local mentionGraph, roots []string) (words []string) {
	seen := map[string]bool{}
	for queue := slices.Clone(roots); len(queue) > 0; queue = queue[1:] {
		if word := queue[0]; !seen[word] {
			seen[word] = true
			words = append(words, word)
			queue = append(queue, g[path.Base(word)]...)
			queue = append(queue, local[word]...)
		}
	}
	return words
}

// mentions returns the identifiers in a node, and the words of its strings other than a test's messages.
func mentions(root ast.Node) (identifiers, words []string) {
	isMessage := map[ast.Node]bool{}
	for node := range ast.Preorder(root) {
		switch node := node.(type) {
		case *ast.Ident:
			identifiers = append(identifiers, node.Name)
		case *ast.CallExpr:
			method, ok := node.Fun.(*ast.SelectorExpr)
			if ok && len(node.Args) > 0 && messageFunc.MatchString(method.Sel.Name) {
				isMessage[node.Args[0]] = true
			}
		case *ast.BasicLit:
			text, err := strconv.Unquote(node.Value)
			if err == nil && !isMessage[node] {
				words = append(words, splitWords(text)...)
			}
		}
	}
	return identifiers, words
}

func parseFile(tree fs.FS, file string) (*ast.File, error) {
	source, err := fs.ReadFile(tree, file)
	if err != nil {
		return nil, err
	}
	return parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
}
