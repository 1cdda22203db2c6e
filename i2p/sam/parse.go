package sam

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	// MaxLine is the longest line that is read, in bytes with its newline.
	// The longest useful one is a SESSION CREATE with private keys and many
	// options, about 3 KiB.
	MaxLine = 8 << 10
	// MaxPayload is the largest packet in bytes ("V3 Datagram MTU Considerations"). I2CP accepts
	// slightly less.
	MaxPayload = 64 << 10

	// minBuffer is the buffer size for a connection that sends little.
	minBuffer = 1 << 10
	maxBuffer = MaxLine + MaxPayload
	// maxEmptyReads is how many consecutive reads may return neither data nor an error.
	maxEmptyReads = 100
)

// ErrLineTooLong means that a line has more than MaxLine bytes.
var ErrLineTooLong = errors.New("line too long")

// A Reader reads the lines and payloads of a control connection. Its buffer is small at first and
// grows with the data received, never with an announced size: to MaxLine for a line, and to 72 KiB
// on a connection with payloads. The buffer never shrinks, so many packets are read at a time
// without allocating.
type Reader struct {
	src io.Reader
	// buf[from:to] was read from src and not yet returned.
	buf         []byte
	from, to    int
	err         error // from src; returned once buf is drained
	hasPayloads bool
}

// NewReader returns a Reader on r.
func NewReader(r io.Reader) *Reader { return &Reader{src: r} }

// Line returns the next line without its newline. The line is valid until the next call, and the
// caller may modify it. Line fails with ErrLineTooLong as soon as there are MaxLine bytes without a
// newline. After a temporary error, such as a deadline, it may be called again without losing data.
func (r *Reader) Line() ([]byte, error) {
	for seen := 0; ; {
		b := r.buf[r.from:min(r.to, r.from+MaxLine)]
		if n := bytes.IndexByte(b[seen:], '\n'); n >= 0 {
			n += seen
			r.from += n + 1
			return bytes.TrimSuffix(b[:n], []byte{'\r'}), nil
		}
		if len(b) == MaxLine {
			return nil, fmt.Errorf("no newline in %d bytes: %w", MaxLine, ErrLineTooLong)
		}
		seen = len(b)
		if err := r.fill(); err != nil {
			return nil, err
		}
	}
}

// Payload returns the next n bytes, which are valid until the next call. n must be at most
// MaxPayload.
func (r *Reader) Payload(n int) ([]byte, error) {
	r.hasPayloads = true
	for r.to-r.from < n {
		if err := r.fill(); err == io.EOF {
			return nil, io.ErrUnexpectedEOF
		} else if err != nil {
			return nil, err
		}
	}
	b := r.buf[r.from : r.from+n]
	r.from += n
	return b, nil
}

// Detach returns the buffered bytes that have not been consumed yet, and releases the buffer. The
// caller then reads the connection directly, as after a STREAM CONNECT. The result of the last call
// stays valid.
func (r *Reader) Detach() []byte {
	rest := bytes.Clone(r.buf[r.from:r.to])
	r.buf = nil
	r.from = 0
	r.to = 0
	return rest
}

// ReadAhead waits for further bytes without consuming any; the next Line returns them. A server
// that runs a long command calls it to detect that the connection has closed. It fails with
// ErrLineTooLong if MaxLine bytes are buffered.
func (r *Reader) ReadAhead() error {
	if r.to-r.from >= MaxLine {
		return fmt.Errorf("%d bytes are waiting to be read: %w", r.to-r.from, ErrLineTooLong)
	}
	return r.fill()
}

// fill reads at least one more byte into the buffer.
func (r *Reader) fill() error {
	if err := r.err; err != nil {
		r.err = nil
		return err
	}
	r.makeRoom()
	for range maxEmptyReads {
		n, err := r.src.Read(r.buf[r.to:])
		r.to += n
		switch {
		case n > 0:
			r.err = err
			return nil
		case err != nil:
			return err
		}
	}
	return io.ErrNoProgress
}

