package tunnelconf

import (
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/userfile"
)

// A protection is an option that restricts access to a site or hides it, so that dropping the
// option would expose the site.
type protection struct {
	off    []string // values that disable the option, besides the empty string
	reason string
}

const (
	reasonLegacy   = "Onelease does not support the old encrypted LeaseSet with a shared AES key"
	reasonSecret   = "Onelease does not support a lookup password, which is part of the site's address"
	reasonInactive = "the option has no effect in the source router, so the site may be less private than intended: " +
		"the first tunnel with these keys needs i2cp.leaseSetType = 5, and clients of its i2cp.leaseSetAuthType (in Java I2P numbered from 0)"
	reasonType      = "Onelease publishes this type of LeaseSet only as type 5, set in the first tunnel with these keys"
	reasonMisplaced = "the source router ignores the option as it is written here, but it is meant as a protection"
)

var (
	falseValues = []string{"false", "0"}
	zeroValues  = []string{"0"}
	// cannotDrop has the reasons of the options without which a private site would be published.
	cannotDrop = []string{reasonLegacy, reasonSecret, reasonInactive, reasonType}
)

// protections maps lower-case option keys to protections. Options that the converter supports are
// already marked as used when checkProtections looks them up.
var protections = map[string]protection{
	"i2cp.encryptleaseset":  {falseValues, reasonLegacy},
	"i2cp.leasesettype":     {[]string{"1", "3"}, reasonType},
	"i2cp.leasesetauthtype": {zeroValues, reasonInactive},
	"i2cp.leasesetsecret":   {nil, reasonSecret},
	"i2cp.leasesetclient":   {nil, reasonInactive}, // matched as a prefix

	"i2cp.dontpublishleaseset": {falseValues, "onelease up always publishes the LeaseSet"},
	"explicitpeers":            {nil, "Onelease cannot restrict tunnels to given peers"},
	"inbound.explicitpeers":    {nil, "Onelease cannot restrict tunnels to given peers"},
	"outbound.explicitpeers":   {nil, "Onelease cannot restrict tunnels to given peers"},
	"trustedrouters":           {nil, "Onelease cannot restrict tunnels to given peers"},
	"webircpassword":           {nil, "Onelease does not send WEBIRC"},
	"filterdefinition":         {nil, "Onelease has no access filter files; it has allow, block and rate limits"},
	"maxposts":                 {zeroValues, reasonMisplaced},
	"maxtotalposts":            {zeroValues, reasonMisplaced},
	"rejectreferer":            {falseValues, "Onelease does not reject requests by Referer; the web server can"},
	"rejectuseragents":         {falseValues, "Onelease does not reject requests by User-Agent; the web server can"},

	"accesslist":            {nil, reasonMisplaced},
	"whitelist":             {nil, reasonMisplaced},
	"blacklist":             {nil, reasonMisplaced},
	"i2cp.enableaccesslist": {falseValues, reasonMisplaced},
	"i2cp.enableblacklist":  {falseValues, reasonMisplaced},
	"rejectinproxy":         {falseValues, reasonMisplaced},
	"enableuniquelocal":     {falseValues, reasonMisplaced},
	"ssl":                   {falseValues, reasonMisplaced},
	"usessl":                {falseValues, reasonMisplaced},
}

// checkProtections reports an error for each protection that was not carried over.
func (t tunnel) checkProtections() {
	for _, o := range t.options {
		key := strings.TrimPrefix(strings.ToLower(o.key), "option.")
		if strings.HasPrefix(key, "i2cp.leasesetclient.") {
			key = "i2cp.leasesetclient"
		}
		p, known := protections[key]
		switch {
		case o.used || !known:
		case o.value == "" || slices.Contains(p.off, strings.ToLower(o.value)):
			o.used = true
		case o.misplaced:
			t.unsupported(o, o.key, reasonMisplaced)
		case slices.Contains(cannotDrop, p.reason):
			o.used = true
			t.failf(o, "%s; leave the tunnel where it is, with --skip %s", p.reason, userfile.Quote(t.name))
		default:
			t.unsupported(o, o.key, p.reason)
		}
	}
}

