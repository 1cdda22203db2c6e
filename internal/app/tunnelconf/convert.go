package tunnelconf

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/upd"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// A converter turns sections into sites.
type converter struct {
	Options
	findKeys func(*section, *option) (keyFile, error)

	sites   []*site
	clients map[i2p.Hash]*section // i2pd's first client tunnel with these keys
	router  upd.Router            // the source router
	notes   []string
	errs    []error
}

// A site is the server tunnels of one Destination.
type site struct {
	name       string
	source     keyFile // zero if the keys are transient
	keysPath   string  // in the new configuration
	first      *section
	tunnels    i2p.TunnelSpec
	maxStreams int
	services   []*service
}

// A service has the settings of a built-in proxy.
type service struct {
	name        string
	scheme      string
	address     string // of the target
	port        int
	defaultPort bool
	settings    []setting // the others
}

type setting struct {
	key   string
	value any // bool, int, string or []string
}

func (s *service) set(key string, value any) { s.settings = append(s.settings, setting{key, value}) }

// A tunnel is a section that is being converted.
type tunnel struct {
	*converter
	*section
}

func (c *converter) convert(sections []*section) (*Result, error) {
	c.clients = map[i2p.Hash]*section{}
	for _, s := range sections {
		switch t := (tunnel{c, s}); {
		case slices.Contains(c.Skip, s.name):
			t.notef("not imported: --skip")
		case s.java:
			t.convertJava()
		default:
			t.convertI2pd()
		}
	}
	for _, name := range c.Skip {
		if !slices.ContainsFunc(sections, func(s *section) bool { return s.name == name }) {
			c.errs = append(c.errs, fmt.Errorf("--skip %q: no tunnel has that name", name))
		}
	}
	if len(c.sites) == 0 && len(c.errs) == 0 {
		return nil, errors.New(strings.Join(append(c.notes, "found no server tunnel to import"), "\n"))
	}
	if len(c.errs) > 0 {
		return nil, errors.Join(c.errs...)
	}
	return c.render()
}

func (t tunnel) where(line int) string { return fmt.Sprintf("%s:%d: [%s]", t.file, line, t.name) }

func (t tunnel) notef(format string, args ...any) {
	t.notes = append(t.notes, t.where(t.line)+" "+fmt.Sprintf(format, args...))
}

// failf reports an error of an option, or of the section if o is nil.
func (t tunnel) failf(o *option, format string, args ...any) {
	if o == nil {
		t.errs = append(t.errs, fmt.Errorf("%s %s", t.where(t.line), fmt.Sprintf(format, args...)))
	} else {
		t.errs = append(t.errs, fmt.Errorf("%s %s: %s", t.where(o.line), o.key, fmt.Sprintf(format, args...)))
	}
}

// take returns an option that has a value, or nil, and marks it as used.
func (t tunnel) take(key string) *option {
	o := t.find(key)
	if o == nil {
		return nil
	}
	if !o.used && o.raw != o.value {
		t.notef("%s: the rest of line %d was taken for a comment; i2pd has no such comments, and may have ignored the option", key, o.line)
	}
	if o.used = true; o.value == "" {
		return nil
	}
	return o
}

func (t tunnel) text(key string) string {
	if o := t.take(key); o != nil {
		return o.value
	}
	return ""
}

func (t tunnel) require(keys ...string) bool {
	ok := true
	for _, key := range keys {
		if t.take(key) == nil {
			t.failf(nil, "has no %s", key)
			ok = false
		}
	}
	return ok
}

func (t tunnel) number(key string, preset, least, most int) int {
	o := t.take(key)
	if o == nil {
		return preset
	}
	n, err := strconv.Atoi(o.value)
	if err != nil || n < least || n > most {
		t.failf(o, "want a number from %d to %d, not %.20q", least, most, o.value)
		return preset
	}
	return n
}

// flag accepts only what the source router reads as it is meant.
func (t tunnel) flag(key string, preset bool) bool {
	o := t.take(key)
	switch {
	case o == nil:
		return preset
	case o.value == "true" || t.java && strings.EqualFold(o.value, "true") || !t.java && o.value == "1":
		return true
	case o.value == "false" || t.java && strings.EqualFold(o.value, "false") || !t.java && o.value == "0":
		return false
	}
	t.failf(o, "want true or false; the source router does not read %.20q as it is meant", o.value)
	return preset
}

