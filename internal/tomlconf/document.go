package tomlconf

import (
	"bytes"
	"encoding"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"github.com/onelease/onelease/internal/hostport"
	"github.com/onelease/onelease/internal/userfile"
)

// MaxFile is the maximum size of a file, in bytes.
const MaxFile = 1 << 20

// A Document records the line of each key in a file.
type Document struct {
	positions map[string]position // keyed by the joined path
	order     []string            // the joined paths, in document order
	warnings  []string
}

// Warnings returns the document's warnings. There is one for each path that begins with ~ and
// resolves to a directory literally named ~, as in earlier versions (see userfile.Expand).
func (d *Document) Warnings() []string { return d.warnings }

// A position holds the line and the value of a key.
type position struct {
	path []string
	line int
	// inline is the key's byte offset if it is in an inline table, and otherwise 0.
	inline int
	kind   unstable.Kind // of the value, or Table or ArrayTable
	raw    string        // the value as written, unless it is a table, list or string
}

func join(path []string) string { return strings.Join(path, "\x00") }

// ReadFile decodes a file. Relative paths in it, which are the keys whose "value" tag is file,
// directory or path, are resolved against the file's directory.
func ReadFile(path string, into any) (*Document, error) {
	text, err := userfile.Read(path, MaxFile, "configuration")
	if err != nil {
		return nil, err
	}
	userfile.Protect(path, "configuration file")
	d, err := Read(text, into)
	if err == nil {
		err = d.resolvePaths(reflect.ValueOf(into).Elem(), filepath.Dir(path), nil)
	}
	return d, err
}

// Locate adds the line number to an error that At has associated with a key.
func (d *Document) Locate(err error) error {
	var at *keyError
	if d == nil || !errors.As(err, &at) {
		return err
	}
	return &Problem{Line: d.line(at.path), Key: dotted(at.path), Err: err}
}

// line returns the line of the key. If the key is missing, it returns the line of the enclosing
// table, or 0 if that is missing too.
func (d *Document) line(path []string) int {
	for ; len(path) > 0; path = path[:len(path)-1] {
		if p, found := d.positions[join(path)]; found {
			return p.line
		}
	}
	return 0
}

// keyOf returns the key of a decoder's error. For a key in an inline table, the decoder reports only a part of the path.
func (d *Document) keyOf(err *toml.DecodeError, text []byte) []string {
	line, column := err.Position()
	offset := column - 1
	for _, before := range bytes.SplitAfter(text, []byte("\n"))[:line-1] {
		offset += len(before)
	}

	for _, key := range slices.Backward(d.order) {
		p := d.positions[key]
		if p.inline == 0 || p.inline > offset {
			continue
		}
		if bytes.ContainsAny(text[p.inline:offset], ",}\n") {
			break // the error is after that key's value
		}
		last := len(p.path) - 1
		return append(strings.Split(dotted(p.path[:last]), "."), p.path[last])
	}
	return err.Key()
}

// An indexer finds the positions of keys.
type indexer struct {
	Document
	parser unstable.Parser
	table  []string
	counts map[string]int // number of tables in each list
	ends   []int          // byte offsets of the line ends
}

// indexOf indexes the keys of a document, up to its first syntax error.
func indexOf(text []byte) *Document {
	x := indexer{Document: Document{positions: map[string]position{}}, counts: map[string]int{}}
	for at, b := range text {
		if b == '\n' {
			x.ends = append(x.ends, at)
		}
	}
	x.parser.Reset(text)
	for x.parser.NextExpression() {
		x.expression(x.parser.Expression())
	}
	return &x.Document
}

func (x *indexer) expression(e *unstable.Node) {
	switch e.Kind {
	case unstable.Table:
		x.table = x.resolve(namesOf(e))
		x.put(x.table, e, e)
	case unstable.ArrayTable:
		list := x.resolve(namesOf(e))
		n := x.counts[join(list)]
		x.counts[join(list)]++
		x.table = slices.Concat(list, []string{strconv.Itoa(n)})
		x.put(list, e, e)
		x.put(x.table, e, e)
	case unstable.KeyValue:
		x.keyValue(x.table, e)
	}
}

