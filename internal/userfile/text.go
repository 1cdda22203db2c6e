package userfile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Byte-order marks, which Windows' Notepad and PowerShell write at the start of a text.
var (
	utf8Mark    = []byte("\xef\xbb\xbf")
	utf16Little = []byte("\xff\xfe")
	utf16Big    = []byte("\xfe\xff")
)

// ErrText means that a file is not readable text.
var ErrText = errors.New("save it as UTF-8")

// errZeroed is returned for a file that has only zero bytes. It does not wrap ErrText, because
// saving the file in another encoding cannot repair it.
var errZeroed = errors.New("the file has only zero bytes, as after a power cut or a disk fault")

func isZeroed(content []byte) bool {
	return len(content) > 0 && len(bytes.TrimLeft(content, "\x00")) == 0
}

// Text returns content without its byte-order mark, converted to UTF-8 if the mark indicates
// UTF-16. If lines end only in carriage returns, as old Mac programs write them, those are replaced
// with newlines.
func Text(content []byte) []byte {
	text := decode(content)
	if bytes.IndexByte(text, '\n') < 0 && bytes.IndexByte(text, '\r') >= 0 {
		return bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return text
}

func decode(content []byte) []byte {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(content, utf8Mark):
		return content[len(utf8Mark):]
	case bytes.HasPrefix(content, utf16Little):
		order = binary.LittleEndian
	case bytes.HasPrefix(content, utf16Big):
		order = binary.BigEndian
	default:
		return content
	}
	units := make([]uint16, 0, len(content)/2)
	for rest := content[2:]; len(rest) >= 2; rest = rest[2:] {
		units = append(units, order.Uint16(rest))
	}
	return []byte(string(utf16.Decode(units)))
}

// CheckText returns ErrText and the line number if text is not valid UTF-8, or if it contains zero
// bytes, as UTF-16 without a byte-order mark does. A text of only zero bytes is reported as
// damaged.
func CheckText(text []byte) (line int, err error) {
	if utf8.Valid(text) && bytes.IndexByte(text, 0) < 0 {
		return 0, nil
	}
	if isZeroed(text) {
		return 1, errZeroed
	}
	for l := range bytes.Lines(text) {
		line++
		switch {
		case bytes.IndexByte(l, 0) >= 0:
			return line, fmt.Errorf("the text has zero bytes, as in UTF-16: %w", ErrText)
		case !utf8.Valid(l):
			return line, fmt.Errorf("a character is not valid UTF-8: %w", ErrText)
		}
	}
	return line, nil
}

// TextOf is like Text, but returns an error with the line number if CheckText fails.
func TextOf(content []byte) ([]byte, error) {
	if isZeroed(content) {
		return nil, Mistake(errZeroed)
	}
	text := Text(content)
	if line, err := CheckText(text); err != nil {
		return nil, Mistake(fmt.Errorf("line %d: %w", line, err))
	}
	return text, nil
}

// PEM is like Text, but trims each line of the characters that Unwrap removes, and of table
// separators. PEM is pure ASCII, so UTF-16 without a byte-order mark can be read too.
func PEM(content []byte) []byte {
	var lines []byte
	for line := range bytes.Lines(bytes.ReplaceAll(Text(content), []byte{0}, nil)) {
		lines = append(lines, bytes.TrimFunc(line, func(r rune) bool { return isWrapping(r) || r == ';' || r == ',' })...)
		if bytes.HasSuffix(line, []byte("\n")) {
			lines = append(lines, '\n')
		}
	}
	return lines
}

// Unwrap removes white space from a key or token, and the characters that mail programs,
// spreadsheets and word processors add to text: quotes, the > of each line, and invisible
// characters. The key's alphabet must contain none of them.
func Unwrap(text string) string {
	return strings.Map(func(r rune) rune {
		if isWrapping(r) {
			return -1
		}
		return r
	}, text)
}

func isWrapping(r rune) bool {
	return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || strings.ContainsRune("\"'<>“”„‘’‚«»", r)
}

// ParseJSON is like json.Unmarshal, for a file that an editor may have saved. Its errors name the
// line.
func ParseJSON(content []byte, into any) error {
	text, err := TextOf(content)
	if err != nil {
		return err
	}
	return ExplainJSON(json.Unmarshal(text, into), text)
}

// ExplainJSON adds the line number to err, a JSON decoder's error for text.
func ExplainJSON(err error, text []byte) error {
	at := int64(-1)
	if syntax := new(json.SyntaxError); errors.As(err, &syntax) {
		at = syntax.Offset
	} else if value := new(json.UnmarshalTypeError); errors.As(err, &value) {
		at = value.Offset
	}
	if at < 0 || at > int64(len(text)) {
		return err
	}
	prefix := text[:max(at-1, 0)] // the offending character is the last one that was read
	start := 1 + bytes.LastIndexByte(prefix, '\n')
	line, _, _ := bytes.Cut(text[start:], []byte("\n"))
	if pasted := Pasted(string(line)); pasted != "" {
		err = errors.New(pasted)
	}
	return fmt.Errorf("line %d: %w", 1+bytes.Count(prefix, []byte("\n")), err)
}

// quoted matches a quoted string, which may contain any character, or a comment.
var quoted = regexp.MustCompile(`"[^"]*"|'[^']*'|#.*`)

// Pasted describes a character outside quoted strings that resembles TOML or JSON syntax but is
// not, as in text pasted from web pages and word processors. It returns "" if the line has none.
func Pasted(line string) string {
	line = quoted.ReplaceAllString(line, "")
	switch at := strings.IndexAny(line, "\u00a0\u200b\ufeff“”„‘’"); {
	case at < 0:
		return ""
	case strings.ContainsAny(line[at:], "“”„‘’"):
		return "a string is in curly quotes, as word processors write them: type \" instead"
	}
	return "this line has a special space character, as web pages do: retype the line"
}

// Errors for binary files that a text-oriented program has changed.
var (
	errAsText  = errors.New("the file was saved or sent as text, which corrupts it: transfer the original as a binary file")
	errEncoded = errors.New("the file is text, but a binary file is expected: if this is a copy in base64 or similar, decode it first")
	errZeros   = fmt.Errorf("the file is text with zero bytes, as in UTF-16: %w", ErrText)
)

// ExplainBinary extends err, the error from parsing a binary file, with an explanation if content
// is text or was saved as text.
func ExplainBinary(err error, content []byte) error {
	text := decode(content)
	lines := bytes.Count(content, []byte("\n"))
	var cause error
	switch {
	case err == nil || len(content) == 0:
		return err
	case isZeroed(content):
		cause = errZeroed
	case IsText(text):
		cause = errEncoded
	case IsText(bytes.ReplaceAll(content, []byte{0}, nil)):
		cause = errZeros
	case len(text) != len(content), // a byte-order mark
		utf8.Valid(content) && bytes.ContainsRune(content, utf8.RuneError), // replacement characters instead of other bytes
		lines > 1 && lines == bytes.Count(content, []byte("\r\n")):
		cause = errAsText
	default:
		return err
	}
	return fmt.Errorf("%w; %w", err, cause)
}

// IsText reports whether text is valid UTF-8 without control characters other than tabs and line
// ends.
func IsText(text []byte) bool {
	return utf8.Valid(text) && !bytes.ContainsFunc(text, func(r rune) bool {
		return r == utf8.RuneError || (unicode.IsControl(r) && !strings.ContainsRune("\t\r\n", r))
	})
}
