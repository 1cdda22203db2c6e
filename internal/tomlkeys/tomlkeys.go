// Package tomlkeys describes the keys of a configuration from the tags of its struct, for flags, examples and
// reloads. Package tomlconf reads the files.
//
//	fmt.Print(tomlkeys.Example(tomlkeys.Keys(config)))
package tomlkeys

import (
	"cmp"
	"encoding"
	"fmt"
	"reflect"
	"strings"

	"github.com/onelease/onelease/internal/tomlconf"
)

// A Key describes a key of a role's file, as defined by the tags of a struct field:
//
//	Listen []string `toml:"listen" value:"host:port" default:"127.0.0.1:7656" comment:"where clients connect"`
//
// The example files, the reference in docs/ and the commands' flags are all generated from Keys.
type Key struct {
	Name string
	// Flag is the name of the corresponding flag. It is Name unless the tag "flag" is set. "-"
	// means that there is no flag.
	Flag string
	// Value is the kind of value: a word such as file or host:port.
	Value string
	// Default is the value if the key is omitted, and Example is a value to show instead. Both are
	// in TOML syntax, or empty if there is none.
	Default, Example string
	// Comment describes the key.
	Comment string
	// Shown means that the key is required, so an example file does not comment it out.
	Shown bool
	// Reload means that SIGHUP applies a change of the value, or of the file that it names.
	Reload bool
	// Type is the field's type. If the field is a list of tables, Table holds their keys.
	Type  reflect.Type
	Table []Key
}

// Keys returns the keys of a struct, or of a pointer to one, in field order. They include the keys
// of embedded structs.
func Keys(config any) []Key { return keys(reflect.TypeOf(config)) }

func keys(t reflect.Type) (all []Key) {
	for name, field := range tomlconf.Fields(t) {
		if field.Type == reflect.TypeFor[tomlconf.Retired]() {
			continue
		}
		tag := field.Tag
		key := Key{
			Name:    name,
			Flag:    tag.Get("flag"),
			Value:   tag.Get("value"),
			Comment: tag.Get("comment"),
			Shown:   tag.Get("shown") != "",
			Reload:  tag.Get("reload") != "",
			Type:    field.Type,
		}
		if field.Type.Kind() == reflect.Pointer { // it distinguishes an omitted key from a zero value
			key.Type = field.Type.Elem()
		}
		key.Default = tomlValue(field.Type, tag.Get("default"))
		key.Example = tomlValue(field.Type, tag.Get("example"))
		key.Flag = cmp.Or(key.Flag, name)
		if tomlconf.IsTables(field.Type) {
			key.Table = keys(field.Type)
		}
		all = append(all, key)
	}
	return all
}

// Field returns the field of a struct that has the key.
func Field(v reflect.Value, key string) reflect.Value {
	for name, field := range tomlconf.Fields(v.Type()) {
		if name == key {
			return v.FieldByIndex(field.Index)
		}
	}
	panic("no key " + key)
}

// Inherit gives each key that is zero in the struct *to the value that it has in from.
func Inherit[T any](to *T, from T) {
	for _, key := range Keys(to) {
		if field := Field(reflect.ValueOf(to).Elem(), key.Name); field.IsZero() {
			field.Set(Field(reflect.ValueOf(from), key.Name))
		}
	}
}

// Changed lists the keys that differ between two structs and that a reload does not apply. If an
// array of tables differs in length, Changed lists the name of the array.
func Changed(keys []Key, prev, next reflect.Value) (names []string) {
	for _, key := range keys {
		a, b := Field(prev, key.Name), Field(next, key.Name)
		switch {
		case key.Reload || reflect.DeepEqual(a.Interface(), b.Interface()):
		case key.Table == nil || a.Len() != b.Len():
			names = append(names, key.Name)
		default:
			for i := range a.Len() {
				for _, name := range Changed(key.Table, a.Index(i), b.Index(i)) {
					names = append(names, key.Name+"."+name)
				}
			}
		}
	}
	return names
}

// tomlValue converts the text of a tag to a TOML value.
func tomlValue(t reflect.Type, text string) string {
	_, isText := reflect.New(t).Interface().(encoding.TextUnmarshaler)
	switch {
	case text == "":
		return ""
	case isText || t.Kind() == reflect.String:
		return fmt.Sprintf("%q", text)
	case t.Kind() == reflect.Slice:
		return `["` + strings.ReplaceAll(text, ",", `", "`) + `"]`
	}
	return text
}

// Kind describes the key's type: text, list, number, true or false, table or tables.
func (k *Key) Kind() string {
	_, isText := reflect.New(k.Type).Interface().(encoding.TextUnmarshaler)
	switch kind := k.Type.Kind(); {
	case k.Table != nil:
		return "tables"
	case kind == reflect.Slice:
		return "list"
	case kind == reflect.Map:
		return "table"
	case kind == reflect.Bool:
		return "true or false"
	case isText || kind == reflect.String:
		return "text"
	}
	return "number"
}

// zeroValue returns the zero value of the key's kind, for an example that has no better one.
func (k *Key) zeroValue() string {
	switch k.Kind() {
	case "list":
		return "[]"
	case "table":
		return "{}"
	case "text":
		return `""`
	case "number":
		return "0"
	}
	return "false"
}

// commentWidth is the maximum length of an example's comment lines, in characters.
const commentWidth = 96

// Example returns a document with all keys, each with its comment. Optional keys are commented out,
// with their default or an example.
func Example(all []Key) string { return example(all, "", "\n") }

// example formats the keys of the table with that prefix, with gap before each.
func example(all []Key, prefix, gap string) string {
	var b strings.Builder
	for _, k := range all {
		if k.Table == nil {
			b.WriteString(gap + exampleLine(&k))
		}
	}
	for _, k := range all {
		if k.Table != nil {
			b.WriteString(gap + exampleTable(&k, prefix+k.Name))
		}
	}
	return b.String()
}

// exampleTable formats a list of tables. Its lines are commented out if it is optional.
func exampleTable(k *Key, name string) string {
	text := comment(k.Comment) + "[[" + name + "]]\n" + example(k.Table, name+".", "")
	if k.Shown {
		return text
	}
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "#") {
			b.WriteByte('#')
		}
		b.WriteString(line)
	}
	return b.String()
}

func exampleLine(k *Key) string {
	value, note := k.Default, "default"
	if value == "" {
		value, note = k.Example, "example"
	}
	if value == "" {
		value, note = k.zeroValue(), "default"
	}
	text := k.Comment
	if note == "example" && !k.Shown && !strings.Contains(text, "default") {
		text += "; not set by default"
	}
	if k.Reload {
		text += "; read again on SIGHUP"
	}
	line := fmt.Sprintf("%s = %s\n", k.Name, value)
	if !k.Shown {
		line = "#" + line
	}
	return comment(text) + line
}

// comment formats text as wrapped TOML comment lines.
func comment(text string) string {
	var b strings.Builder
	line := "#"
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > commentWidth {
			b.WriteString(line + "\n")
			line = "#"
		}
		line += " " + word
	}
	return b.String() + line + "\n"
}
