// Package mirror converts between types that two packages declare with the same fields.
//
// A Go conversion works only if all fields have identical types. Copy also converts fields whose
// types are themselves mirrors of each other. Use a Go conversion wherever it compiles.
//
//	routers := mirror.Copy[[]assembly.Router](config.Routers)
package mirror

import (
	"fmt"
	"reflect"
)

// Copy converts from to the type To. Values that Go can convert are shared, as by an assignment;
// other structs, pointers and slices are copied. Copy panics if the types are not mirrors of each
// other, regardless of the value, so any test that reaches the call detects a missing field.
func Copy[To, From any](from From) (to To) {
	set(reflect.ValueOf(&to).Elem(), reflect.ValueOf(&from).Elem())
	return to
}

func set(to, from reflect.Value) {
	switch t, kind := to.Type(), from.Kind(); {
	case t.Kind() != kind:
		panic(fmt.Sprintf("mirror: %v is not a mirror of %v", t, from.Type()))
	case from.CanConvert(t):
		to.Set(from.Convert(t))
	case kind == reflect.Struct && t.NumField() == from.NumField():
		for i := range t.NumField() {
			if name := from.Type().Field(i).Name; name != t.Field(i).Name {
				panic(fmt.Sprintf("mirror: %v lacks the field %s of %v", t, name, from.Type()))
			}
			set(to.Field(i), from.Field(i))
		}
	case kind != reflect.Pointer && kind != reflect.Slice:
		panic(fmt.Sprintf("mirror: %v is not a mirror of %v", t, from.Type()))
	case from.IsNil():
		set(reflect.New(t.Elem()).Elem(), reflect.Zero(from.Type().Elem())) // only checks the types
	case kind == reflect.Pointer:
		to.Set(reflect.New(t.Elem()))
		set(to.Elem(), from.Elem())
	default:
		to.Set(reflect.MakeSlice(t, from.Len(), from.Len()))
		for i := range from.Len() {
			set(to.Index(i), from.Index(i))
		}
	}
}
