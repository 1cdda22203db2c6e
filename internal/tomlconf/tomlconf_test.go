package tomlconf

import (
	"encoding"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
)

type document struct {
	Weight int      `toml:"weight"`
	Limit  string   `toml:"drain-limit"`
	Names  []string `toml:"names"`
	Inner  []struct {
		Name     string         `toml:"name"`
		Settings map[string]any `toml:"settings"`
	} `toml:"service"`
}

func TestDecode(t *testing.T) {
	var d document
	err := Decode([]byte("weight = 2\n[[service]]\nname = \"site\"\n[service.settings]\nanything = 1\n"), &d)
	if err != nil || d.Weight != 2 || d.Inner[0].Name != "site" || d.Inner[0].Settings["anything"] != int64(1) {
		t.Errorf("Decode = %+v, %v; want weight 2 and one service with its settings", d, err)
	}
}

func TestWrong(t *testing.T) {
	for text, want := range map[string]string{
		"\nwieght = 2\n":                            `line 2: unknown key "wieght": did you mean "weight"?`,
		"[[service]]\nnaem = 1":                     `did you mean "name"?`,
		"drain_limit = \"5m\"":                      `did you mean "drain-limit"?`,
		"Weight2 = 1":                               `did you mean "weight"?`,
		"[[service]]\nnam = \"x\"":                  `line 2: unknown key "service.nam": did you mean "name"?`,
		"[[service]]\nfrobnicate = \"x\"":           `the keys are name, settings`,
		"weight = 2\nweight = 3":                    "line 2",
		"weight = \"two\"":                          "line 1",
		"weight = ":                                 "line 1",
		"weight = 1\n\n[serviceX]\nname = \"site\"": `line 3: unknown key "serviceX": did you mean "service"?`,
	} {
		if err := Decode([]byte(text), &document{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Decode(%q) error = %v, want %s", text, err, want)
		}
	}
}

func TestAssignment(t *testing.T) {
	for text, want := range map[string]string{
		`port=80`:             "port = 80\n",
		`root = "/srv"`:       "root = '/srv'\n",
		`limits.streams=3`:    "[limits]\nstreams = 3\n",
		`upstream="http://a"`: "upstream = 'http://a'\n",
	} {
		over, err := ParseAssignment(text)
		if err != nil {
			t.Errorf("ParseAssignment(%s): %v", text, err)
		}
		if got, err := MergeText("", over); got != want || err != nil {
			t.Errorf("MergeText with %s = %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"port", "=80", "root=/srv", "port=80\nother=1", "port="} {
		if over, err := ParseAssignment(text); err == nil || !strings.Contains(err.Error(), "quotes") {
			t.Errorf("ParseAssignment(%q) = %v, %v; want an error that mentions quotes", text, over, err)
		}
	}
}

func TestMergeText(t *testing.T) {
	const file = "# mine\nport = 1\n[limits]\nstreams = 2\nopen = 3\n"
	if got, err := MergeText(file, nil); got != file || err != nil {
		t.Errorf("MergeText without overrides = %q, %v; want the text unchanged", got, err)
	}
	over := Table{"limits": Table{"streams": int64(9)}, "new": true}
	got, err := MergeText(file, over)
	table, parseErr := ParseTable(got)
	if err != nil || parseErr != nil {
		t.Fatal(err, parseErr)
	}
	limits := table["limits"].(Table)
	if table["port"] != int64(1) || limits["streams"] != int64(9) || limits["open"] != int64(3) || table["new"] != true {
		t.Errorf("merged table = %v, want the overrides applied and the other keys kept", table)
	}
	if _, err := MergeText("port = ", over); err == nil || !strings.Contains(err.Error(), "line 1") {
		t.Errorf("MergeText of invalid TOML: error = %v, want line 1", err)
	}
}

// span is a duration that needs a unit.
type span time.Duration

func (s *span) UnmarshalText(text []byte) error {
	d, err := time.ParseDuration(string(text))
	if err != nil {
		return fmt.Errorf("%q needs a unit", text)
	}
	*s = span(d)
	return nil
}

var _ encoding.TextUnmarshaler = (*span)(nil)

type role struct {
	Key    string   `toml:"key" value:"file" shown:"yes" example:"k" comment:"a file"`
	Limit  span     `toml:"limit" default:"5m" comment:"how long"`
	Names  []string `toml:"names" example:"a,b" comment:"who"`
	On     bool     `toml:"on" flag:"-" default:"false" comment:"whether" reload:"yes"`
	Inners []struct {
		Path         string `toml:"path" value:"path" example:"p" comment:"where"`
		PasswordFile string `toml:"password-file" value:"file" example:"pw" comment:"a secret"`
		Settings     Table  `toml:"settings" comment:"settings"`
	} `toml:"inner" comment:"tables"`
	Hidden int `toml:"-"`
	embedded
}

// embedded adds its keys to role.
type embedded struct {
	Other string `toml:"other" value:"file" example:"o" comment:"a file"`
}

// TestProblems checks that all problems are reported together, in line order.
func TestProblems(t *testing.T) {
	_, err := Read([]byte("lmit = 1\nlimit = 300\n[inner]\npassword = \"x\"\n"), &role{})
	var all Problems
	if !errors.As(err, &all) || len(all) != 4 {
		t.Fatalf("Read error = %v, want 4 problems", err)
	}
	for i, want := range []Problem{{Line: 1, Key: "lmit"}, {Line: 2, Key: "limit"}, {Line: 3, Key: "inner"}, {Line: 4, Key: "inner.password"}} {
		if all[i].Line != want.Line || all[i].Key != want.Key {
			t.Errorf("problem %d = %+v, want %+v", i, all[i], want)
		}
	}
	if text := err.Error(); !strings.HasPrefix(text, "line 1: ") || !strings.Contains(text, "(and 3 more)") || strings.Contains(text, "\n") {
		t.Errorf("error = %q, want one line with the first problem and a count of the others", text)
	}
}

// TestLocate checks that an error gets the line of its key, or else of the nearest enclosing table.
func TestLocate(t *testing.T) {
	d, err := Read([]byte("key = \"x\"\n\n[[inner]]\npath = \"a\"\n[[inner]]\n\npath = \"b\"\nsettings = { a = 1, b = { c = 2 } }\n[[inner]]\n[inner.settings]\nd.e = 3\n"), &role{})
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		path []any
		line int
		key  string
	}{
		{[]any{"key"}, 1, "key"},
		{[]any{"inner"}, 3, "inner"},
		{[]any{"inner", 0, "path"}, 4, "inner.path"},
		{[]any{"inner", 1, "path"}, 7, "inner.path"},
		{[]any{"inner", 1, ""}, 5, "inner"},
		{[]any{"inner", 1, "password-file"}, 5, "inner.password-file"},
		{[]any{"inner", 1, "settings", "b", "c"}, 8, "inner.settings.b.c"},
		{[]any{"inner", 2, "settings", "d", "e"}, 11, "inner.settings.d.e"},
		{[]any{"names"}, 0, "names"},
	} {
		err := d.Locate(fmt.Errorf("outer: %w", At(os.ErrInvalid, test.path...)))
		var p *Problem
		if !errors.As(err, &p) || p.Line != test.line || p.Key != test.key || !errors.Is(err, os.ErrInvalid) {
			t.Errorf("Locate(%v) = %+v, want line %d and key %s", test.path, err, test.line, test.key)
		}
	}
	if At(nil, "key") != nil || d.Locate(os.ErrInvalid) != os.ErrInvalid || TopKey(os.ErrInvalid) != "" || TopKey(At(os.ErrInvalid, "inner", 0)) != "inner" {
		t.Error("At, Locate or TopKey mishandled an error without a key, or TopKey returned the wrong key")
	}
}

// TestWithin checks that an error from decoding a nested table is located within that table.
func TestWithin(t *testing.T) {
	d, _ := Read([]byte("[[inner]]\nsettings = { limit = 3 }\n"), &role{})
	err := d.Locate(Within(Decode([]byte("\n\nlimit = 3\n"), &role{}), "inner", 0, "settings"))
	var p *Problem
	if !errors.As(err, &p) || p.Line != 2 || p.Key != "inner.settings.limit" || strings.Contains(p.Error(), "line 3") {
		t.Errorf("error = %v, want line 2 and key inner.settings.limit", err)
	}
}

func TestReadFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "role.toml")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("key = \"a/b\"\nother = \"e\"\n[[inner]]\npath = \"/c\"\npassword-file = \"d\"\n")
	var r role
	if _, err := ReadFile(path, &r); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Dir(path)
	if r.Key != filepath.Join(dir, "a/b") || r.Other != filepath.Join(dir, "e") || r.Inners[0].Path != "/c" || r.Inners[0].PasswordFile != filepath.Join(dir, "d") {
		t.Errorf("ReadFile = %+v, want relative paths resolved against the file's directory", r)
	}
	write("\n[[inner]]\npassword-file = \"\"\"hunter2\n\"\"\"\n")
	_, err := ReadFile(path, &role{})
	var p *Problem
	if !errors.As(err, &p) || p.Line != 3 || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("ReadFile error = %v, want line 3 without the secret", err)
	}
	write(strings.Repeat("#", MaxFile+1))
	if _, err := ReadFile(path, &role{}); err == nil || !strings.Contains(err.Error(), "too large: the configuration may have at most 1 MiB") {
		t.Errorf("ReadFile of an oversized file: error = %v, want a size error", err)
	}
}

