package userfile

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"
)

func TestParseJSON(t *testing.T) {
	var into struct{ Name string }
	if err := ParseJSON(encodeUTF16("\r\n{\"name\": \"b1\"}\r\n", binary.LittleEndian), &into); err != nil || into.Name != "b1" {
		t.Errorf("Name = %q, %v; want b1", into.Name, err)
	}
	for text, want := range map[string]string{
		"{\n\n“name”: 1}":          "line 3: a string is in curly quotes",
		"{\n\u00a0\"name\": \"\"}": "line 2: this line has a special space character",
		"{\n\"name\": \"\"\n;}":    "line 3: invalid character ';'",
		"{\n\"name\":\n 1}":        "line 3: ",
		"{\n\"name\": \"a":         "line 2: unexpected end",
		"{\n\"name\": \"\xfc\"}":   "line 2: a character is not valid UTF-8",
		"":                         "line 1: unexpected end",
	} {
		if err := ParseJSON([]byte(text), &into); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("ParseJSON(%q) error = %v, want prefix %q", text, err, want)
		}
	}
}

func TestExplainBinary(t *testing.T) {
	const content = "magic\n\x00\x80\xff\n\x01"
	damaged := errors.New("damaged")
	for name, test := range map[string]struct {
		content string
		cause   error
	}{
		"unchanged":            {content, nil},
		"empty":                {"", nil},
		"a byte-order mark":    {"\ufeff" + content, errAsText},
		"in UTF-8":             {strings.ToValidUTF8(content, "\ufffd"), errAsText},
		"CRLF line endings":    {strings.ReplaceAll(content, "\n", "\r\n"), errAsText},
		"base64":               {"bWFnaWM=\n", errEncoded},
		"base64 in UTF-16":     {string(encodeUTF16("bWFnaWM=\n", binary.BigEndian)), errEncoded},
		"UTF-16 without a BOM": {string(encodeUTF16("bWFnaWM=\n", binary.LittleEndian)[2:]), ErrText},
	} {
		err := ExplainBinary(damaged, []byte(test.content))
		if !errors.Is(err, damaged) || (test.cause == nil && err != damaged) || (test.cause != nil && !errors.Is(err, test.cause)) {
			t.Errorf("%s: ExplainBinary = %v, want cause %v", name, err, test.cause)
		}
	}
	if err := ExplainBinary(nil, []byte("text")); err != nil {
		t.Error(err)
	}
}