func (x *indexer) keyValue(table []string, e *unstable.Node) {
	path := slices.Concat(table, namesOf(e))
	value := e.Value()
	x.put(path, e, value)
	children := value.Children()
	switch value.Kind {
	case unstable.InlineTable:
		for children.Next() {
			x.keyValue(path, children.Node())
		}
	case unstable.Array:
		for i := 0; children.Next(); i++ {
			if element := children.Node(); element.Kind == unstable.InlineTable {
				for inner := element.Children(); inner.Next(); {
					x.keyValue(slices.Concat(path, []string{strconv.Itoa(i)}), inner.Node())
				}
			}
		}
	}
}

// lineAt returns the 1-based line of a byte offset. The parser's own method would rescan from the
// beginning each time.
func (x *indexer) lineAt(offset int) int {
	before, _ := slices.BinarySearch(x.ends, offset)
	return before + 1
}

// put records the position of e's key.
func (x *indexer) put(path []string, e, value *unstable.Node) {
	names := e.Key()
	if !names.Next() {
		return
	}
	p := position{path: path, line: x.lineAt(int(names.Node().Raw.Offset)), kind: value.Kind}
	switch value.Kind {
	case unstable.Integer, unstable.Float, unstable.Bool:
		p.raw = string(value.Data)
	}
	if e.Kind == unstable.KeyValue && len(path) > len(x.table)+len(namesOf(e)) {
		p.inline = int(names.Node().Raw.Offset)
	}
	if _, seen := x.positions[join(path)]; !seen {
		x.positions[join(path)] = p
		x.order = append(x.order, join(path))
	}
}

// resolve returns the path of a table header. After each enclosing array of tables, it inserts the
// index of that array's latest table.
func (x *indexer) resolve(names []string) (path []string) {
	for i, name := range names {
		path = append(path, name)
		if n := x.counts[join(path)]; n > 0 && i < len(names)-1 {
			path = append(path, strconv.Itoa(n-1))
		}
	}
	return path
}

func namesOf(e *unstable.Node) (names []string) {
	for it := e.Key(); it.Next(); {
		names = append(names, string(it.Node().Data))
	}
	return names
}

// checkAmbiguous finds problems that the decoder does not report: a single table instead of a list
// of tables, and a number without a unit, which the decoder would read in the smallest unit.
func (d *Document) checkAmbiguous(t reflect.Type) (found Problems) {
	for _, key := range d.order {
		p := d.positions[key]
		typ := typeAt(t, p.path)
		if typ == nil {
			continue
		}
		if p.kind == unstable.Table && IsTables(typ) {
			name := dotted(p.path)
			found = append(found, &Problem{p.line, name, fmt.Errorf("[%s] is a list of tables: write [[%s]]", name, name)})
		}
		text, isText := reflect.New(typ).Interface().(encoding.TextUnmarshaler)
		if p.raw == "" || !isText {
			continue
		}
		if err := text.UnmarshalText([]byte(p.raw)); err != nil {
			found = append(found, &Problem{p.line, dotted(p.path), err})
		}
	}
	return found
}

// IsTables reports whether t is a list of tables.
func IsTables(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && element(t).Kind() == reflect.Struct
}

// isPath is the set of "value" tags that denote paths.
var isPath = map[string]bool{"file": true, "directory": true, "path": true}

// maxPath is longer than any plausible path.
const maxPath = 1024

// socket is the prefix of an address that is a socket's path, relative to the working directory.
const (
	socketPrefix     = "unix:"
	socketHomePrefix = socketPrefix + "~/"
)

// errNoPath does not include the value, because it may be a private key.
var errNoPath = errors.New("want the path of a file, not its content, which others could read here")

