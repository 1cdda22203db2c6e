package tomlconf

import (
	"encoding"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"

	"github.com/onelease/onelease/internal/lib/hostport"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// maxFile is the largest file, in bytes.
const maxFile = 1 << 20

// A Document has the lines of the keys in a file.
type Document struct {
	places   map[string]place // by the path, joined
	order    []string         // of the paths
	warnings []string
}

// Warnings has one for each path that begins with ~ and leads to a folder of that name, as earlier
// versions read it (see userfile.Expand), and for each explicit empty value with a Key.Empty.
func (d *Document) Warnings() []string { return d.warnings }

// warnEmpty adds the warning of Key.Empty if the document has the key.
func (d *Document) warnEmpty(at []any, meaning string) {
	key := At(errors.New("empty, so "+meaning), at...).(*keyError)
	if _, given := d.places[join(key.path)]; given {
		d.warnings = append(d.warnings, d.Locate(key).Error())
	}
}

// A place is the position and the value of a key.
type place struct {
	path []string
	line int
	kind unstable.Kind // of the value, or Table or ArrayTable
	raw  string        // the value as it is written, if it is no table, list or text
}

func join(path []string) string { return strings.Join(path, "\x00") }

// ReadFile decodes a file. Paths in it, which are the keys whose tag "value" is file,
// directory or path, are relative to where it is.
func ReadFile(path string, into any) (*Document, error) {
	text, err := userfile.Read(path, maxFile, "configuration")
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

// Locate adds the line to an error that has a key by At.
func (d *Document) Locate(err error) error {
	var at *keyError
	if d == nil || !errors.As(err, &at) {
		return err
	}
	return &Problem{Line: d.line(at.path), Key: dotted(at.path), Err: err}
}

// line is that of the key, or else of the table that lacks it; 0 if there is neither.
func (d *Document) line(path []string) int {
	for ; len(path) > 0; path = path[:len(path)-1] {
		if p, found := d.places[join(path)]; found {
			return p.line
		}
	}
	return 0
}

// An indexer finds the places of keys.
type indexer struct {
	Document
	parser unstable.Parser
	table  []string
	counts map[string]int // of tables in a list
	ends   []int          // of lines, in bytes from the beginning
}

// indexOf finds the keys of a document, up to the first mistake in its TOML.
func indexOf(text []byte) *Document {
	x := indexer{Document: Document{places: map[string]place{}}, counts: map[string]int{}}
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

// lineAt is the line of a byte, from 1. The parser's own way counts from the beginning each time.
func (x *indexer) lineAt(offset int) int {
	before, _ := slices.BinarySearch(x.ends, offset)
	return before + 1
}

// put notes where the key of e is.
func (x *indexer) put(path []string, e, value *unstable.Node) {
	names := e.Key()
	if !names.Next() {
		return
	}
	p := place{path: path, line: x.lineAt(int(names.Node().Raw.Offset)), kind: value.Kind}
	switch value.Kind {
	case unstable.Integer, unstable.Float, unstable.Bool:
		p.raw = string(value.Data)
	}
	if _, again := x.places[join(path)]; !again {
		x.places[join(path)] = p
		x.order = append(x.order, join(path))
	}
}

// resolve puts in the numbers of the tables that a header continues.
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

// meant finds problems that the decoder does not report: one table in place of a list of tables,
// and a number without a unit, which the decoder takes for one of the smallest.
func (d *Document) meant(t reflect.Type) (found Problems) {
	for _, key := range d.order {
		p := d.places[key]
		of := typeAt(t, p.path)
		if of == nil {
			continue
		}
		if p.kind == unstable.Table && isTables(of) {
			name := dotted(p.path)
			found = append(found, &Problem{p.line, name, fmt.Errorf("[%s] is one of several: write [[%s]]", name, name)})
		}
		text, isText := reflect.New(of).Interface().(encoding.TextUnmarshaler)
		if p.raw == "" || !isText {
			continue
		}
		if err := text.UnmarshalText([]byte(p.raw)); err != nil {
			found = append(found, &Problem{p.line, dotted(p.path), err})
		}
	}
	return found
}

// isTables reports whether t is a list of tables.
func isTables(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && element(t).Kind() == reflect.Struct
}

// isPath are the values of the tag "value" that are paths.
var isPath = map[string]bool{"file": true, "directory": true, "path": true}

// maxPath is longer than any path that is meant as one.
const maxPath = 1024

// socket begins a host:port that is the path of a socket, relative to where the command runs.
const (
	socket     = "unix:"
	socketHome = socket + "~/"
)

// errNoPath does not show the value: it may be a private key.
var errNoPath = errors.New("want the path of a file, not its content, which others could read here")

// resolvePaths makes paths relative to dir those that they are from here.
func (d *Document) resolvePaths(v reflect.Value, dir string, path []any) error {
	for _, of := range reflect.VisibleFields(v.Type()) {
		field, tag := v.FieldByIndex(of.Index), of.Tag
		at := append(path[:len(path):len(path)], nameOf(of))
		switch {
		case tag.Get("empty") != "" && field.IsZero():
			d.warnEmpty(at, tag.Get("empty"))
		case isTables(field.Type()):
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
		case isPath[tag.Get("value")], field.Kind() == reflect.String && strings.HasPrefix(field.String(), socketHome):
			if err := d.resolvePath(field, dir, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolvePath is resolvePaths of one text, which the key at path has.
func (d *Document) resolvePath(text reflect.Value, dir string, at []any) error {
	path, isSocket := strings.CutPrefix(text.String(), socket)
	resolved, moved, err := resolve(path, dir)
	if isSocket {
		resolved = socket + resolved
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

// resolve makes a path relative to dir one from here. moved is the warning of userfile.Expand.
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

// CheckAddresses returns an error of the first key whose tag "value" is host:port and whose value
// is not; config is the struct of a role's file, or a pointer to it. It leaves unix:PATH, none
// and "" to other checks. The error is of the key: see At.
func CheckAddresses(config any) error {
	return checkAddresses(reflect.Indirect(reflect.ValueOf(config)), nil)
}

func checkAddresses(v reflect.Value, path []any) error {
	for _, of := range reflect.VisibleFields(v.Type()) {
		if nameOf(of) == "" {
			continue
		}
		field, at := v.FieldByIndex(of.Index), append(path[:len(path):len(path)], nameOf(of))
		if isTables(field.Type()) {
			for n := range field.Len() {
				if err := checkAddresses(field.Index(n), append(at, n)); err != nil {
					return err
				}
			}
		}
		if of.Tag.Get("value") != "host:port" {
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
