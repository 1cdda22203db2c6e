package plaintext

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestEscapes(t *testing.T) {
	for _, test := range []struct{ text, escaped, line string }{
		{"", "", ""},
		{`café 日本 \n 👩‍💻 �`, `café 日本 \n 👩‍💻 �`, `café 日本 \n 👩‍💻 �`},
		{"a\tb\nc\r\n", "a\tb\nc\r\n", "a b c "},
		{"\x1b[2J\a\b\x00\x7f", `\x1b[2J\a\b\x00\x7f`, `\x1b[2J\a\b\x00\x7f`},
		{"ok\rbad", `ok\rbad`, `ok\rbad`},
		{"caf\xe9 \x9b", `caf\xe9 \x9b`, `caf\xe9 \x9b`},
		{"\u009b\u202e\u2028", `\u009b\u202e\u2028`, `\u009b\u202e\u2028`},
	} {
		var written strings.Builder
		n, err := io.WriteString(Writer{&written}, test.text)
		if written.String() != test.escaped || n != len(test.text) || err != nil {
			t.Errorf("writing %q gave %q, %d, %v; want %q", test.text, &written, n, err, test.escaped)
		}
		if got := Line(test.text); got != test.line {
			t.Errorf("Line(%q) = %q, want %q", test.text, got, test.line)
		}
	}
}

func FuzzShorten(f *testing.F) {
	for _, text := range []string{"", " short\n", "ééééé", "\x1b\x1b\x1b", strings.Repeat("\x80", 20), "a\r\nb\r\nc\r\nd"} {
		f.Add(text, uint8(7))
	}
	f.Fuzz(func(t *testing.T, text string, limit uint8) {
		got := Shorten(text, int(limit))
		if len(got) > int(limit)+len("...") || !utf8.ValidString(got) || strings.ContainsFunc(got, unicode.IsControl) {
			t.Errorf("Shorten(%q, %d) = %q, want one short line", text, limit, got)
		}
	})
}

func TestShortenError(t *testing.T) {
	if ShortenError(nil, 10) != nil || ShortenError(io.EOF, 10) != io.EOF {
		t.Error("ShortenError has changed nil or a plain error")
	}
	got := ShortenError(fmt.Errorf("a\nbé: %w", io.EOF), 4)
	if got.Error() != "a b..." || !errors.Is(got, io.EOF) {
		t.Errorf("ShortenError = %q, want \"a b...\" that wraps io.EOF", got)
	}
}
