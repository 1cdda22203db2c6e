package tomlconf

import (
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// A Retired is the text of a key that only stored documents may have. Any other is to be refused with the
// replacement, so Read records where the key is. Keys omits it, and so do the examples and the reference.
type Retired struct {
	Value string
	// Line is 1-based, or 0 if the value is not from a document.
	Line int
	// Inline means that the key is in an inline table.
	Inline bool
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Retired) UnmarshalText(text []byte) error {
	r.Value = string(text)
	return nil
}

var retiredType = reflect.TypeFor[Retired]()

// placeRetired completes each Retired that has a value in the struct v, whose key is path.
func (d *Document) placeRetired(v reflect.Value, path []string) {
	if v.Kind() != reflect.Struct {
		return
	}
	for _, sf := range visibleFields(v.Type()) {
		name := nameOf(sf)
		switch {
		case name == "":
		case IsTables(sf.Type):
			tables := v.FieldByIndex(sf.Index)
			for n := range tables.Len() {
				d.placeRetired(tables.Index(n), slices.Concat(path, []string{name, strconv.Itoa(n)}))
			}
		case sf.Type == retiredType && !v.FieldByIndex(sf.Index).IsZero():
			p := d.find(slices.Concat(path, []string{name}))
			r := v.FieldByIndex(sf.Index).Addr().Interface().(*Retired)
			r.Line = p.line
			r.Inline = p.inline != 0
		}
	}
}

// find returns the position of a key, or the zero value. Like the decoder, it ignores case.
func (d *Document) find(path []string) position {
	want := join(path)
	for _, key := range d.order {
		if strings.EqualFold(key, want) {
			return d.positions[key]
		}
	}
	return position{}
}

// HasInlineList reports whether a top-level key has the form key = [...], which no [[key]] may follow. d may be nil.
func (d *Document) HasInlineList(key string) bool {
	return d != nil && d.find([]string{key}).kind == unstable.Array
}
