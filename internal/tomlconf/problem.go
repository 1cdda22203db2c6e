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

	"github.com/onelease/onelease/internal/userfile"
)

// A Problem is an error in a document.
type Problem struct {
	// Line is the 1-based line of the error. It is 0 for a missing key.
	Line int
	// Key is the value's key, with dots between tables, or "" if there is none.
	Key string
	// Err describes the error and suggests a fix.
	Err error
}

// Error returns the error's text, preceded by the line and the key.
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

// Problems are the errors in a document. There is at least one. Beyond userfile.MaxProblems, a last one counts the others.
type Problems []*Problem

// Error returns the first problem, and the number of further ones.
func (p Problems) Error() string {
	if len(p) == 1 {
		return p[0].Error()
	}

	more := len(p) - 1
	if omitted, ok := p[more].Err.(userfile.OmittedProblems); ok {
		more += int(omitted) - 1
	}
	return fmt.Sprintf("%v (and %d more)", p[0], more)
}

// shorten returns the problems that are listed, if p are the first of total.
func (p Problems) shorten(total int) Problems {
	if total <= userfile.MaxProblems {
		return p
	}
	return append(p[:userfile.MaxProblems], &Problem{Err: userfile.OmittedProblems(total - userfile.MaxProblems)})
}

func (p Problems) Unwrap() (errs []error) {
	for _, problem := range p {
		errs = append(errs, problem)
	}
	return errs
}

// A keyError is an error associated with a key whose line and file are not known yet.
type keyError struct {
	path []string
	err  error
}

func (e *keyError) Error() string { return e.err.Error() }
func (e *keyError) Unwrap() error { return e.err }

// At associates err with a key. The path consists of key names; the name of a list of tables is
// followed by the 0-based index of the table. Empty elements are ignored. The error's text is
// unchanged until a Document locates it. At returns nil if err is nil.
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

// Under is like At for an error that may already have a key. That key is then placed under the
// table at path.
func Under(err error, path ...any) error {
	var inner *keyError
	if errors.As(err, &inner) {
		for _, step := range inner.path {
			path = append(path, step)
		}
	}
	return At(err, path...)
}

// TopKey returns the first name of the path that At has associated with err, or "" if there is
// none.
func TopKey(err error) string {
	var at *keyError
	if !errors.As(err, &at) {
		return ""
	}
	return at.path[0]
}

// Within is like At for an error from Decode, when the decoded document is a table inside another
// document. It appends the invalid key to path, and drops the line number, which refers to the
// inner document.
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

// dotted joins a path with dots, omitting the indexes of tables.
func dotted(path []string) string {
	var names []string
	for _, step := range path {
		if _, err := strconv.Atoi(step); err != nil {
			names = append(names, step)
		}
	}
	return strings.Join(names, ".")
}

// problemOf rewrites a decoder error for the people who write configurations.
func (d *Document) problemOf(err error, text []byte, t reflect.Type) *Problem {
	var decodeErr *toml.DecodeError
	if !errors.As(err, &decodeErr) {
		return &Problem{Err: err}
	}
	msg := strings.TrimPrefix(decodeErr.Error(), "toml: ")
	key := d.keyOf(decodeErr, text)
	p := &Problem{Key: strings.Join(key, "."), Err: errors.New(msg)}
	p.Line, _ = decodeErr.Position()
	typ := typeAt(t, key)
	switch pasted := userfile.Pasted(lineOf(text, p.Line)); {
	case pasted != "":
		p.Err = errors.New(pasted)
	case typ != nil && (strings.HasPrefix(msg, "cannot ") || strings.Contains(msg, "cannot be stored") || strings.Contains(msg, "too large")):
		p.Err = fmt.Errorf("want %s", syntaxOf(p.Key, typ))
	case p.Key == "":
		p.Key = keyIn(text, p.Line)
		p.Err = errors.New(msg + cmp.Or(hintFor(msg), `: a line is key = value, [table] or # comment; strings are in quotes`))
	default:
		p.Err = errors.New(msg + hintFor(msg))
	}
	return p
}

// syntaxOf describes how to write a value of type t.
func syntaxOf(key string, t reflect.Type) string {
	_, isText := reflect.New(t).Interface().(encoding.TextUnmarshaler)
	switch kind := t.Kind(); {
	case isText || kind == reflect.String:
		return `a string in quotes`
	case kind == reflect.Bool:
		return "true or false, without quotes"
	case kind == reflect.Uint16:
		return "a whole number without quotes, 0 to 65535"
	case kind >= reflect.Uint && kind <= reflect.Uint64:
		return "a whole number without quotes, 0 or more"
	case kind >= reflect.Int && kind <= reflect.Int64:
		return "a whole number without quotes"
	case IsTables(t):
		return fmt.Sprintf("tables that begin with [[%s]]", key)
	case kind == reflect.Slice:
		return `a list of strings: ["a", "b"]`
	case kind == reflect.Map:
		return `a table: { name = "value" }`
	}
	return fmt.Sprintf("a table that begins with [%s]", key)
}

// hints maps fragments of the decoder's messages to suggested fixes.
var hints = []struct{ match, hint string }{
	{"must be quoted", `write "..."`},
	{"U+000A", "write key = value"},
	{"unexpected character", "write strings in quotes, and yes and no as true and false"},
	{"expected keyword", "write strings in quotes, and yes and no as true and false"},
	{"end of input", "write key = value"},
	{"cannot have new lines", "end the string with a quote on the same line"},
	{"array is incomplete", "end the list with ]"},
	{"already", "leave out one of the two"},
	{"]]", "each table of a list begins with [[name]]"},
	{"expected '='", "write key = value"},
}

// hintFor returns a suggested fix to append to a decoder message, or "" if the message is clear
// enough.
func hintFor(msg string) string {
	for _, c := range hints {
		if strings.Contains(msg, c.match) {
			return ": " + c.hint
		}
	}
	return ""
}

// lineOf returns a 1-based line of a document, or "" if there is none.
func lineOf(text []byte, line int) string {
	lines := strings.Split(string(text), "\n")
	if line < 1 || line > len(lines) {
		return ""
	}
	return lines[line-1]
}

// keyIn guesses the key of a line that is not valid TOML.
func keyIn(text []byte, line int) string {
	key, _, _ := strings.Cut(lineOf(text, line), "=")
	if key = strings.Trim(key, " \t[]\""); len(key) > 40 || strings.ContainsFunc(key, isNotKeyRune) {
		return ""
	}
	return key
}

func isNotKeyRune(r rune) bool {
	return !strings.ContainsRune("-_.", r) && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
}

// typeAt returns the type of the value at a path, which may omit the indexes of tables. It returns
// nil if there is no such key.
func typeAt(t reflect.Type, path []string) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if len(path) == 0 {
		return t
	}
	if IsTables(t) {
		if _, err := strconv.Atoi(path[0]); err == nil {
			path = path[1:]
		}
		return typeAt(element(t), path)
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for _, field := range visibleFields(t) {
		if nameOf(field) == path[0] {
			return typeAt(field.Type, path[1:])
		}
	}
	return nil
}
