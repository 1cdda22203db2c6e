package testkit

import (
	"fmt"
	"reflect"
	"strings"
)

// Field formats the value at a dotted path of field names and map keys within v. The fields may be
// unexported, and nothing else may write to them. A map's key ends the path, so it may contain dots.
func Field(v any, path string) string {
	value := reflect.ValueOf(v)
	for path != "" {
		value = reflect.Indirect(value)
		if value.Kind() == reflect.Map {
			return fmt.Sprint(value.MapIndex(reflect.ValueOf(path)))
		}
		var name string
		name, path, _ = strings.Cut(path, ".")
		value = value.FieldByName(name)
	}
	return fmt.Sprint(value)
}
