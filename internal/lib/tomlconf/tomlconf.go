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

	"github.com/onelease/onelease/internal/lib/userfile"
)

// Decode reads a document into a pointer to a struct. Fields whose keys are not in the document
// stay as they are. An error is Problems.
func Decode(text []byte, into any) error {
	_, err := Read(text, into)
	return err
}

// Read is Decode, and returns the lines of the keys as well.
func Read(text []byte, into any) (*Document, error) {
	t := reflect.TypeOf(into)
	text, err := textOf(text)
	if err != nil {
		return new(Document), err
	}
	d := indexOf(text)
	err = toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(into)
	var unknown *toml.StrictMissingError
	if err != nil && !errors.As(err, &unknown) {
		return d, Problems{problemOf(err, text, t)}
	}
	var found Problems
	if unknown != nil {
		for i := range unknown.Errors {
			found = append(found, unknownKey(&unknown.Errors[i], t))
		}
	}
	if found = append(found, d.checkAmbiguous(t)...); len(found) > 0 {
		slices.SortStableFunc(found, func(a, b *Problem) int { return a.Line - b.Line })
		return d, found
	}
	keepZeros(text, into)
	return d, nil
}

// textOf decodes the text of a document, however an editor has saved it. An error is Problems.
func textOf(text []byte) ([]byte, error) {
	text = userfile.Text(text)
	if line, err := userfile.CheckText(text); err != nil {
		return nil, Problems{{Line: line, Err: err}}
	}
	return text, nil
}

func unknownKey(at *toml.DecodeError, t reflect.Type) *Problem {
	line, _ := at.Position()
	key := at.Key()
	last := key[len(key)-1]
	known := keysOf(t, key[:len(key)-1])
	err := fmt.Errorf("unknown key %q", strings.Join(key, "."))
	near := nearest(last, known)
	switch {
	case isSecret(last):
		err = fmt.Errorf("%w: a secret does not belong here, where backups and other users get it; put it into a file that only its owner may read%s", err, fileFor(last, known))
	case near != "":
		err = fmt.Errorf("%w: did you mean %q?", err, near)
	case len(known) > 0:
		err = fmt.Errorf("%w: the keys are %s", err, strings.Join(known, ", "))
	default:
		err = fmt.Errorf("%w: leave it out, there are no settings here", err)
	}
	return &Problem{Line: line, Key: strings.Join(key, "."), Err: err}
}

// isSecret reports whether a key would have a secret as its value.
func isSecret(key string) bool {
	key = strings.ToLower(key)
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

// fileFor names the key of the file that a secret belongs into.
func fileFor(key string, known []string) string {
	for _, name := range append([]string{strings.ToLower(key) + "-file"}, known...) {
		isOne := strings.HasSuffix(name, "password-file") || strings.HasSuffix(name, "passphrase-file") || strings.HasPrefix(name, strings.ToLower(key))
		if isOne && slices.Contains(known, name) {
			return fmt.Sprintf(", and name that by %q", name)
		}
	}
	return ""
}

// keysOf are the keys of the table at path, in the order of the struct's fields.
func keysOf(t reflect.Type, path []string) []string {
	t = element(t)
	if t.Kind() != reflect.Struct {
		return nil
	}
	var keys []string
	for _, field := range reflect.VisibleFields(t) {
		name := nameOf(field)
		switch {
		case name == "":
		case len(path) == 0:
			keys = append(keys, name)
		case name == path[0]:
			return keysOf(field.Type, path[1:])
		}
	}
	return keys
}

// nameOf is the key of a field, "" if it has none.
func nameOf(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("toml"), ",")
	if name == "-" {
		return ""
	}
	return name
}

// element is the type that a pointer or list leads to.
func element(t reflect.Type) reflect.Type {
	text := reflect.TypeFor[encoding.TextUnmarshaler]()
	for (t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice) && !t.Implements(text) {
		t = t.Elem()
	}
	return t
}

// nearest is the known word that key is most like, "" if it is like none.
func nearest(key string, known []string) string {
	best, least := "", max(1, len(key)/3)+1
	for _, word := range known {
		if d := distance(strings.ToLower(key), word); d < least {
			best, least = word, d
		}
	}
	return best
}

// distance is the number of letters to insert, delete, replace or swap with the next one to turn a
// into b.
func distance(a, b string) int {
	var before, above, row []int // lines of the table; row is the one of a[:i]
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

// A Table is a document as it is, of any keys.
type Table = map[string]any

// ParseTable reads a document.
func ParseTable(text string) (Table, error) {
	table := Table{}
	plain, err := textOf([]byte(text))
	if err != nil {
		return table, err
	}
	return table, syntax(toml.Unmarshal(plain, &table), string(plain))
}

// syntax makes Problems of an error of the decoder.
func syntax(err error, text string) error {
	if err == nil {
		return nil
	}
	return Problems{problemOf(err, []byte(text), reflect.TypeFor[Table]())}
}

// errValue says how a value is written.
var errValue = errors.New(`want key=value, a value as in TOML: 80, true, "text" in quotes, ["a", "b"]`)

// ParseAssignment reads "key=value" with a value as in TOML; a key with dots is one in a
// table.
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

// Merge puts the values of over into a copy of table, and merges tables that are in both.
func Merge(table, over Table) Table {
	merged := maps.Clone(table)
	if merged == nil {
		merged = Table{}
	}
	for key, value := range over {
		inner, isTable := value.(Table)
		old, wasTable := merged[key].(Table)
		if isTable && wasTable {
			value = Merge(old, inner)
		}
		merged[key] = value
	}
	return merged
}

// MergeText is Merge for the text of a document. If over is empty the text stays as it is,
// comments and all.
func MergeText(text string, over Table) (string, error) {
	if len(over) == 0 {
		return text, nil
	}
	table, err := ParseTable(text)
	if err != nil {
		return "", err
	}
	merged, err := toml.Marshal(Merge(table, over))
	return string(merged), err
}
