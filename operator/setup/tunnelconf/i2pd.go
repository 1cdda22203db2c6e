package tunnelconf

import (
	"cmp"
	"net"
	"slices"
	"strconv"

	"github.com/onelease/onelease/machine/upprocess"
)

// i2pd's defaults, from libi2pd/Destination.h. By default, both i2pd and Java I2P build tunnels of
// three hops without variance.
const (
	i2pdQuantity   = 5
	i2pdMaxStreams = 2048
	defaultI2CP    = "127.0.0.1:7654"
)

// Values of i2pd's "keys" option that do not name a file. transientKeys is matched as a prefix.
const (
	transientKeys = "transient"
	sharedKeys    = "shareddest"
)

var (
	i2pdSchemes = map[string]string{"http": "http", "server": "tcp", "irc": "tcp", "udpserver": "udp"}
	i2pdClients = []string{"client", "udpclient", "socks", "websocks", "httpproxy", "torrents"}
)

const plainIRC = "Onelease forwards IRC as plain TCP, so the server does not learn a host name for each visitor"

// convertI2pd converts an i2pd tunnel. It follows i2pd's ClientContext::ReadTunnels.
func (t tunnel) convertI2pd() {
	if !t.require("type") {
		return
	}
	kind := t.take("type")
	s := &service{name: t.name, scheme: i2pdSchemes[kind.value]}
	switch {
	case slices.Contains(i2pdClients, kind.value):
		t.skipI2pdClient(kind.value)
		return
	case s.scheme == "":
		t.skipUnknownType(kind)
		return
	case !t.require("host", "port", "keys"):
		return
	case kind.value == "irc":
		t.unsupported(kind, "irc", plainIRC)
	}
	host, port := t.text("host"), t.number("port", 1, 1, 65535)
	s.address = net.JoinHostPort(host, strconv.Itoa(port))
	s.port = t.number("inport", port, 0, 65535)
	t.checkHost(t.take("host"), s.address, "target")
	t.i2pdSource(s, host)
	if s.scheme != "udp" {
		t.i2pdStreams(s)
	}
	site := t.site(t.take("keys"), i2pdQuantity, i2pdMaxStreams)
	if t.checkProtections(); site != nil {
		t.add(site, s)
	}
	t.noteUnused()
	t.router = upprocess.Router{Name: "i2pd", Address: defaultI2CP}
}

// skipUnknownType skips a tunnel that may be mistyped, or belong to a newer i2pd.
func (t tunnel) skipUnknownType(kind *option) {
	if slices.Contains(t.Include, t.name) {
		t.failf(nil, "cannot be imported: Onelease knows no tunnel type %.20q", kind.value)
	} else {
		t.notef("not imported: Onelease knows no tunnel type %.20q", kind.value)
	}
}

// skipI2pdClient skips a client tunnel. If the tunnel names keys, it is recorded, because its
// options also apply to later server tunnels that use the same keys.
func (t tunnel) skipI2pdClient(kind string) {
	t.notef("not imported: %s is a client tunnel", kind)
	if name := t.find("keys"); name != nil && name.value != transientKeys {
		if identity, _, err := t.identify(name); err == nil {
			t.clients[identity] = cmp.Or(t.clients[identity], t.section)
		}
	}
}

// i2pdSource converts the options that set the source address of connections to the target.
func (t tunnel) i2pdSource(s *service, host string) {
	unique := t.flag("enableuniquelocal", host != "::1")
	source := t.take("address")
	switch {
	case source == nil:
	case source.value == "127.0.0.1" || source.value == "::1": // the default source for a loopback target
		unique = unique && s.scheme == "udp"
	case source.value == "0.0.0.0" || source.value == "::": // any address
		unique = false
	default:
		t.unsupported(source, source.key, "Onelease cannot connect from a fixed address, by which the target may recognize visitors")
	}
	t.uniqueLocal(s, unique, t.find("enableuniquelocal"))
}

func (t tunnel) i2pdStreams(s *service) {
	serverName := ""
	if s.scheme == "http" {
		serverName = t.spoofHost(s, t.take("hostoverride"))
		if !t.flag("i2pheaders", true) {
			t.unsupported(t.find("i2pheaders"), "i2pheaders", "Onelease always sends the visitor's address to the target, in the X-I2P headers")
		}
	}
	if t.flag("ssl", false) {
		s.scheme = withTLS[s.scheme]
		s.set("tls-insecure", true) // i2pd does not verify the target
		s.set("tls-server-name", serverName)
	}
	if list := cmp.Or(t.take("accesslist"), t.take("whitelist")); list != nil {
		s.settings = append(s.settings, t.allow(list))
	}
	s.settings = append(s.settings, t.rateLimits()...)
}

var withTLS = map[string]string{"http": "https", "tcp": "tls"}