// makeRoom moves the unread bytes to the start of the buffer, or doubles the buffer if a single
// line or payload fills it. On a connection with payloads any full buffer grows, since more can
// then be read at a time.
func (r *Reader) makeRoom() {
	full := r.to == len(r.buf)
	if full && len(r.buf) < maxBuffer && (r.hasPayloads || r.from == 0) {
		grown := make([]byte, max(minBuffer, min(2*len(r.buf), maxBuffer)))
		r.from, r.to = 0, copy(grown, r.buf[r.from:r.to])
		r.buf = grown
		return
	}
	if r.from > 0 {
		r.from, r.to = 0, copy(r.buf, r.buf[r.from:r.to])
	}
}

// A Command is one parsed line. It is reused from line to line and refers to the bytes of the
// line: copy a value that must outlive it, as Value does.
type Command struct {
	// Kind is the line's row in the table, or KindUnknown.
	Kind Kind
	// Verb and Action are the first words in upper case, Action empty for a
	// line that has none.
	Verb, Action string
	// Text is the text after PING or PONG.
	Text []byte

	options []option
}

type option struct{ key, value []byte }

// clone returns a copy that outlives the line.
func (c *Command) clone() *Command {
	copied := *c
	copied.Text = bytes.Clone(c.Text)
	copied.options = make([]option, len(c.options))
	for i, o := range c.options {
		copied.options[i] = option{bytes.Clone(o.key), bytes.Clone(o.value)}
	}
	return &copied
}

// Has reports whether the option was given, with a value or without.
func (c *Command) Has(key string) bool {
	_, ok := c.find(key)
	return ok
}

// Value returns a copy of the option's value, empty if it was not given.
func (c *Command) Value(key string) string {
	v, _ := c.find(key)
	return string(v)
}

// Bytes returns the option's value in the parsed line, which must not be retained, and whether it
// was given.
func (c *Command) Bytes(key string) ([]byte, bool) { return c.find(key) }

// Options yields copies of all options, in the order of the line. A key without a value yields an
// empty value.
func (c *Command) Options() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for _, o := range c.options {
			if !yield(string(o.key), string(o.value)) {
				return
			}
		}
	}
}

// Number returns the option as a decimal number of at most limit, or fallback if it was not
// given or has no value.
func (c *Command) Number(key string, fallback, limit int) (int, error) {
	v, _ := c.find(key)
	if len(v) == 0 {
		return fallback, nil
	}
	n, ok := decimal(v, limit)
	if !ok {
		return 0, fmt.Errorf("%s=%.20q: want a number from 0 to %d: %w", key, v, limit, ErrSyntax)
	}
	return n, nil
}

// Bool returns the option as true or false, or fallback if it was not given. A key without a value
// is true, as in the Java router. Other values are an error; use Flag for options that stock
// routers' bridges also support.
func (c *Command) Bool(key string, fallback bool) (bool, error) {
	v, ok := c.find(key)
	if !ok {
		return fallback, nil
	}
	if len(v) == 0 {
		return true, nil
	}
	b, err := strconv.ParseBool(string(v))
	if err != nil {
		return false, fmt.Errorf("%s=%.20q: want true or false: %w", key, v, ErrSyntax)
	}
	return b, nil
}

// Flag returns the option as stock routers' SAM bridges interpret it: "true" in any case and a key
// without a value are true, and other values are false. Unlike those bridges, Flag also treats "1"
// and "t" as true.
func (c *Command) Flag(key string, fallback bool) bool {
	v, ok := c.find(key)
	if !ok {
		return fallback
	}
	return ParseFlag(string(v))
}

// ParseFlag reads an option's value as Flag does.
func ParseFlag(value string) bool {
	switch strings.ToLower(value) {
	case "", "true", "t", "1":
		return true
	}
	return false
}

func (c *Command) find(key string) ([]byte, bool) {
	for i := range c.options {
		if string(c.options[i].key) == key {
			return c.options[i].value, true
		}
	}
	return nil, false
}

