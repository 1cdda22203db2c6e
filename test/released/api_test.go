package released_test

import (
	"cmp"
	"flag"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
)

var record = flag.Bool("record", false, "write the whole API to api.txt, for the script that records a release")

const module = "github.com/onelease/onelease"

// TestAPI checks that programs written against a released version still compile. testdata/RELEASE/api.txt
// lists what a release has added to the API, one item per line. To rename something, keep the old name as an alias.
func TestAPI(t *testing.T) {
	t.Parallel()
	current, aliases := exportedAPI(t)
	if *record {
		lines := slices.Sorted(maps.Keys(current))
		if err := os.WriteFile("api.txt", []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	var text []byte
	for _, release := range releases.All() {
		text = append(text, testkit.Must(os.ReadFile("testdata/"+release.String()+"/api.txt"))...)
	}
	for line := range strings.Lines(string(text)) {
		// A type may have become an alias of another.
		name, signature, _ := strings.Cut(strings.TrimSpace(line), ": ")
		signature = typeName.ReplaceAllStringFunc(signature, func(old string) string { return cmp.Or(aliases[old], old) })
		if !current[name+": "+signature] {
			t.Errorf("released API no longer exists: %s: %s", name, signature)
		}
	}
}

// typeName matches a qualified type name as go/types prints it.
var typeName = regexp.MustCompile(`[\w./-]+\.\w+`)

// publicPackages returns the packages that programs can import.
func publicPackages(t *testing.T) []*types.Package {
	t.Helper()
	packages, _ := loadPublicPackages(t)
	return packages
}

// loadPublicPackages also returns an importer for all packages that this module builds with.
func loadPublicPackages(t *testing.T) (packages []*types.Package, imports types.Importer) {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", "list", "-buildvcs=false", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}} {{.Name}}", "./...")
	list.Dir, list.Env, list.Stderr = "../..", programs.Environ(), t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	files := map[string]string{}
	var ours []string
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		if len(fields) < 3 {
			continue // package unsafe
		}
		files[fields[0]] = fields[1]
		if isReleased(fields[0]) && fields[2] != "main" {
			ours = append(ours, fields[0])
		}
	}
	imports = importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	for _, path := range ours {
		packages = append(packages, testkit.Must(imports.Import(path)))
	}
	return packages, imports
}

// exportedAPI returns a description of each item in the public API, and the targets of type
// aliases.
func exportedAPI(t *testing.T) (all map[string]bool, aliases map[string]string) {
	t.Helper()
	all, aliases = map[string]bool{}, map[string]string{}
	for _, pkg := range publicPackages(t) {
		for _, name := range pkg.Scope().Names() {
			if object := pkg.Scope().Lookup(name); object.Exported() {
				for _, line := range describe(object) {
					all[line] = true
				}
				if alias, ok := object.Type().(*types.Alias); ok {
					aliases[relativePath(pkg.Path())+"."+name] = typeString(types.Unalias(alias))
				}
			}
		}
	}
	return all, aliases
}

// isReleased reports whether pkg belongs to the public API.
func isReleased(pkg string) bool {
	rest, ours := strings.CutPrefix(pkg, module)
	top, _, _ := strings.Cut(strings.TrimPrefix(rest, "/"), "/")
	return ours && !isInternal(pkg) && (rest == "/test/embedded" || !slices.Contains([]string{"cmd", "examples", "test", "tools"}, top))
}

func isInternal(pkg string) bool { return strings.Contains(pkg+"/", "/internal/") }

// relativePath returns a package's path relative to the module.
func relativePath(pkg string) string {
	return cmp.Or(strings.TrimPrefix(strings.TrimPrefix(pkg, module), "/"), "onelease")
}

// describe returns a line "NAME: TYPE" for an object and, for a type, one for each exported field
// and method.
func describe(o types.Object) (lines []string) {
	name := relativePath(o.Pkg().Path()) + "." + o.Name()
	if _, isType := o.(*types.TypeName); !isType {
		return []string{name + ": " + strings.ToLower(strings.TrimPrefix(fmt.Sprintf("%T ", o), "*types.")) + typeString(o.Type())}
	}
	t := types.Unalias(o.Type())
	switch under := t.Underlying().(type) {
	case *types.Struct:
		lines = append(lines, name+": struct")
		for i := range under.NumFields() {
			if f := under.Field(i); f.Exported() {
				lines = append(lines, name+"."+f.Name()+": "+typeString(f.Type())+encodingTags(under.Tag(i)))
			}
		}
	case *types.Interface:
		return append(lines, describeInterface(name, under)...)
	default:
		lines = append(lines, name+": "+typeString(under))
	}
	values := types.NewMethodSet(t)
	for method := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		if m := method.Obj(); m.Exported() {
			receiver := "*"
			if values.Lookup(m.Pkg(), m.Name()) != nil {
				receiver = ""
			}
			lines = append(lines, name+"."+m.Name()+": "+receiver+"method "+typeString(m.Type()))
		}
	}
	return lines
}

// describeInterface describes an interface's methods. If other programs can implement it, one line
// also lists all methods, because adding a method would break them.
func describeInterface(name string, i *types.Interface) (lines []string) {
	open := !strings.HasSuffix(path.Dir(name)+strings.Split(path.Base(name), ".")[0], "pb") // generated gRPC interfaces may grow
	var methods []string
	for m := range i.Methods() {
		open = open && m.Exported()
		if m.Exported() {
			methods = append(methods, m.Name())
			lines = append(lines, name+"."+m.Name()+": method "+typeString(m.Type()))
		}
	}
	if open {
		return append(lines, name+": interface of "+strings.Join(methods, " "))
	}
	return append(lines, name+": interface")
}

// encodingTags returns the parts of a field's tag that determine how it is stored or sent.
func encodingTags(tag string) (text string) {
	for _, key := range []string{"json", "toml", "protobuf"} {
		if value := reflect.StructTag(tag).Get(key); value != "" {
			text += " " + key + "=" + value
		}
	}
	return text
}

// typeString formats a type without parameter names, which may change.
func typeString(t types.Type) string {
	list := func(tuple *types.Tuple) (all []string) {
		for v := range tuple.Variables() {
			all = append(all, typeString(v.Type()))
		}
		return all
	}
	if i, ok := types.Unalias(t).(*types.Interface); ok && i.Empty() {
		return "any" // Go 1.27 prints interface{}
	}
	switch t := types.Unalias(t).(type) {
	case *types.Pointer:
		return "*" + typeString(t.Elem())
	case *types.Slice:
		return "[]" + typeString(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), typeString(t.Elem()))
	case *types.Map:
		return "map[" + typeString(t.Key()) + "]" + typeString(t.Elem())
	case *types.Chan:
		return [...]string{"chan ", "chan<- ", "<-chan "}[t.Dir()] + typeString(t.Elem())
	case *types.Signature:
		variadic := ""
		if t.Variadic() {
			variadic = "..."
		}
		return "func(" + strings.Join(list(t.Params()), ", ") + variadic + ") (" + strings.Join(list(t.Results()), ", ") + ")"
	default:
		return types.TypeString(t, func(p *types.Package) string { return relativePath(p.Path()) })
	}
}

// These types were comparable in release 0.3. apidiff does not check them, because they were
// aliases in that release.
var (
	_ map[onelease.Visitors]bool
	_ map[onelease.Backend]bool
	_ map[onelease.RouterStatus]bool
)
