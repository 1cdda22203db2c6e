package tomlconf

import (
	"iter"
	"reflect"
	"sync"
)

// fieldsByType holds a []reflect.StructField for each reflect.Type.
var fieldsByType sync.Map

// visibleFields is a cached reflect.VisibleFields, which each key of each command would otherwise call. The result
// must not be changed.
func visibleFields(t reflect.Type) []reflect.StructField {
	fields, ok := fieldsByType.Load(t)
	if !ok {
		fields, _ = fieldsByType.LoadOrStore(t, reflect.VisibleFields(t))
	}
	return fields.([]reflect.StructField)
}

// Fields returns the key and the field of all that a table can set in t. That is a struct, or a pointer to one or a list of them.
func Fields(t reflect.Type) iter.Seq2[string, reflect.StructField] {
	return func(yield func(string, reflect.StructField) bool) {
		for _, field := range visibleFields(element(t)) {
			name := nameOf(field)
			if name != "" && !yield(name, field) {
				return
			}
		}
	}
}