// A PathResolver is a table that has paths which no tag marks.
type PathResolver interface {
	// ResolvePaths calls resolve for each of them, with the key that it comes from.
	ResolvePaths(resolve func(key string, path *string) error) error
}

// resolvePaths resolves the paths in v, which are relative to dir.
func (d *Document) resolvePaths(v reflect.Value, dir string, path []any) error {
	if table, ok := v.Addr().Interface().(PathResolver); ok {
		err := table.ResolvePaths(func(key string, text *string) error {
			return d.resolvePath(reflect.ValueOf(text).Elem(), dir, append(slices.Clip(path), key))
		})
		if err != nil {
			return err
		}
	}

	for _, sf := range visibleFields(v.Type()) {
		field := v.FieldByIndex(sf.Index)
		tag := sf.Tag
		at := append(path[:len(path):len(path)], nameOf(sf))
		switch {
		case IsTables(field.Type()):
			for n := range field.Len() {
				if err := d.resolvePaths(field.Index(n), dir, append(at, n)); err != nil {
					return err
				}
			}
		case isPath[tag.Get("value")] && field.Kind() == reflect.Slice:
			for n := range field.Len() {
				if err := d.resolvePath(field.Index(n), dir, at); err != nil {
					return err
				}
			}
		case isPath[tag.Get("value")], field.Kind() == reflect.String && strings.HasPrefix(field.String(), socketHomePrefix):
			if err := d.resolvePath(field, dir, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolvePath resolves the path in one string field, whose key is at.
func (d *Document) resolvePath(text reflect.Value, dir string, at []any) error {
	path, isSocket := strings.CutPrefix(text.String(), socketPrefix)
	resolved, moved, err := resolve(path, dir)
	if isSocket {
		resolved = socketPrefix + resolved
	}
	if moved != "" {
		d.warnings = append(d.warnings, moved)
	}
	if err != nil {
		return Problems{d.Locate(At(err, at...)).(*Problem)}
	}
	text.SetString(resolved)
	return nil
}

// resolve resolves a path that is relative to dir. It also returns the warning of userfile.Expand,
// if any.
func resolve(path, dir string) (resolved, moved string, err error) {
	switch {
	case len(path) > maxPath || strings.ContainsAny(path, "\n\r\x00"):
		return "", "", errNoPath
	case path == "" || filepath.IsAbs(path):
		return path, "", nil
	}
	expanded, moved, err := userfile.Expand(path, dir)
	if err != nil || moved != "" || expanded != path {
		return expanded, moved, err
	}
	return filepath.Join(dir, path), "", nil
}

// CheckAddresses returns an error for the first key whose "value" tag is host:port and whose value
// is not a valid host:port. The argument is the struct of a role's file, or a pointer to it. The
// values unix:PATH, none and "" are left to other checks. The error is associated with the key: see
// At.
func CheckAddresses(config any) error {
	return checkAddresses(reflect.Indirect(reflect.ValueOf(config)), nil)
}

func checkAddresses(v reflect.Value, path []any) error {
	for _, sf := range visibleFields(v.Type()) {
		if nameOf(sf) == "" {
			continue
		}
		field := v.FieldByIndex(sf.Index)
		at := append(path[:len(path):len(path)], nameOf(sf))
		if IsTables(field.Type()) {
			for n := range field.Len() {
				if err := checkAddresses(field.Index(n), append(at, n)); err != nil {
					return err
				}
			}
		}
		if sf.Tag.Get("value") != "host:port" {
			continue
		}
		addrs, isList := field.Interface().([]string)
		if !isList {
			addrs = []string{field.String()}
		}
		for _, addr := range addrs {
			if addr == "" || addr == "none" || strings.HasPrefix(addr, "unix:") {
				continue
			}
			if err := hostport.Check(addr); err != nil {
				return At(err, at...)
			}
		}
	}
	return nil
}
