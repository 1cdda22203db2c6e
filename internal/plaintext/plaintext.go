// Package plaintext makes the text of applications and visitors safe to print and to send. It replaces invalid UTF-8,
// and characters that control a terminal, by escapes as in Go:
//
//	plaintext.Line("open a\x1b[2J\nb") // open a\x1b[2J b
//
// The result is for people. A backslash stays as it is, so escaping twice changes nothing, and cannot be undone.
package plaintext

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Escape returns text with escapes. It keeps tabs and line endings.
func Escape(text string) string {
	var b strings.Builder
	kept := 0 // text[kept:at] needs no escape
	for at := 0; at < len(text); {
		escape, size := escapeFirst(text[at:])
		if escape != "" {
			b.WriteString(text[kept:at])
			b.WriteString(escape)
			kept = at + size
		}
		at += size
	}

	if kept == 0 {
		return text
	}
	return b.String() + text[kept:]
}

// escapeFirst returns the escape for the first character of text, or "" if it needs none, and the character's size.
func escapeFirst(text string) (escape string, size int) {
	r, size := utf8.DecodeRuneInString(text)
	switch {
	case r == utf8.RuneError && size == 1:
		return fmt.Sprintf(`\x%02x`, text[0]), size
	case r == '\t', r == '\n', strings.HasPrefix(text, "\r\n"):
		return "", size
	case unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp):
		return strings.Trim(strconv.QuoteRuneToASCII(r), "'"), size
	}
	return "", size
}

var spaces = strings.NewReplacer("\r\n", " ", "\n", " ", "\t", " ")

// Line is like Escape, and also replaces tabs and line endings by spaces.
func Line(text string) string { return Escape(spaces.Replace(text)) }

// Shorten returns the Line of text, without surrounding space. Beyond limit bytes it is cut, and "..." is added.
func Shorten(text string, limit int) string {
	text = strings.TrimSpace(text)
	beginning := Truncate(text, limit)
	line := Line(beginning)
	if beginning == text && len(line) <= limit {
		return line
	}
	return Truncate(line, limit) + "..."
}

// Truncate returns at most limit bytes of text. It splits no character.
func Truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	for end := limit; end >= max(0, limit-utf8.UTFMax+1); end-- {
		if utf8.RuneStart(text[end]) {
			return text[:end]
		}
	}
	return text[:limit]
}

// ShortenError returns an error that wraps err, with the text that Shorten gives. It returns err itself if that
// changes nothing.
func ShortenError(err error, limit int) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	if short := Shorten(text, limit); short != text {
		return &shortError{err, short}
	}
	return err
}

type shortError struct {
	cause error
	text  string
}

func (e *shortError) Error() string { return e.text }
func (e *shortError) Unwrap() error { return e.cause }

// A Writer passes what Escape makes of each write to Out. A write must not end within a character.
type Writer struct {
	Out io.Writer
}

func (w Writer) Write(b []byte) (int, error) {
	if _, err := io.WriteString(w.Out, Escape(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

var _ io.Writer = Writer{}
