package samconform

import (
	"strings"
)

// A reply is a line from the bridge, or the reason why none was read.
type reply struct {
	c       *check
	line    string
	readErr string
	closed  bool
	verb    string            // the words before the first option
	options map[string]string // by key, unquoted
}

// String returns the line as received, or the reason why there is none.
func (r reply) String() string {
	if r.readErr != "" {
		return r.readErr
	}
	return redact(r.line)
}

// parse splits a line into up to two words and key=value pairs. Values may be quoted, with \
// escaping " and \ ("Encoding and Escaping").
func parse(c *check, line string) reply {
	r := reply{c: c, line: line, options: map[string]string{}}
	var words []string
	for rest := strings.TrimLeft(line, " "); rest != ""; rest = strings.TrimLeft(rest, " ") {
		word, quoted, tail := nextToken(rest)
		key, value, pair := strings.Cut(word, "=")
		if quoted || (pair && len(words) > 0) {
			r.options[key] = value
		} else {
			words = append(words, word)
		}
		rest = tail
	}
	r.verb = strings.Join(words, " ")
	return r
}

// nextToken returns the first word of s, with quotes and escapes removed.
func nextToken(s string) (word string, quoted bool, rest string) {
	var b strings.Builder
	inside := false
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '"':
			inside, quoted = !inside, true
		case c == '\\' && inside && i+1 < len(s):
			i++
			b.WriteByte(s[i])
		case c == ' ' && !inside:
			return b.String(), quoted, s[i:]
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), quoted, ""
}

// is fails unless the reply has the given verb and options. An option is "KEY=value", "KEY=a|b" for
// one of several values, "KEY" for any value, or "!KEY" for an absent key. RESULT=I2P_ERROR also
// requires a MESSAGE, as in every such line of the specification.
func (r reply) is(verb string, wants ...string) reply {
	if r.readErr != "" || r.verb != verb {
		r.c.fail("%s; want %s %s", r, verb, strings.Join(wants, " "))
	}
	for _, want := range wants {
		if !r.has(want) {
			r.c.fail("%s; want %s", r, want)
		}
	}
	if r.options["RESULT"] == "I2P_ERROR" && r.options["MESSAGE"] == "" {
		r.c.fail("%s; want a MESSAGE", r)
	}
	return r
}

func (r reply) has(want string) bool {
	if key, absent := strings.CutPrefix(want, "!"); absent {
		_, present := r.options[key]
		return !present
	}
	key, values, pair := strings.Cut(want, "=")
	got, present := r.options[key]
	if !pair {
		return present
	}
	for value := range strings.SplitSeq(values, "|") {
		if present && got == value {
			return true
		}
	}
	return false
}

// wantError fails unless the reply is an error with the given verb.
func (r reply) wantError(verb string) reply {
	r.is(verb, "RESULT")
	if r.options["RESULT"] == "OK" {
		r.c.fail("%s; want an error", r)
	}
	return r
}

// refusedOrClosed is like refused, but also accepts a closed connection. It is for cases where the
// specification allows either.
func (r reply) refusedOrClosed(verb string) reply {
	if r.closed {
		return r
	}
	return r.wantError(verb)
}

// errorOrClosed fails unless the bridge replied with an error, with any verb, or closed the
// connection.
func (r reply) errorOrClosed() {
	if (r.readErr != "" && !r.closed) || (r.readErr == "" && (!r.has("RESULT") || r.has("RESULT=OK"))) {
		r.c.fail("%s; want an error or a disconnect", r)
	}
}
