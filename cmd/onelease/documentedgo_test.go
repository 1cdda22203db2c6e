package main

import (
	"fmt"
	"go/types"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/programs"
)

// This file has the part of TestDocumented that describes Go names.

// addGoNames adds the exported names of the packages that have documented ones.
func (inv inventory) addGoNames(t *testing.T, documented inventory) {
	t.Helper()
	dirs := map[string]string{} // by import path
	for _, name := range documented.names("go ") {
		dir, _, _ := strings.Cut(name, ".")
		dirs[importPathOf(dir)] = dir
	}

	imports := programs.Importer(t, slices.Collect(maps.Keys(dirs)))
	for importPath, dir := range dirs {
		pkg, err := imports.Import(importPath)
		if err != nil {
			t.Errorf("import %s: %v", importPath, err)
			continue
		}
		for _, name := range pkg.Scope().Names() {
			if object := pkg.Scope().Lookup(name); object.Exported() {
				inv.addObject("go "+dir+"."+name, object)
			}
		}
	}
}

// importPathOf returns the import path of a package in the list, which calls the root package "onelease".
func importPathOf(dir string) string {
	const module = "github.com/onelease/onelease"
	if dir == "onelease" {
		return module
	}
	return path.Join(module, dir)
}

func (inv inventory) addObject(name string, object types.Object) {
	switch object.(type) {
	case *types.Const:
		inv[name] = "const " + typeString(object.Type())
	case *types.Var:
		inv[name] = "var " + typeString(object.Type())
	case *types.Func:
		inv[name] = typeString(object.Type())
	case *types.TypeName:
		inv.addType(name, types.Unalias(object.Type()))
	}
}

// addType adds a type with its fields and methods. An alias has those of its target.
func (inv inventory) addType(name string, t types.Type) {
	switch underlying := t.Underlying().(type) {
	case *types.Interface:
		inv[name] = describeInterface(underlying)
	case *types.Struct:
		inv[name] = "struct"
		for field := range underlying.Fields() {
			if field.Exported() {
				inv[name+"."+field.Name()] = typeString(field.Type())
			}
		}
	default:
		inv[name] = typeString(underlying)
	}

	// The methods of a value are also those of its pointer, so they come last.
	inv.addMethods(name, types.NewPointer(t), "pointer method ")
	inv.addMethods(name, t, "method ")
}

func (inv inventory) addMethods(name string, receiver types.Type, kind string) {
	for selection := range types.NewMethodSet(receiver).Methods() {
		if method := selection.Obj(); method.Exported() {
			inv[name+"."+method.Name()] = kind + typeString(method.Type())
		}
	}
}

// describeInterface lists all methods of an interface that programs can implement, because a further one would break them.
func describeInterface(i *types.Interface) string {
	var methods []string
	for method := range i.Methods() {
		if !method.Exported() {
			return "sealed interface"
		}
		methods = append(methods, method.Name()+strings.TrimPrefix(typeString(method.Type()), "func"))
	}
	return "interface{ " + strings.Join(methods, "; ") + " }"
}

// typeString formats a type without what may change unnoticed by a program: aliases, and the names of parameters.
// It omits packages' paths, which the lines of their own names check.
func typeString(t types.Type) string {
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
	case *types.Signature:
		return signatureString(t)
	default:
		return types.TypeString(t, (*types.Package).Name)
	}
}

func signatureString(s *types.Signature) string {
	params := typeStrings(s.Params())
	if last := len(params) - 1; s.Variadic() {
		params[last] = "..." + strings.TrimPrefix(params[last], "[]")
	}
	text := "func(" + strings.Join(params, ", ") + ")"

	switch results := typeStrings(s.Results()); len(results) {
	case 0:
		return text
	case 1:
		return text + " " + results[0]
	default:
		return text + " (" + strings.Join(results, ", ") + ")"
	}
}

func typeStrings(tuple *types.Tuple) (all []string) {
	for v := range tuple.Variables() {
		all = append(all, typeString(v.Type()))
	}
	return all
}