// FuzzRead checks that Read does not panic, and that every key has a valid line number.
func FuzzRead(f *testing.F) {
	for _, text := range []string{
		"key = \"x\"\nlimit = \"5m\"\n", "[[inner]]\nsettings = { a = { b = 1 } }\n[inner.settings.c]\nd = 1", "[inner]\n", "inner = [{path='a'}, {path='b'}]",
		"limit = 3\nnames = [[1]]\n", "a.b.c = 1", "\"\" = 1", "[[inner]]\n[[inner.x]]\n[inner.x.y]\n", "= 1", "key = \"\"\"\n", "[[[",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		d, err := Read(text, &role{})
		var all Problems
		if err != nil && (!errors.As(err, &all) || len(all) == 0 || err.Error() == "") {
			t.Errorf("Read(%q) error = %v, want a non-empty Problems", text, err)
		}
		for _, key := range d.order {
			if p := d.positions[key]; p.line < 1 || p.line > strings.Count(string(text), "\n")+1 {
				t.Errorf("Read(%q): key %q has line %d, which is out of range", text, p.path, p.line)
			}
		}
	})
}

type savedFile struct {
	Dir     string   `toml:"dir" value:"directory"`
	Listen  []string `toml:"listen" value:"host:port"`
	Admin   string   `toml:"admin" value:"host:port"`
	Service []struct {
		Name     string `toml:"name"`
		Address  string `toml:"address" value:"host:port"`
		Settings Table  `toml:"settings"`
	} `toml:"service"`
}

