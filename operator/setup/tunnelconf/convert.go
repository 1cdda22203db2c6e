package tunnelconf

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
)

// A converter turns sections into sites.
type converter struct {
	Options
	findKeys func(*section, *option) (keyFile, error)
	hosts    string // the content of /etc/hosts

	sites   []*site
	clients map[string]*section // the first i2pd client tunnel that uses each Destination, by identity
	router  upprocess.Router    // the source router
	notes   []string
	errs    []error
}

// A site holds the server tunnels of one Destination.
type site struct {
	name         string
	identity     string  // see tunnel.identify
	source       keyFile // zero if the keys are transient
	keysPath     string  // the key file's path in the new configuration
	firstSection *section
	tunnels      i2p.TunnelSpec
	maxStreams   int
	services     []*service
	privacy      privacy.Settings
	clientsPath  string // the file of privacy.Clients; empty if there are none
}

func (s *site) servesHTTP() bool {
	return slices.ContainsFunc(s.services, func(s *service) bool { return s.scheme == "http" || s.scheme == "https" })
}

// A service holds the settings of a built-in proxy.
type service struct {
	name        string
	scheme      string
	address     string // the target's address
	port        int
	defaultPort bool
	settings    []setting // all other settings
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
	c.clients = map[string]*section{}
	for _, s := range sections {
		switch t := (tunnel{c, s}); {
		case slices.Contains(c.Skip, s.name):
			t.notef("not imported: --skip")
		case len(s.invalid) > 0:
			c.errs = append(c.errs, s.invalid...)
		case s.java:
			t.convertJava()
		default:
			t.convertI2pd()
		}
	}
	c.checkNames("--skip", c.Skip, sections)
	c.checkNames("--include", c.Include, sections)
	for _, name := range c.Include {
		if slices.Contains(c.Skip, name) {
			c.errs = append(c.errs, fmt.Errorf("tunnel %q is named by both --include and --skip", name))
		}
	}
	if len(c.sites) == 0 && len(c.errs) == 0 {
		var reasons []error
		for _, note := range c.notes {
			reasons = append(reasons, errors.New(note))
		}
		return nil, errors.Join(userfile.JoinProblems(reasons), errors.New("found no server tunnel to import"))
	}
	if len(c.errs) > 0 {
		return nil, userfile.JoinProblems(c.errs)
	}
	return c.render()
}

// checkNames reports an error for each value of a flag that is not the name of a tunnel.
func (c *converter) checkNames(flag string, names []string, sections []*section) {
	for _, name := range names {
		if !slices.ContainsFunc(sections, func(s *section) bool { return s.name == name }) {
			c.errs = append(c.errs, fmt.Errorf("%s %q: no tunnel has that name", flag, name))
		}
	}
}

func (t tunnel) location(line int) string { return fmt.Sprintf("%s:%d: [%s]", t.file, line, t.name) }

func (t tunnel) notef(format string, args ...any) {
	t.notes = append(t.notes, t.location(t.line)+" "+fmt.Sprintf(format, args...))
}

// failf records an error in option o, or in the section if o is nil.
func (t tunnel) failf(o *option, format string, args ...any) {
	if o == nil {
		t.errs = append(t.errs, fmt.Errorf("%s %s", t.location(t.line), fmt.Sprintf(format, args...)))
	} else {
		t.errs = append(t.errs, fmt.Errorf("%s %s: %s", t.location(o.line), o.key, fmt.Sprintf(format, args...)))
	}
}

