package sam

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	_ "github.com/onelease/onelease/test/testkit/seeded"
)

// formatCommand returns c as text, for use in test tables.
func formatCommand(c *Command) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v|%s|%s|%s", c.Kind, c.Verb, c.Action, c.Text)
	for _, o := range c.options {
		fmt.Fprintf(&b, "|%s=%s", o.key, o.value)
	}
	return b.String()
}

func TestParse(t *testing.T) {
	for _, test := range []struct{ name, line, want string }{
		{"hello", "HELLO VERSION MIN=3.0 MAX=3.3", "HELLO VERSION|HELLO|VERSION||MIN=3.0|MAX=3.3"},
		{"lower case verbs", "hello Version min=3.0", "HELLO VERSION|HELLO|VERSION||min=3.0"},
		{"spaces", "  RAW \t SEND   SIZE=1\t ID=2  ", "RAW SEND|RAW|SEND||SIZE=1|ID=2"},
		{"quoted", `SESSION STATUS MESSAGE="a b=c" X=1`, "SESSION STATUS|SESSION|STATUS||MESSAGE=a b=c|X=1"},
		{"escapes", `HELLO VERSION PASSWORD="a\"b\\c\d"`, `HELLO VERSION|HELLO|VERSION||PASSWORD=a"b\cd`},
		{"escapes outside quotes", `HELLO VERSION PASSWORD=a\"b\\c\d\ e NEXT=1`, `HELLO VERSION|HELLO|VERSION||PASSWORD=a"b\cd e|NEXT=1`},
		{"escaped first quote", `HELLO VERSION PASSWORD=\"a\"`, `HELLO VERSION|HELLO|VERSION||PASSWORD="a"`},
		{"comma", "SESSION CREATE i2cp.leaseSetEncType=6,4", "SESSION CREATE|SESSION|CREATE||i2cp.leaseSetEncType=6,4"},
		{"quote inside a word", `HELLO VERSION P=a"b`, `HELLO VERSION|HELLO|VERSION||P=a"b`},
		{"keys without value", `SESSION CREATE A B= C=""`, "SESSION CREATE|SESSION|CREATE||A=|B=|C="},
		{"equals in a value", "NAMING LOOKUP NAME=a==", "NAMING LOOKUP|NAMING|LOOKUP||NAME=a=="},
		{"UTF-8", `NAMING LOOKUP NAME="bücher süß"`, "NAMING LOOKUP|NAMING|LOOKUP||NAME=bücher süß"},
		{"text", "PING  any=text \"here", "PING|PING|| any=text \"here"},
		{"no text", "PONG", "PONG|PONG||"},
		{"bare", "quit now=1", "QUIT|QUIT|||now=1"},
		{"option for action", "DEST A=1", "unknown command|DEST|||A=1"},
		{"unknown", "Stream Status2 ID=x", "unknown command|STREAM|STATUS2||ID=x"},
		{"one word", "HELP", "HELP|HELP||"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var c Command
			if err := c.Parse([]byte(test.line)); err != nil {
				t.Fatal(err)
			}
			if got := formatCommand(&c); got != test.want {
				t.Errorf("parsed command:\ngot  %s\nwant %s", got, test.want)
			}
		})
	}
}