// unsupported reports a protection that cannot be converted. It records an error, unless the
// operator has accepted the loss with --drop name.
func (t tunnel) unsupported(o *option, name, reason string) {
	o.used = true
	if slices.Contains(t.Drop, name) {
		t.notef("%s was dropped: %s", name, reason)
	} else {
		t.failf(o, "%s; accept that with --drop %s, or leave the tunnel out with --skip %s", reason, name, userfile.Quote(t.name))
	}
}

// visitors returns the b32 addresses of the visitors that option o lists.
func (t tunnel) visitors(o *option) (all []string) {
	for i, entry := range strings.FieldsFunc(o.value, func(r rune) bool { return r == ',' || r == ';' || r == ' ' }) {
		if hash, ok := parseVisitor(entry); ok {
			all = append(all, hash.Base32())
		} else {
			t.failf(o, "entry %d, %.20q, is not a b32 address, hash or Destination", i+1, entry)
		}
	}
	return all
}

func parseVisitor(entry string) (i2p.Hash, bool) {
	for _, text := range []string{entry, entry + ".b32.i2p", strings.TrimSuffix(entry, ".i2p")} {
		list, _ := admission.ParseList([]string{text})
		for hash := range list {
			return hash, true
		}
	}
	dest, err := i2p.ParseDestinationBase64(entry)
	if err != nil {
		return i2p.Hash{}, false
	}
	return dest.Hash(), true
}

// allow returns the setting for an allow list. An empty list is an error, because it admits no
// visitor in the source router but every visitor in Onelease.
func (t tunnel) allow(o *option) setting {
	errs := len(t.errs)
	list := t.visitors(o)
	if len(list) == 0 && len(t.errs) == errs {
		t.failf(o, "the allow list admits no visitor: add visitors, or leave the tunnel out with --skip %s", userfile.Quote(t.name))
	}
	return setting{"allow", list}
}

// A rate is a limit on the rate of new streams. Its java field is the default limit of Java I2P's
// server tunnels (see TunnelController.java).
type rate struct {
	option, setting string
	java            int
}

var rates = []rate{
	{"i2p.streaming.maxConnsPerMinute", "streams-per-minute", 30},
	{"i2p.streaming.maxConnsPerHour", "streams-per-hour", 80},
	{"i2p.streaming.maxConnsPerDay", "streams-per-day", 200},
	{"i2p.streaming.maxTotalConnsPerMinute", "total-streams-per-minute", 50},
	{"i2p.streaming.maxTotalConnsPerHour", "total-streams-per-hour", 0},
	{"i2p.streaming.maxTotalConnsPerDay", "total-streams-per-day", 0},
}

func (t tunnel) rateLimits() (all []setting) {
	for _, r := range rates {
		if n := t.number(r.option, 0, -1, noLimit); n > 0 {
			all = append(all, setting{r.setting, n})
		}
	}
	return all
}

// uniqueLocal keeps the addresses from which visitors reach the target. The source router may use a separate one for
// each visitor, but only for a loopback target on Linux. Otherwise the target may admit only 127.0.0.1.
func (t tunnel) uniqueLocal(s *service, isOn bool, o *option) {
	host, _, _ := net.SplitHostPort(s.address)
	ip, err := netip.ParseAddr(host)
	isLoopback := admission.LoopbackOf(host).IsValid()
	isAlias := err != nil && isLoopbackName(host, t.hosts)

	switch {
	case !isOn:
		if isLoopback || isAlias {
			s.set("unique-local", explicit(false))
			t.notef("visitors reach the target from 127.0.0.1, as before: remove unique-local = false unless the target needs that")
		}
	case runtime.GOOS != "linux":
		t.notef("visitors reach the target from 127.0.0.1: unique-local needs Linux")
	case isLoopback:
		s.set("unique-local", true)
	case ip.IsLoopback() && o != nil:
		t.unsupported(o, o.key, "unique-local needs an IPv4 loopback target")
	}
}

// isLoopbackName reports whether a host name is reserved for loopback, or maps to a loopback
// address in hosts, the content of a hosts file. It makes no DNS queries.
func isLoopbackName(name, hosts string) bool {
	name = strings.ToLower(name)
	for line := range strings.Lines(strings.ToLower(hosts)) {
		line, _, _ = strings.Cut(line, "#")
		if fields := strings.Fields(line); len(fields) > 1 && slices.Contains(fields[1:], name) {
			return net.ParseIP(fields[0]).IsLoopback()
		}
	}
	return strings.HasSuffix(name, ".localhost") || name == "localhost.localdomain"
}