// noLimit stands for the upper bound of a number that has none.
const noLimit = 1<<31 - 1

// site returns the site with the keys that an option names, or nil after an error. The first section of a
// Destination decides its tunnels, as in i2pd. Without keys the site is a new one.
func (t tunnel) site(keys *option, quantity, maxStreams int) *site {
	s := &site{first: t.section}
	if keys != nil {
		var err error
		if s.source, err = t.findKeys(t.section, keys); err != nil {
			t.failf(keys, "%v", err)
			return nil
		}
		hash := s.source.keys.Destination.Hash()
		for _, other := range t.sites {
			if other.source.keys != nil && other.source.keys.Destination.Hash() == hash {
				return other
			}
		}
		s.first = cmp.Or(t.clients[hash], s.first)
	}
	s.name = unique(t.name, "site", func(name string) bool {
		return slices.ContainsFunc(t.sites, func(s *site) bool { return s.name == name })
	})
	first := tunnel{t.converter, s.first}
	if s.first != t.section {
		t.notef("has the tunnel settings of [%s], the first section with these keys", s.first.name)
		first.checkProtections()
	}
	s.tunnels = i2p.TunnelSpec{Inbound: first.side("inbound", quantity), Outbound: first.side("outbound", quantity)}
	s.maxStreams = max(first.number("i2p.streaming.maxConcurrentStreams", maxStreams, -1, noLimit), 0)
	if s.keysPath = s.source.path; keys != nil && t.CopyKeys != "" {
		s.keysPath, _ = filepath.Abs(filepath.Join(t.CopyKeys, s.name+".dat")) // copyKeys reports a bad path
	} else if keys != nil && !s.source.private {
		t.notef("others can read the key file, which onelease up refuses: use --copy-keys, or run chmod 600 %s", userfile.Quote(s.keysPath))
	}
	t.sites = append(t.sites, s)
	return s
}

func (t tunnel) side(direction string, quantity int) i2p.TunnelSide {
	side := i2p.TunnelSide{
		Length:   t.number(direction+".length", 3, 0, i2p.MaxTunnelLength),
		Variance: t.number(direction+".lengthVariance", 0, -i2p.MaxTunnelLength, i2p.MaxTunnelLength),
		Quantity: min(t.number(direction+".quantity", quantity, 1, noLimit), i2p.MaxLeases), // as both routers do
	}
	if !t.java { // i2pd keeps one hop
		side.Variance = max(side.Variance, min(1-side.Length, 0))
	}
	if least, _ := side.Lengths(); least == 0 && len(t.OwnRouters) > 0 {
		t.failf(t.find(direction+".length"), "Onelease routers build no tunnels of zero hops: use a stock router, or longer tunnels")
	}
	return side
}

var notInName = regexp.MustCompile(`[^a-z0-9._-]+`)

// unique makes a valid name that is not taken.
func unique(name, fallback string, taken func(string) bool) string {
	name = strings.Trim(notInName.ReplaceAllString(strings.ToLower(name), "-"), "._-")
	name = cmp.Or(name[:min(len(name), 56)], fallback)
	for candidate, n := name, 2; ; candidate, n = fmt.Sprint(name, "-", n), n+1 {
		if !taken(candidate) {
			return candidate
		}
	}
}

// add gives a service its port, unless an earlier one has it. The first service for streams, and the first
// for datagrams, also gets the other ports, until one has port 0.
func (t tunnel) add(s *site, next *service) {
	next.defaultPort = next.port != 0
	for _, other := range s.services {
		if (other.scheme == "udp") != (next.scheme == "udp") {
			continue
		}
		if other.port == next.port {
			t.notef("not imported: %s has the same keys and port", other.name)
			return
		}
		next.defaultPort = false
	}
	for _, other := range s.services {
		if next.port == 0 && (other.scheme == "udp") == (next.scheme == "udp") {
			other.defaultPort = false
		}
	}
	next.name = unique(next.name, "proxy", func(name string) bool {
		return slices.ContainsFunc(s.services, func(s *service) bool { return s.name == name })
	})
	s.services = append(s.services, next)
}

// noteUnused names the options that nothing has used.
func (t tunnel) noteUnused() {
	var keys []string
	for _, o := range t.options {
		if !o.used {
			keys = append(keys, o.key)
		}
	}
	if len(keys) > 0 {
		t.notef("options not carried over: %s", strings.Join(keys, ", "))
	}
}
