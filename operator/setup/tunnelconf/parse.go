package tunnelconf

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/onelease/onelease/internal/userfile"
)

// A section describes one tunnel, in either i2pd's or Java I2P's format.
type section struct {
	file    string
	line    int
	name    string
	java    bool
	options []*option // in the order of the file

	ignored []int   // lines that are not options, and that the router ignores
	invalid []error // syntax errors, which matter unless the tunnel is skipped
	// afterGap is set for a Java tunnel whose number comes after a gap in the numbering.
	afterGap bool
}

// An option is one line of a section. For Java I2P the key excludes the prefix "tunnel.N." and,
// unless the option is misplaced, the prefix "option.".
type option struct {
	key, value string
	line       int
	raw        string // the value with a trailing comment, which i2pd does not strip
	used       bool   // the option was converted or reported
	misplaced  bool   // Java I2P ignores the option, because "option." is missing or wrong
}

func (s *section) find(key string) *option {
	for _, o := range s.options {
		if o.key == key && !o.misplaced {
			return o
		}
	}
	return nil
}

// These limits bound the time that the quadratic searches take on a malicious file.
const (
	maxSections = 1024
	maxOptions  = 1024
)

var (
	header          = regexp.MustCompile(`^\[\s*([^\]]*?)\s*\]\s*([#;].*)?$`)
	trailingComment = regexp.MustCompile(`(^|\s)[#;].*$`)
	javaPrefix      = regexp.MustCompile(`^tunnel\.\d+\.`)
)

// javaProperties are the keys that Java I2P reads without the prefix "option." (see
// TunnelController.java). It reads all other keys only with that prefix.
var javaProperties = []string{
	"type", "name", "description", "configFile", "startOnLoad", "privKeyFile", "filterDefinition", "i2cpHost", "i2cpPort",
	"targetHost", "targetPort", "spoofedHost", "interface", "listenPort", "targetDestination", "proxyList", "sharedClient",
}

var errSyntax = errors.New("want a section, key = value, or a comment; is this a tunnels.conf or an i2ptunnel.config?")

// parse reads a tunnels.conf, an i2ptunnel.config, or a file in i2ptunnel.config.d, which has one
// tunnel without prefixes. Errors never quote a line, because it may contain a secret.
func parse(file string, content []byte) ([]*section, error) {
	p := parser{file: file, byPrefix: map[string]*section{}}
	// The routers accept any encoding in comments and descriptions.
	text, err := userfile.TextOf([]byte(strings.ToValidUTF8(string(userfile.Text(content)), "\ufffd")))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	lines := strings.Split(strings.Map(normalize, string(text)), "\n")
	p.java = !strings.HasSuffix(file, ".conf")
	for _, line := range lines {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "[") || javaPrefix.MatchString(line) {
			p.java = line[0] != '['
			break
		}
	}
	for i, line := range lines {
		if err := p.parseLine(strings.TrimSpace(line), i+1); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, i+1, err)
		}
	}
	for _, s := range p.sections {
		if name := s.find("name"); s.java && name != nil && name.value != "" {
			s.name = name.value
			name.used = true
		}
	}
	if outside := p.byPrefix[""]; p.java && outside != nil && outside.find("type") == nil && len(p.sections) == 1 {
		return nil, fmt.Errorf("%s:%d: an option outside any tunnel; is this a tunnels.conf or an i2ptunnel.config?", file, outside.line)
	}
	if p.java {
		p.markGaps()
	}
	return p.sections, nil
}

// markGaps sets afterGap for the numbered tunnels that come after a gap in the numbering.
func (p *parser) markGaps() {
	for prefix, s := range p.byPrefix {
		s.afterGap = prefix != ""
	}
	for n := 0; ; n++ {
		s := p.byPrefix[fmt.Sprintf("tunnel.%d.", n)]
		if s == nil {
			return
		}
		s.afterGap = false
	}
}

// normalize replaces the special spaces of pasted text, and drops invisible characters.
func normalize(r rune) rune {
	switch {
	case r == '\n':
		return r
	case unicode.IsSpace(r):
		return ' '
	case unicode.Is(unicode.Cf, r):
		return -1
	case unicode.IsControl(r):
		return '\ufffd'
	}
	return r
}

type parser struct {
	file     string
	java     bool
	sections []*section
	byPrefix map[string]*section // keyed by section name in i2pd's format
}

func (p *parser) parseLine(line string, number int) error {
	if line == "" || line[0] == '#' || line[0] == ';' {
		return nil
	}
	if m := header.FindStringSubmatch(line); m != nil && !p.java {
		if first := p.byPrefix[m[1]]; first != nil && len(first.options) > 0 {
			return fmt.Errorf("line %d already has a section of this name", first.line)
		}
		return p.beginSection(m[1], m[1], number)
	}
	if p.java {
		line, _, _ = strings.Cut(line, "#")
	}
	key, raw, ok := strings.Cut(line, "=")
	o := &option{key: strings.TrimSpace(key), raw: strings.TrimSpace(raw), line: number}
	isOption := ok && o.key != "" && !strings.ContainsAny(o.key, " [\"'")
	switch {
	case p.java:
		return p.addJava(o, isOption)
	case line[0] == '[', len(p.sections) == 0 && !isOption:
		return errSyntax
	case len(p.sections) == 0:
		return errors.New("an option before the first [section]; is this a tunnels.conf?")
	}
	s := p.sections[len(p.sections)-1]
	switch first := s.find(o.key); {
	case !ok || o.key == "":
		return s.reject(number, errSyntax)
	case !isOption:
		return s.ignore(number)
	case first != nil:
		return s.reject(number, fmt.Errorf("line %d already sets %s", first.line, o.key))
	}
	o.value = strings.TrimSpace(trailingComment.ReplaceAllString(raw, ""))
	return s.add(o)
}

func (p *parser) addJava(o *option, isOption bool) error {
	prefix := javaPrefix.FindString(o.key)
	if p.byPrefix[prefix] == nil {
		if err := p.beginSection(prefix, strings.TrimSuffix(prefix, "."), o.line); err != nil {
			return err
		}
	}
	s := p.byPrefix[prefix]
	if !isOption {
		return s.ignore(o.line)
	}
	o.key, o.value = o.key[len(prefix):], o.raw
	key, prefixed := strings.CutPrefix(o.key, "option.")
	o.misplaced = prefixed == slices.Contains(javaProperties, key)
	if o.misplaced {
		return s.add(o)
	}
	o.key = key
	if first := s.find(o.key); first != nil {
		*first = *o // Java I2P uses the last occurrence of a key
		return nil
	}
	return s.add(o)
}

func (p *parser) beginSection(prefix, name string, line int) error {
	if len(p.sections) == maxSections {
		return fmt.Errorf("more than %d tunnels", maxSections)
	}
	p.byPrefix[prefix] = &section{file: p.file, line: line, name: name, java: p.java}
	p.sections = append(p.sections, p.byPrefix[prefix])
	return nil
}

func (s *section) add(o *option) error {
	s.options = append(s.options, o)
	return s.checkSize()
}

func (s *section) ignore(line int) error {
	s.ignored = append(s.ignored, line)
	return s.checkSize()
}

func (s *section) reject(line int, err error) error {
	s.invalid = append(s.invalid, fmt.Errorf("%s:%d: %w", s.file, line, err))
	return s.checkSize()
}

func (s *section) checkSize() error {
	if len(s.options)+len(s.ignored)+len(s.invalid) > maxOptions {
		return fmt.Errorf("more than %d options in a tunnel", maxOptions)
	}
	return nil
}
