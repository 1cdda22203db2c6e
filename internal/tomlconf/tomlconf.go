// Package tomlconf reads configurations in TOML. An unknown key is an error that names the line and
// the key that was probably meant.
package tomlconf

import (
	"bytes"
	"encoding"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/onelease/onelease/internal/userfile"
)

// Decode decodes a document into a pointer to a struct. Fields whose keys are not in the document
// are unchanged. A non-nil error is Problems.
func Decode(text []byte, into any) error {
	_, err := Read(text, into)
	return err
}

// DecodeMerged is like Decode, for a result of MergeText. Its Problems have no lines, since the user has not
// written that text.
func DecodeMerged(text string, into any) error {
	err := Decode([]byte(text), into)
	problems, _ := errors.AsType[Problems](err)
	for _, p := range problems {
		p.Line = 0
	}
	return err
}

// Read is like Decode, but also returns the lines of the keys.
func Read(text []byte, into any) (*Document, error) {
	t := reflect.TypeOf(into)
	text, err := textOf(text)
	if err != nil {
		return new(Document), err
	}
	d := indexOf(text)
	if found := d.manyUnknownKeys(t); found != nil {
		return d, found
	}

	err = toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(into)
	var unknown *toml.StrictMissingError
	if err != nil && !errors.As(err, &unknown) {
		return d, Problems{d.problemOf(err, text, t)}
	}
	var found Problems
	if unknown != nil {
		for i := range unknown.Errors {
			line, _ := unknown.Errors[i].Position()
			found = append(found, unknownKey(line, d.keyOf(&unknown.Errors[i], text), t))
		}
	}
	if found = append(found, d.checkAmbiguous(t)...); len(found) > 0 {
		slices.SortStableFunc(found, func(a, b *Problem) int { return a.Line - b.Line })
		return d, found.shorten(len(found))
	}
	keepZeros(text, into)
	d.placeRetired(reflect.Indirect(reflect.ValueOf(into)), nil)
	return d, nil
}

// textOf decodes the text of a document, in whichever encoding an editor saved it. A non-nil error
// is Problems.
func textOf(text []byte) ([]byte, error) {
	text = userfile.Text(text)
	if line, err := userfile.CheckText(text); err != nil {
		return nil, Problems{{Line: line, Err: err}}
	}
	return text, nil
}

// A Refuser is a configuration that explains why it lacks a key that a similar one has.
type Refuser interface {
	// Refusal returns the explanation for a top-level key, or nil. It is called on the zero value.
	Refusal(key string) error
}

func refusalOf(t reflect.Type, key string) error {
	if r, ok := reflect.New(element(t)).Interface().(Refuser); ok {
		return r.Refusal(key)
	}
	return nil
}

func unknownKey(line int, key []string, t reflect.Type) *Problem {
	last := key[len(key)-1]
	known := keysOf(t, key[:len(key)-1])
	err := fmt.Errorf("unknown key %q", strings.Join(key, "."))
	near := nearest(last, known)
	refusal := refusalOf(t, strings.Join(key, "."))
	table, isMisplaced := enclosingTableOf(t, key)
	switch {
	case refusal != nil:
		err = fmt.Errorf("%w: %w", err, refusal)
	case isMisplaced:
		err = fmt.Errorf("%w: %s", err, MoveAdvice(table...))
	case isSecret(last):
		err = fmt.Errorf("%w: a secret does not belong here, where backups and other users can read it; put it into a file that only its owner may read%s", err, fileFor(last, known))
	case near != "":
		err = fmt.Errorf("%w: did you mean %q?", err, near)
	case len(known) > 0:
		err = fmt.Errorf("%w: the keys are %s", err, strings.Join(known, ", "))
	default:
		err = fmt.Errorf("%w: remove it, there are no settings here", err)
	}
	return &Problem{Line: line, Key: strings.Join(key, "."), Err: err}
}

// enclosingTableOf returns the innermost table around an unknown key's table that has a key of that name.
func enclosingTableOf(t reflect.Type, key []string) (table []string, found bool) {
	name := strings.ToLower(key[len(key)-1])
	for depth := len(key) - 2; depth >= 0; depth-- {
		table := key[:depth]
		if slices.Contains(keysOf(t, table), name) && !IsTables(typeAt(t, append(slices.Clone(table), name))) {
			return table, true
		}
	}
	return nil, false
}

// MoveAdvice says where to move a key that belongs to a list of tables, or to the top level if table is empty.
// TOML gives each key to the last header above it.
func MoveAdvice(table ...string) string {
	if len(table) == 0 {
		return "move it up to the top of the file, above the first table"
	}
	return fmt.Sprintf("move it up, directly below [[%s]]", strings.Join(table, "."))
}

// isSecret reports whether a key would have a secret as its value.
func isSecret(key string) bool {
	key = strings.ToLower(key)
	if key == "private" { // unlike private-key, it is a switch
		return false
	}
	for _, end := range []string{"file", "fd"} {
		if strings.HasSuffix(key, end) {
			return false
		}
	}
	for _, word := range []string{"password", "passphrase", "secret", "token", "private"} {
		if strings.Contains(key, word) {
			return true
		}
	}
	return false
}