// take marks the option with the given key as used and returns it. It returns nil if the option is
// missing or empty.
func (t tunnel) take(key string) *option {
	o := t.find(key)
	if o == nil {
		return nil
	}
	if !o.used && o.raw != o.value {
		t.notef("%s: the rest of line %d was treated as a comment; i2pd has no such comments, and may have ignored the option", key, o.line)
	}
	o.used = true
	if o.value == "" {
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

// require reports whether all the given options are set. The source router does not start a tunnel
// that lacks one of them.
func (t tunnel) require(keys ...string) bool {
	for _, key := range keys {
		if t.take(key) == nil {
			t.notStarted("the tunnel has no " + key)
			return false
		}
	}
	return true
}

// notStarted skips a tunnel that the source router cannot start. Skipping is an error if the
// operator named the tunnel with --include.
func (t tunnel) notStarted(reason string) {
	if slices.Contains(t.Include, t.name) {
		t.failf(nil, "cannot be imported: %s", reason)
	} else {
		t.notef("not imported, as its router does not start it: %s", reason)
	}
}

var hostPattern = regexp.MustCompile(`^([\w.-]+|\[[\w:.%]+\])(:\d+)?$`)

// checkHost records an error unless value is a host with an optional port. Quoted values are errors
// too, because the source routers do not remove quotes.
func (t tunnel) checkHost(o *option, value, setting string) {
	if !hostPattern.MatchString(value) {
		t.failf(o, "%.80q is not a valid %s: want a host name or IP address, without quotes", o.value, setting)
	}
}

// spoofHost converts an option that replaces the Host header, and returns the host without its
// port.
func (t tunnel) spoofHost(s *service, o *option) string {
	if o == nil {
		return ""
	}
	t.checkHost(o, o.value, "spoof-host")
	s.set("spoof-host", o.value)
	if host, _, err := net.SplitHostPort(o.value); err == nil {
		return host
	}
	return strings.Trim(o.value, "[]")
}

func (t tunnel) number(key string, defaultValue, lo, hi int) int {
	o := t.take(key)
	if o == nil {
		return defaultValue
	}
	n, err := strconv.Atoi(o.value)
	if err != nil || n < lo || n > hi {
		t.failf(o, "want a number from %d to %d, not %.20q", lo, hi, o.value)
		return defaultValue
	}
	return n
}

// flag returns a boolean option. It accepts only the spellings that the source router interprets
// correctly.
func (t tunnel) flag(key string, defaultValue bool) bool {
	o := t.take(key)
	switch {
	case o == nil:
		return defaultValue
	case o.value == "true" || (t.java && strings.EqualFold(o.value, "true")) || (!t.java && o.value == "1"):
		return true
	case o.value == "false" || (t.java && strings.EqualFold(o.value, "false")) || (!t.java && o.value == "0"):
		return false
	}
	t.failf(o, "want true or false; the source router misinterprets %.20q", o.value)
	return defaultValue
}

// noLimit is the upper bound for numeric options that have no maximum.
const noLimit = 1<<31 - 1

// identify returns an identity, which is the same for all tunnels of a Destination, and the
// Destination's key file. The key file is the zero value for i2pd's transient keys.
func (t tunnel) identify(keys *option) (identity string, file keyFile, err error) {
	switch {
	case !t.java && keys.value == sharedKeys:
		return sharedKeys, file, nil
	case !t.java && strings.HasPrefix(keys.value, transientKeys): // i2pd shares transient keys within a file
		return t.file + "\x00" + keys.value, file, nil
	}
	if file, err = t.findKeys(t.section, keys); err != nil {
		return "", file, err
	}
	return file.keys.Destination.Base32(), file, nil
}

// site returns the site for the key file that the keys option names, creating the site if
// necessary. It returns nil after recording an error. As in i2pd, the first section that uses a
// Destination determines the length and quantity of its tunnels.
func (t tunnel) site(keys *option, quantity, maxStreams int) *site {
	identity, source, err := t.identify(keys)
	if err != nil {
		t.failf(keys, "%v", err)
		return nil
	}
	if i := slices.IndexFunc(t.sites, func(s *site) bool { return s.identity == identity }); i >= 0 {
		t.repeatsPrivacy(t.sites[i])
		return t.sites[i]
	}
	if source.keys == nil {
		t.notef("has no key file: it gets a new address, which then stays the same")
	}
	s := &site{identity: identity, source: source, firstSection: cmp.Or(t.clients[identity], t.section)}
	s.name = uniqueName(t.name, "site", func(name string) bool {
		return slices.ContainsFunc(t.sites, func(s *site) bool { return s.name == name })
	})
	first := tunnel{t.converter, s.firstSection}
	if identity == sharedKeys {
		t.notef("has default tunnel settings: i2pd ignores those of a section with keys = %s", sharedKeys)
		first.section = &section{}
	} else if s.firstSection != t.section {
		t.notef("has the tunnel settings of [%s], the first section with these keys", s.firstSection.name)
	}
	first.convertPrivacy(s)
	if identity != sharedKeys && s.firstSection != t.section {
		first.checkProtections()
	}
	s.tunnels = i2p.TunnelSpec{Inbound: first.side("inbound", quantity), Outbound: first.side("outbound", quantity)}
	s.maxStreams = max(first.number("i2p.streaming.maxConcurrentStreams", maxStreams, -1, noLimit), 0)
	s.keysPath = s.source.path
	if source.keys != nil && t.CopyKeys != "" {
		s.keysPath, _ = filepath.Abs(filepath.Join(t.CopyKeys, s.name+".dat")) // copyKeys reports a bad path
	} else if source.keys != nil && !s.source.private {
		t.notef("others can read the key file, which onelease up refuses: use --copy-keys, or run chmod 600 %s", userfile.Quote(s.keysPath))
	}
	t.sites = append(t.sites, s)
	return s
}

func (t tunnel) side(direction string, quantity int) i2p.TunnelSide {
	side := i2p.TunnelSide{
		Length:   t.number(direction+".length", 3, 0, i2p.MaxTunnelLength),
		Variance: t.number(direction+".lengthVariance", 0, -i2p.MaxTunnelLength, i2p.MaxTunnelLength),
		Quantity: min(t.number(direction+".quantity", quantity, 1, noLimit), i2p.MaxLeases), // both source routers apply this cap
	}
	if !t.java { // i2pd never lets the variance reduce a tunnel below one hop
		side.Variance = max(side.Variance, min(1-side.Length, 0))
	}
	switch minLength, _ := side.Lengths(); {
	case minLength == 0 && len(t.OwnRouters) > 0:
		t.failf(t.find(direction+".length"), "Onelease routers build no tunnels of zero hops: use a stock router, or longer tunnels")
	case minLength == 0:
		t.notef("WARNING: %s tunnels can have zero hops, which reveals the router's IP address: check %[1]s-length and %[1]s-variance", direction)
	case minLength == 1:
		t.notef("WARNING: %s tunnels can have only one hop, which gives little anonymity: check %[1]s-length and %[1]s-variance", direction)
	}
	return side
}

var invalidNameChars = regexp.MustCompile(`[^a-z0-9._-]+`)

// uniqueName derives a valid name from name that is not yet taken.
func uniqueName(name, fallback string, taken func(string) bool) string {
	name = strings.Trim(invalidNameChars.ReplaceAllString(strings.ToLower(name), "-"), "._-")
	name = cmp.Or(name[:min(len(name), 56)], fallback)
	for candidate, n := name, 2; ; candidate, n = fmt.Sprint(name, "-", n), n+1 {
		if !taken(candidate) {
			return candidate
		}
	}
}

// add adds next to the services of s, unless an earlier service already uses its port. Streams and
// datagrams are handled separately. The first service of each kind is also the default service,
// which handles all ports that have no service of their own. A service with port 0 replaces it as
// the default.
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
	next.name = uniqueName(next.name, "proxy", func(name string) bool {
		return slices.ContainsFunc(s.services, func(s *service) bool { return s.name == name })
	})
	s.services = append(s.services, next)
}

// noteUnused adds notes for the options and lines that were not used.
func (t tunnel) noteUnused() {
	var keys, misplaced []string
	for _, o := range t.options {
		switch {
		case o.used:
		case o.misplaced:
			misplaced = append(misplaced, o.key)
		default:
			keys = append(keys, o.key)
		}
	}
	if len(misplaced) > 0 {
		t.notef("ignored, as in Java I2P, because the prefix \"option.\" is missing or does not belong there: %s", strings.Join(misplaced, ", "))
	}
	for _, line := range t.ignored {
		t.notef("line %d is not a valid option, and is ignored as in the source router", line)
	}
	if len(keys) > 0 {
		t.notef("options not carried over: %s", strings.Join(keys, ", "))
	}
}
