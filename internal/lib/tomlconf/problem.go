package tomlconf

import (
	"cmp"
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/onelease/onelease/internal/lib/userfile"
)

// A Problem is a mistake in a document.
type Problem struct {
	// Line is the line of the mistake, from 1. It is 0 for a missing key.
	Line int
	// Key is that of the value, with dots between tables; "" if there is none.
	Key string
	// Err names the mistake and the cure.
	Err error
}

// Error is the line, the key and the rest.
func (p *Problem) Error() string {
	text := p.Err.Error()
	if last := p.Key[strings.LastIndexByte(p.Key, '.')+1:]; !strings.Contains(text, last) {
		text = p.Key + ": " + text
	}
	if p.Line == 0 {
		return text
	}
	return fmt.Sprintf("line %d: %s", p.Line, text)
}

func (p *Problem) Unwrap() error { return p.Err }

// Problems are all mistakes in a document, one at least.
type Problems []*Problem

// Error is the first of them, and how many more there are.
func (p Problems) Error() string {
	if len(p) == 1 {
		return p[0].Error()
	}
	return fmt.Sprintf("%v (and %d more)", p[0], len(p)-1)
}

func (p Problems) Unwrap() (errs []error) {
	for _, each := range p {
		errs = append(errs, each)
	}
	return errs
}

// A keyError is an error of a key whose line and file are not known yet.
type keyError struct {
	path []string
	err  error
}

func (e *keyError) Error() string { return e.err.Error() }
func (e *keyError) Unwrap() error { return e.err }

// At adds to err the key that it is about: names of keys, and after that of a list of tables the
// number of the table, from 0; "" is none. The text stays that of err until a Document locates
// it. At of nil is nil.
func At(err error, path ...any) error {
	if err == nil {
		return nil
	}
	at := &keyError{err: err}
	for _, step := range path {
		if text := fmt.Sprint(step); text != "" {
			at.path = append(at.path, text)
		}
	}
	return at
}

// Under is At for an error that may already have a key, which is then in the table at path.
func Under(err error, path ...any) error {
	var inner *keyError
	if errors.As(err, &inner) {
		for _, step := range inner.path {
			path = append(path, step)
		}
	}
	return At(err, path...)
}

// TopKey is the first name of the path that At has given err, "" if there is none.
func TopKey(err error) string {
	var at *keyError
	if !errors.As(err, &at) {
		return ""
	}
	return at.path[0]
}

// Within is At for an error of Decode, if the decoded document is a table of another one: the
// path continues with the wrong key, and the line in the table is forgotten.
func Within(err error, path ...any) error {
	var p *Problem
	if !errors.As(err, &p) || p.Key == "" {
		return At(err, path...)
	}
	text := &Problem{Key: p.Key, Err: p.Err}
	for _, name := range strings.Split(p.Key, ".") {
		path = append(path, name)
	}
	return At(errors.New(text.Error()), path...)
}

// dotted is a path without the numbers of tables.
func dotted(path []string) string {
	var names []string
	for _, step := range path {
		if _, err := strconv.Atoi(step); err != nil {
			names = append(names, step)
		}
	}
	return strings.Join(names, ".")
}

// problemOf puts an error of the decoder into words for people who write configurations.
func problemOf(err error, text []byte, t reflect.Type) *Problem {
	var at *toml.DecodeError
	if !errors.As(err, &at) {
		return &Problem{Err: err}
	}
	said := strings.TrimPrefix(at.Error(), "toml: ")
	p := &Problem{Key: strings.Join(at.Key(), "."), Err: errors.New(said)}
	p.Line, _ = at.Position()
	of := typeAt(t, at.Key())
	switch pasted := userfile.Pasted(lineOf(text, p.Line)); {
	case pasted != "":
		p.Err = errors.New(pasted)
	case of != nil && (strings.HasPrefix(said, "cannot ") || strings.Contains(said, "cannot be stored") || strings.Contains(said, "too large")):
		p.Err = fmt.Errorf("want %s", wanted(p.Key, of))
	case p.Key == "":
		p.Key = keyIn(text, p.Line)
		p.Err = errors.New(said + cmp.Or(cure(said), `: a line is key = value, [table] or # comment; texts are in quotes`))
	default:
		p.Err = errors.New(said + cure(said))
	}
	return p
}

// wanted is how a value of a type is written.
func wanted(key string, t reflect.Type) string {
	_, isText := reflect.New(t).Interface().(encoding.TextUnmarshaler)
	switch kind := t.Kind(); {
	case isText || kind == reflect.String:
		return `a text in quotes`
	case kind == reflect.Bool:
		return "true or false, without quotes"
	case kind == reflect.Uint16:
		return "a whole number without quotes, 0 to 65535"
	case kind >= reflect.Uint && kind <= reflect.Uint64:
		return "a whole number without quotes, 0 or more"
	case kind >= reflect.Int && kind <= reflect.Int64:
		return "a whole number without quotes"
	case isTables(t):
		return fmt.Sprintf("tables that begin with [[%s]]", key)
	case kind == reflect.Slice:
		return `a list of texts: ["a", "b"]`
	}
	return fmt.Sprintf("a table that begins with [%s]", key)
}

// cures has a cure for each mistake in TOML, by words of the decoder.
var cures = []struct{ said, cure string }{
	{"must be quoted", `write "..."`},
	{"U+000A", "write key = value"},
	{"unexpected character", "a text is written in quotes, yes and no as true and false"},
	{"expected keyword", "a text is written in quotes, yes and no as true and false"},
	{"end of input", "write key = value"},
	{"cannot have new lines", "end the text with a quote on the same line"},
	{"array is incomplete", "end the list with ]"},
	{"already", "leave out one of the two"},
	{"]]", "a table of several begins with [[name]]"},
	{"expected '='", "write key = value"},
}

// cure is "" if the decoder's words say enough.
func cure(said string) string {
	for _, c := range cures {
		if strings.Contains(said, c.said) {
			return ": " + c.cure
		}
	}
	return ""
}

// lineOf is a line of a document, from 1; "" if there is none.
func lineOf(text []byte, line int) string {
	lines := strings.Split(string(text), "\n")
	if line < 1 || line > len(lines) {
		return ""
	}
	return lines[line-1]
}

// keyIn guesses the key of a line that is no TOML.
func keyIn(text []byte, line int) string {
	key, _, _ := strings.Cut(lineOf(text, line), "=")
	if key = strings.Trim(key, " \t[]\""); len(key) > 40 || strings.ContainsFunc(key, isNoKey) {
		return ""
	}
	return key
}

func isNoKey(r rune) bool {
	return !strings.ContainsRune("-_.", r) && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
}

// typeAt is the type of the value at a path, which may leave out the numbers of tables;
// nil if there is no such key.
func typeAt(t reflect.Type, path []string) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if len(path) == 0 {
		return t
	}
	if isTables(t) {
		if _, err := strconv.Atoi(path[0]); err == nil {
			path = path[1:]
		}
		return typeAt(element(t), path)
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for _, field := range reflect.VisibleFields(t) {
		if nameOf(field) == path[0] {
			return typeAt(field.Type, path[1:])
		}
	}
	return nil
}