// fileFor returns a hint that names the key through which the secret can be given as a file. It
// returns "" if there is no such key.
func fileFor(key string, known []string) string {
	for _, name := range append([]string{strings.ToLower(key) + "-file"}, known...) {
		matches := strings.HasSuffix(name, "password-file") || strings.HasSuffix(name, "passphrase-file") || strings.HasPrefix(name, strings.ToLower(key))
		if matches && slices.Contains(known, name) {
			return fmt.Sprintf(", and name that file with %q", name)
		}
	}
	return ""
}

// keysOf returns the keys of the table at path, in the order of the struct's fields.
func keysOf(t reflect.Type, path []string) []string {
	t = element(t)
	if t.Kind() != reflect.Struct {
		return nil
	}
	var keys []string
	for _, field := range visibleFields(t) {
		name := nameOf(field)
		switch {
		case name == "" || field.Type == retiredType:
		case len(path) == 0:
			keys = append(keys, name)
		case name == path[0]:
			return keysOf(field.Type, path[1:])
		}
	}
	return keys
}

// nameOf returns the key of a field, or "" if it has none.
func nameOf(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("toml"), ",")
	if name == "-" {
		return ""
	}
	return name
}

// element returns the element type of a pointer or list.
func element(t reflect.Type) reflect.Type {
	text := reflect.TypeFor[encoding.TextUnmarshaler]()
	for (t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice) && !t.Implements(text) {
		t = t.Elem()
	}
	return t
}

// nearest returns the known word that is most similar to key, or "" if none is close.
func nearest(key string, known []string) string {
	best, minDist := "", max(1, len(key)/3)+1
	for _, word := range known {
		if d := distance(strings.ToLower(key), word); d < minDist {
			best, minDist = word, d
		}
	}
	return best
}

// distance returns the number of insertions, deletions, substitutions and adjacent transpositions
// that turn a into b.
func distance(a, b string) int {
	var before, above, row []int // the last three rows of the table; row is for a[:i]
	for i := range len(a) + 1 {
		before, above, row = above, row, make([]int, len(b)+1)
		for j := range row {
			switch {
			case i == 0 || j == 0:
				row[j] = i + j
				continue
			case a[i-1] == b[j-1]:
				row[j] = above[j-1]
			default:
				row[j] = 1 + min(above[j-1], above[j], row[j-1])
			}
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], 1+before[j-2])
			}
		}
	}
	return row[len(b)]
}

// A Table is a decoded document with arbitrary keys.
type Table = map[string]any

// ParseTable parses a document.
func ParseTable(text string) (Table, error) {
	table := Table{}
	plain, err := textOf([]byte(text))
	if err != nil {
		return table, err
	}
	return table, syntaxError(toml.Unmarshal(plain, &table), string(plain))
}

// ParseLowerCase is like ParseTable, but puts the top-level keys into lower case. Of several spellings the last
// counts, as when the document is decoded into a struct.
func ParseLowerCase(text string) (Table, error) {
	written, err := ParseTable(text)
	if err != nil {
		return written, err
	}

	table := Table{}
	d := indexOf(userfile.Text([]byte(text)))
	for _, path := range d.order {
		key := d.positions[path].path[0]
		table[strings.ToLower(key)] = written[key]
	}
	return table, nil
}

// syntaxError converts a decoder error to Problems.
func syntaxError(err error, text string) error {
	if err == nil {
		return nil
	}
	return Problems{new(Document).problemOf(err, []byte(text), reflect.TypeFor[Table]())}
}

// errValue explains the syntax of an assignment.
var errValue = errors.New(`want key=value, a value as in TOML: 80, true, "text" in quotes, ["a", "b"]`)

// ParseAssignment parses "key=value", where the value has TOML syntax. A key with dots is a key in
// a table.
func ParseAssignment(text string) (Table, error) {
	key, value, found := strings.Cut(text, "=")
	if !found || strings.TrimSpace(key) == "" {
		return nil, fmt.Errorf("%q: %w", text, errValue)
	}
	table := Table{}
	if err := toml.Unmarshal([]byte(key+" = "+value), &table); err != nil || len(table) != 1 {
		return nil, fmt.Errorf("%q: %w", text, errValue)
	}
	return table, nil
}

// Merge returns a copy of table with the values of override added. Tables that are in both are
// merged.
func Merge(table, override Table) Table {
	merged := maps.Clone(table)
	if merged == nil {
		merged = Table{}
	}
	for key, value := range override {
		inner, isTable := value.(Table)
		old, wasTable := merged[key].(Table)
		if isTable && wasTable {
			value = Merge(old, inner)
		}
		merged[key] = value
	}
	return merged
}

// MergeText is like Merge for the text of a document. If override is empty the text is returned
// unchanged, including its comments.
func MergeText(text string, override Table) (string, error) {
	if len(override) == 0 {
		return text, nil
	}
	table, err := ParseTable(text)
	if err != nil {
		return "", err
	}
	merged, err := toml.Marshal(Merge(table, override))
	return string(merged), err
}