// decimal parses an unsigned decimal number of at most limit.
func decimal(b []byte, limit int) (int, bool) {
	n := 0
	for _, c := range b {
		if c < '0' || c > '9' {
			return 0, false
		}
		if n = n*10 + int(c-'0'); n > limit {
			return 0, false
		}
	}
	return n, len(b) > 0
}

// MaxOptions is how many options a line may carry.
const MaxOptions = 128

var (
	// ErrSyntax means that a line or one of its options is malformed.
	ErrSyntax = errors.New("bad SAM line")
	// ErrEmpty means that a line is empty. Some programs send one after a payload, and servers
	// ignore it, as the Java router does.
	ErrEmpty = fmt.Errorf("empty line: %w", ErrSyntax)
)

// Parse reads a line, without its newline, into c. It changes the line: verb and action are put
// into upper case and escapes are resolved in place, so that a known command allocates nothing.
// Values may be quoted. A backslash escapes the next character in quoted and unquoted values
// alike ("Encoding and Escaping", and as in the Java router, where an unquoted password may
// have escaped quotes).
func (c *Command) Parse(line []byte) error {
	*c = Command{options: c.options[:0]}
	if !utf8.Valid(line) {
		return fmt.Errorf("line is not UTF-8: %w", ErrSyntax)
	}
	verb, rest := nextWord(line)
	upper(verb)
	if len(verb) == 0 {
		return ErrEmpty
	}
	switch verbForms[string(verb)] {
	case FormText:
		c.setWords(verb, nil)
		c.Text = rest
		return nil
	case FormAction:
		var action []byte
		action, rest = nextAction(rest)
		upper(action)
		c.setWords(verb, action)
	default:
		c.setWords(verb, nil)
	}
	return c.scan(rest)
}

// setWords sets Kind, Verb and Action, with the table's own strings for a known command.
func (c *Command) setWords(verb, action []byte) {
	c.Kind = kinds[words{string(verb), string(action)}]
	if c.Kind != KindUnknown {
		c.Verb = commands[c.Kind].Verb
		c.Action = commands[c.Kind].Action
		return
	}
	c.Verb, c.Action = string(verb), string(action)
}

// ParseDatagram reads a datagram that a client sends to the UDP port: "3.x ID DESTINATION
// [options]", a newline, and the payload ("Sending Repliable or Raw Datagrams"). The options are
// stored in c; malformed ones are ignored. All results alias b.
func (c *Command) ParseDatagram(b []byte) (id, destination, payload []byte, err error) {
	line, payload, ok := bytes.Cut(b, []byte{'\n'})
	if !ok || len(line) >= MaxLine || len(payload) == 0 || len(payload) > MaxPayload {
		return nil, nil, nil, fmt.Errorf("datagram of %d bytes without a header line or payload: %w", len(b), ErrSyntax)
	}
	version, rest := nextWord(bytes.TrimSuffix(line, []byte{'\r'}))
	id, rest = nextWord(rest)
	destination, rest = nextWord(rest)
	if !bytes.HasPrefix(version, []byte("3.")) {
		return nil, nil, nil, fmt.Errorf("datagram header does not begin with 3.0 to 3.%d: %w", NewestMinor, ErrSyntax)
	}
	*c = Command{options: c.options[:0]}
	c.scanHeader(rest)
	return id, destination, payload, nil
}

// scanHeader reads the options of a datagram's header line. Mistakes cannot be reported to the
// client, so, as in the Java router, malformed words are ignored and the last of duplicate options
// wins.
func (c *Command) scanHeader(b []byte) {
	for b = skipSpace(b); len(b) > 0; b = skipSpace(b) {
		var word []byte
		word, b = nextWord(b)
		key, value, ok := bytes.Cut(word, []byte{'='})
		if ok && len(key) > 0 {
			c.set(option{key, bytes.Trim(value, `"`)})
		}
	}
}

// set adds an option, or replaces its value if it is already present.
func (c *Command) set(o option) {
	for i := range c.options {
		if string(c.options[i].key) == string(o.key) {
			c.options[i].value = o.value
			return
		}
	}
	if len(c.options) < MaxOptions {
		c.options = append(c.options, o)
	}
}

