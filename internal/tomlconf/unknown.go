package tomlconf

import (
	"reflect"
	"strconv"
	"strings"

	"github.com/onelease/onelease/internal/userfile"
)

// manyUnknownKeys returns the problems of a document that has more unknown keys than are listed, and otherwise nil.
// The decoder must not see such a document, since it takes quadratic time and memory to describe them all.
func (d *Document) manyUnknownKeys(t reflect.Type) (found Problems) {
	total := 0
	skipped := "" // the prefix of the last unknown key's content, which the decoder skips
	for _, joined := range d.order {
		if skipped != "" && strings.HasPrefix(joined, skipped) {
			continue
		}
		p := d.positions[joined]
		key := unknownKeyOf(t, p.path)
		if key == nil {
			continue
		}

		skipped = join([]string{joined, ""})
		total++
		if total <= userfile.MaxProblems {
			found = append(found, unknownKey(p.line, key, t))
		}
	}

	if total <= userfile.MaxProblems {
		return nil
	}
	return found.shorten(total)
}

// unknownKeyOf returns path without the indexes of lists, if it leads to a struct that has no such field.
// It returns nil wherever the decoder might accept the key.
func unknownKeyOf(t reflect.Type, path []string) (key []string) {
	for i, name := range path {
		if _, err := strconv.Atoi(name); err == nil && t.Kind() == reflect.Slice {
			t = t.Elem()
			continue
		}

		t = element(t)
		if t.Kind() != reflect.Struct {
			return nil
		}
		t = fieldType(t, name)
		if t == nil {
			return append(key, path[i:]...)
		}
		key = append(key, name)
	}
	return nil
}

// fieldType returns the type of the field that a key can set, or nil. Like the decoder, it ignores case.
func fieldType(t reflect.Type, key string) (found reflect.Type) {
	for _, field := range visibleFields(t) {
		switch name := nameOf(field); {
		case name == key:
			return field.Type
		case strings.EqualFold(name, key), name == "" && strings.EqualFold(field.Name, key):
			found = field.Type
		}
	}
	return found
}