func TestParseRefuses(t *testing.T) {
	many := strings.Builder{}
	for i := range MaxOptions + 1 {
		fmt.Fprintf(&many, " K%d=1", i)
	}
	for name, line := range map[string]string{
		"empty":           "",
		"blank":           " \t",
		"not UTF-8":       "HELLO VERSION A=\xff",
		"open quote":      `HELLO VERSION A="b`,
		"open escape":     `HELLO VERSION A="b\`,
		"plain escape":    `HELLO VERSION A=b\`,
		"after the quote": `HELLO VERSION A="b"c`,
		"no key":          "HELLO VERSION =b",
		"duplicate key":   "HELLO VERSION A=1 A=2",
		"too many":        "HELLO VERSION" + many.String(),
	} {
		var c Command
		if err := c.Parse([]byte(line)); !errors.Is(err, ErrSyntax) {
			t.Errorf("%s: Parse error = %v, want ErrSyntax", name, err)
		}
	}
}

func TestOptionTypes(t *testing.T) {
	var c Command
	if err := c.Parse([]byte("SESSION CREATE N=65535 BIG=65536 NEG=-1 EMPTY= T=true F=false ON BAD=perhaps")); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		key  string
		want int
		ok   bool
	}{{"N", 65535, true}, {"BIG", 0, false}, {"NEG", 0, false}, {"EMPTY", 7, true}, {"NONE", 7, true}} {
		if n, err := c.Number(test.key, 7, 65535); n != test.want || (err == nil) != test.ok {
			t.Errorf("Number(%s) = %d, %v; want %d, success %v", test.key, n, err, test.want, test.ok)
		}
	}
	for _, test := range []struct {
		key      string
		want, ok bool
	}{{"T", true, true}, {"F", false, true}, {"ON", true, true}, {"NONE", false, true}, {"BAD", false, false}} {
		if b, err := c.Bool(test.key, false); b != test.want || (err == nil) != test.ok {
			t.Errorf("Bool(%s) = %v, %v; want %v, success %v", test.key, b, err, test.want, test.ok)
		}
	}
	if c.Has("NONE") || !c.Has("EMPTY") {
		t.Errorf("Has(NONE) = %v, Has(EMPTY) = %v; want false, true", c.Has("NONE"), c.Has("EMPTY"))
	}
}

func TestFlag(t *testing.T) {
	var c Command
	if err := c.Parse([]byte("STREAM ACCEPT A=True B=TRUE C D= E=false F=False G=no H=2 I=1")); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]bool{"A": true, "B": true, "C": true, "D": true, "E": false, "F": false, "G": false, "H": false, "I": true, "NONE": true} {
		if c.Flag(key, true) != want {
			t.Errorf("Flag(%s) = %v, want %v", key, !want, want)
		}
	}
}

// TestMessageIsPlain checks that a MESSAGE is short and contains no quotes, whatever the error.
// Some clients do not support escapes and crash on them.
func TestMessageIsPlain(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.String().Draw(t, "text")
		for _, line := range []string{
			string(AppendReply(nil, KindStreamStatus, errors.New(text))),
			string(AppendNamingReply(nil, "a.i2p", Named{}, fmt.Errorf("%q is wrong", text))),
		} {
			_, message, ok := strings.Cut(line, " MESSAGE=")
			inside := strings.TrimSuffix(strings.TrimPrefix(message, `"`), "\"\n")
			if !ok || strings.ContainsAny(inside, `"\`) || len(inside) > maxMessage+3 {
				t.Fatalf("line = %q, want a short MESSAGE without quotes or backslashes", line)
			}
		}
	})
}

// TestParseDatagramPassesOver checks that malformed options in a datagram header are ignored, and
// that the last of two values wins. One library sends all its options as bare numbers.
func TestParseDatagramPassesOver(t *testing.T) {
	for line, want := range map[string]string{
		"3.0 a B 7 8 18 40 30 true":                           "",
		"3.3 a B 0 0 18 40 30 true FROM_PORT=5":               "|FROM_PORT=5",
		"3.3 a B FROM_PORT=5 FROM_PORT=6 TO_PORT=\"7\" =8 x=": "|FROM_PORT=6|TO_PORT=7|x=",
	} {
		var c Command
		id, to, payload, err := c.ParseDatagram([]byte(line + "\npayload"))
		if err != nil || string(id) != "a" || string(to) != "B" || string(payload) != "payload" {
			t.Errorf("ParseDatagram(%s) = ID %s, destination %s, payload %s, %v; want a, B, payload, nil", line, id, to, payload, err)
		}
		if got := formatCommand(&c); got != formatCommand(&Command{})+want {
			t.Errorf("ParseDatagram(%s): command = %s, want options %q", line, got, want)
		}
	}
}

func TestPrint(t *testing.T) {
	for value, want := range map[string]string{
		"plain":      "K=plain",
		"":           `K=""`,
		"a b":        `K="a b"`,
		`say "hi" \`: `K="say \"hi\" \\"`,
		"two\nlines": `K="two lines"`,
		"bad\xff":    `K="bad` + "\ufffd" + `"`,
		"a=b==":      "K=a=b==",
	} {
		if got := string(AppendOption(nil, "K", value)); got != " "+want {
			t.Errorf("AppendOption(%q) = %s, want %s", value, got, want)
		}
	}
	if got := string(AppendReply(nil, KindNamingReply, Refusef(ResultKeyNotFound, "no such name"))); got != "NAMING REPLY RESULT=KEY_NOT_FOUND MESSAGE=\"no such name\"\n" {
		t.Errorf("AppendReply = %q, want a KEY_NOT_FOUND reply with a quoted message", got)
	}
}

// TestRoundTrip checks that every command in the table parses back to what was printed.
func TestRoundTrip(t *testing.T) {
	value := rapid.StringMatching(`[^\n\r\x00]{0,40}`)
	rapid.Check(t, func(t *rapid.T) {
		kind := Kind(rapid.IntRange(1, int(kindCount)-1).Draw(t, "kind"))
		if commands[kind].Form == FormText {
			kind = KindRawSend
		}
		values := rapid.MapOf(rapid.StringMatching(`[A-Za-z0-9._:]{1,12}`), value).Draw(t, "options")
		line := AppendCommand(nil, kind)
		for k, v := range values {
			line = AppendOption(line, k, v)
		}
		var c Command
		if err := c.Parse(line); err != nil {
			t.Fatalf("Parse(%q): %v", line, err)
		}
		if c.Kind != kind || len(c.options) != len(values) {
			t.Fatalf("Parse(%q) = %s, want kind %v with %d options", line, formatCommand(&c), kind, len(values))
		}
		for k, v := range values {
			if got := c.Value(k); got != v {
				t.Fatalf("Value(%s) = %q, want %q", k, got, v)
			}
		}
	})
}

func TestReader(t *testing.T) {
	r := NewReader(strings.NewReader("one\r\ntwo\n" + "payload" + "three\nno end"))
	for _, want := range []string{"one", "two", "", "three"} {
		if want == "" {
			b, err := r.Payload(7)
			if err != nil || string(b) != "payload" {
				t.Errorf("Payload(7) = %q, %v; want \"payload\"", b, err)
			}
			continue
		}
		if b, err := r.Line(); err != nil || string(b) != want {
			t.Errorf("Line = %q, %v; want %s", b, err, want)
		}
	}
	if b, err := r.Line(); err == nil {
		t.Errorf("Line returned the unterminated line %q, want an error", b)
	}
}

// TestReaderLimit checks that the line length limit is exact, regardless of how the input is split
// into reads.
func TestReaderLimit(t *testing.T) {
	for _, size := range []int{MaxLine - 1, MaxLine} {
		line := strings.Repeat("x", size) + "\n"
		for name, r := range map[string]*Reader{
			"whole": NewReader(strings.NewReader(line)),
			"bytes": NewReader(oneByteReader{strings.NewReader(line)}),
		} {
			b, err := r.Line()
			if fits := size < MaxLine; fits != (err == nil) || (fits && len(b) != size) || (!fits && !errors.Is(err, ErrLineTooLong)) {
				t.Errorf("%s, line of %d bytes: Line returned %d bytes, %v; want the whole line below MaxLine and ErrLineTooLong otherwise", name, size, len(b), err)
			}
		}
	}
}

type oneByteReader struct{ r *strings.Reader }

func (o oneByteReader) Read(b []byte) (int, error) { return o.r.Read(b[:1]) }

// TestSendOptionsRoundTrip checks that the server parses the options that a client writes.
func TestSendOptionsRoundTrip(t *testing.T) {
	for _, want := range []SendOptions{
		{}, {Tags: 40}, {TagThreshold: 30}, {Expires: time.Minute}, {NoLeaseSet: true},
		{Tags: 65535, TagThreshold: 65535, Expires: maxExpires * time.Second, NoLeaseSet: true},
	} {
		line := want.appendTo([]byte("RAW SEND"))
		var cmd Command
		var got SendOptions
		if err := cmd.Parse(line); err != nil {
			t.Fatal(err)
		}
		if err := cmd.SendOptions(&got); err != nil || got != want {
			t.Errorf("SendOptions of %s = %+v, %v; want %+v", line, got, err, want)
		}
	}
}

func TestSendOptionsRefuse(t *testing.T) {
	for _, option := range []string{"SEND_TAGS=-1", "TAG_THRESHOLD=65536", "EXPIRES=x"} {
		var cmd Command
		if err := cmd.Parse([]byte("RAW SEND " + option)); err != nil {
			t.Fatal(err)
		}
		got := SendOptions{Tags: 1}
		if err := cmd.SendOptions(&got); err == nil || got.Tags != 1 {
			t.Errorf("SendOptions of %s = %v, options %+v; want an error and unchanged options", option, err, got)
		}
	}
}