// scan reads options to the end of b. A duplicate key is ambiguous and is rejected, as in the Java
// router.
func (c *Command) scan(b []byte) error {
	plain := bytes.IndexByte(b, '\t') < 0 && bytes.IndexByte(b, '\\') < 0
	for b = skipSpace(b); len(b) > 0; b = skipSpace(b) {
		n := 0
		for n < len(b) && b[n] != '=' && !isSpace(b[n]) {
			n++
		}
		o := option{key: b[:n]}
		if b = b[n:]; len(b) > 0 && b[0] == '=' {
			var err error
			o.value, b, err = scanValue(b[1:], plain)
			if err != nil {
				return fmt.Errorf("option %.40q: %w", o.key, err)
			}
		}
		if err := c.add(o); err != nil {
			return err
		}
	}
	return nil
}

func (c *Command) add(o option) error {
	switch {
	case len(o.key) == 0:
		return fmt.Errorf("option without a name before \"=\": %w", ErrSyntax)
	case len(c.options) == MaxOptions:
		return fmt.Errorf("more than %d options: %w", MaxOptions, ErrSyntax)
	}
	for i := range c.options {
		if string(c.options[i].key) == string(o.key) {
			return fmt.Errorf("option %.40q given twice: %w", o.key, ErrSyntax)
		}
	}
	c.options = append(c.options, o)
	return nil
}

// scanValue splits b into the value at its start and the rest. If plain is set, b has neither tabs
// nor backslashes, and bytes.IndexByte finds the end. That is many times faster for the 516
// characters of a Destination.
func scanValue(b []byte, plain bool) (value, rest []byte, err error) {
	switch {
	case len(b) > 0 && b[0] == '"':
		return scanQuoted(b[1:])
	case !plain:
		return scanEscaped(b)
	}
	n := bytes.IndexByte(b, ' ')
	if n < 0 {
		n = len(b)
	}
	return b[:n], b[n:], nil
}

// scanEscaped resolves the escapes of a value without quotes in place.
func scanEscaped(b []byte) (value, rest []byte, err error) {
	w, r := 0, 0
	for ; r < len(b) && !isSpace(b[r]); r++ {
		if b[r] == '\\' {
			if r++; r == len(b) {
				return nil, nil, fmt.Errorf("backslash with nothing after it: %w", ErrSyntax)
			}
		}
		b[w] = b[r]
		w++
	}
	return b[:w], b[r:], nil
}

// scanQuoted resolves the escapes of a quoted value in place.
func scanQuoted(b []byte) (value, rest []byte, err error) {
	w := 0
	for r := 0; r < len(b); r++ {
		switch {
		case b[r] == '"':
			rest = b[r+1:]
			if len(rest) > 0 && !isSpace(rest[0]) {
				return nil, nil, fmt.Errorf("no space after the closing quote: %w", ErrSyntax)
			}
			return b[:w], rest, nil
		case b[r] == '\\' && r+1 < len(b):
			r++
		}
		b[w] = b[r]
		w++
	}
	return nil, nil, fmt.Errorf("unterminated quote: %w", ErrSyntax)
}

// nextWord splits off the first word and the one space after it.
func nextWord(b []byte) (word, rest []byte) {
	b = skipSpace(b)
	for i := range b {
		if isSpace(b[i]) {
			return b[:i], b[i+1:]
		}
	}
	return b, nil
}

// nextAction splits off the second word, unless that is an option already.
func nextAction(b []byte) (action, rest []byte) {
	action, rest = nextWord(b)
	for _, c := range action {
		if c == '=' {
			return nil, b
		}
	}
	return action, rest
}

func skipSpace(b []byte) []byte {
	for len(b) > 0 && isSpace(b[0]) {
		b = b[1:]
	}
	return b
}

func isSpace(c byte) bool { return c == ' ' || c == '\t' }

func upper(b []byte) {
	for i, c := range b {
		if 'a' <= c && c <= 'z' {
			b[i] = c - 'a' + 'A'
		}
	}
}