// TestSavedOnWindows checks that Windows encodings and line endings are accepted, and that
// typographic characters cause a helpful error.
func TestSavedOnWindows(t *testing.T) {
	const text = "dir = \"/grün\"\r\n# ein Kommentar\r\nlisten = [\"127.0.0.1:1\"]\r\n"
	wide := []byte{}
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	for name, content := range map[string]string{"CRLF": text, "BOM": "\ufeff" + text, "UTF-16": string(wide), "CR": strings.ReplaceAll(text, "\n", "")} {
		var f savedFile
		if err := Decode([]byte(content), &f); err != nil || f.Dir != "/grün" {
			t.Errorf("%s: Decode = %+v, %v; want dir /grün", name, f, err)
		}
		if table, err := ParseTable(content); err != nil || table["dir"] != "/grün" {
			t.Errorf("%s: ParseTable = %v, %v; want dir /grün", name, table, err)
		}
	}
	for text, want := range map[string]string{"dir = “/srv”": "curly quotes", "\ndir =\u00a0\"/srv\"": "retype the line", "dir\u00a0= \"/srv\"": "retype the line", "dir = /srv # “so”": "write strings in quotes"} {
		if err := Decode([]byte(text), new(savedFile)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Decode(%q) error = %v, want %q", text, err, want)
		}
	}
	err := Decode([]byte("\n# gr\xfcn\n"), new(savedFile))
	if err == nil || !strings.Contains(err.Error(), "line 2") || !strings.Contains(err.Error(), "save it as UTF-8") {
		t.Errorf("Decode of windows-1252: error = %v, want line 2 and a hint to use UTF-8", err)
	}
}

func TestCheckAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"listen = [\"127.0.0.1:7654\", \"unix:/a b\", \"none\", \"\"]":                  "",
		"listen = [\"127.0.0.1:7654\", \"127.0.0.1:76540\"]":                            "line 1",
		"[[service]]\naddress = \"a:1\"\n[[service]]\nname = \"x\"\naddress = \"a:1 \"": "line 5",
	} {
		var f savedFile
		d, err := Read([]byte(text), &f)
		if err != nil {
			t.Fatal(err)
		}
		if err := d.Locate(CheckAddresses(&f)); (err == nil) != (want == "") || (err != nil && !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("CheckAddresses of %s = %v, want %q", text, err, want)
		}
	}
}

// TestHomePaths checks that a leading ~ means the home directory. If an earlier version created a
// directory named ~, that directory is still used, with a warning.
func TestHomePaths(t *testing.T) {
	home, dir := t.TempDir(), t.TempDir()
	t.Setenv("HOME", home)
	path := filepath.Join(dir, "up.toml")
	if err := os.WriteFile(path, []byte("dir = \"~/site-1\"\nlisten = []\nadmin = \"unix:~/a.sock\""), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{filepath.Join(home, "site-1"), filepath.Join(dir, "~", "site-1")} {
		var f savedFile
		d, err := ReadFile(path, &f)
		if err != nil || f.Dir != want || f.Admin != "unix:"+filepath.Join(home, "a.sock") || len(d.Warnings()) > 0 != strings.HasPrefix(want, dir) {
			t.Errorf("Dir = %q, warnings = %q, error = %v; want %q", f.Dir, d.Warnings(), err, want)
		}
		if err := os.MkdirAll(filepath.Join(dir, "~", "site-1"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	var f savedFile
	if d, err := ReadFile("up.toml", &f); err != nil || f.Dir != filepath.Join("~", "site-1") || len(d.Warnings()) != 1 {
		t.Errorf("with a relative file name: Dir = %q, warnings = %q, error = %v; want ~/site-1 and one warning", f.Dir, d.Warnings(), err)
	}
}
