package tunnelconf

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
)

// Java I2P's defaults, from TunnelPoolSettings.java and TunnelController.java.
const (
	javaQuantity      = 2
	javaMaxStreams    = 30
	javaMaxPosts      = 6
	javaMaxTotalPosts = 20
)

// javaMinPostPeriod is the shortest period that Java I2P applies to POST requests (ConnThrottler.java).
const javaMinPostPeriod = 10 * time.Second

var (
	javaSchemes = map[string]string{"httpserver": "http", "httpbidirserver": "http", "server": "tcp", "ircserver": "tcp"}
	javaClients = []string{"client", "httpclient", "ircclient", "connectclient", "sockstunnel", "socksirctunnel", "streamrclient"}
)

// convertJava converts a Java I2P tunnel. It follows Java I2P's TunnelController and
// I2PTunnelServer.
func (t tunnel) convertJava() {
	if !t.require("type") {
		return
	}
	kind := t.take("type")
	switch {
	case slices.Contains(javaClients, kind.value):
		t.notef("not imported: %s is a client tunnel", kind.value)
		return
	case kind.value == "streamrserver":
		t.notef("not imported: Onelease has no Streamr service")
		return
	case javaSchemes[kind.value] == "":
		t.notStarted(fmt.Sprintf("Java I2P has no tunnel type %.20q", kind.value))
		return
	case !t.flag("startOnLoad", true) && !slices.Contains(t.Include, t.name):
		t.notef("not imported: startOnLoad is false; import it with --include %s", userfile.Quote(t.name))
		return
	case !t.require("targetHost", "targetPort", "privKeyFile"):
		return
	case kind.value == "ircserver":
		t.unsupported(kind, "irc", plainIRC)
	case kind.value == "httpbidirserver":
		t.notef("its client proxy is not imported")
	}
	if t.afterGap {
		t.notef("follows a gap in the tunnel numbers, so Java I2P may never have started it: leave it out with --skip %s", userfile.Quote(t.name))
	}
	posts := t.javaPostLimits(kind.value)
	limits, maxStreams := t.javaLimits()
	site := t.site(t.take("privKeyFile"), javaQuantity, maxStreams)
	services := t.javaServices(javaSchemes[kind.value], append(t.javaLists(), limits...))
	for _, s := range services {
		if s.scheme == "http" || s.scheme == "https" {
			s.settings = append(s.settings, posts...)
		}
	}
	if len(services) > 1 && len(limits)+len(posts) > 0 {
		t.notef("the rate limits now apply to each of its ports separately")
	}
	if t.take("altPrivKeyFile") != nil {
		t.notef("the second address, from altPrivKeyFile, is not imported: add a [[site]] with that file")
	}
	t.javaRouter()
	t.checkProtections()
	for _, s := range services {
		if site != nil {
			t.add(site, s)
		}
	}
	t.noteUnused()
}

// javaPostLimits returns the limits on POST requests, which only an HTTP server has. If the tunnel sets
// none, they are Java I2P's defaults. The proxy's default periods are Java I2P's too.
func (t tunnel) javaPostLimits(kind string) (limits []setting) {
	each, total := t.number("maxPosts", 0, 0, noLimit), t.number("maxTotalPosts", 0, 0, noLimit)
	if each == 0 && total == 0 && kind == "httpserver" && !t.flag("i2p.streaming.limitsManuallySet", false) {
		each, total = javaMaxPosts, javaMaxTotalPosts
	}
	if each > 0 {
		limits = append(limits, setting{"max-posts", each})
	}
	if total > 0 {
		limits = append(limits, setting{"max-total-posts", total})
	}
	for _, period := range []struct {
		option, setting string
		applies         bool
	}{{"postCheckTime", "post-window", each > 0 || total > 0}, {"postBanTime", "post-ban", each > 0}, {"postTotalBanTime", "total-post-ban", total > 0}} {
		if seconds := t.number(period.option, -1, 0, noLimit); seconds >= 0 && period.applies {
			d := max(time.Duration(seconds)*time.Second, javaMinPostPeriod)
			limits = append(limits, setting{period.setting, backend.Duration(d).String()})
		}
	}
	return limits
}

// javaLimits returns the rate limits and the default limit on concurrent streams. If the tunnel
// sets no limit, javaLimits returns Java I2P's defaults.
func (t tunnel) javaLimits() (limits []setting, maxStreams int) {
	isSet := func(key string) bool { o := t.find(key); return o != nil && o.value != "0" }
	limits = t.rateLimits()
	if t.flag("i2p.streaming.limitsManuallySet", false) {
		return limits, 0
	}
	const concurrent = "i2p.streaming.maxConcurrentStreams"
	if isSet(concurrent) || slices.ContainsFunc(rates, func(r rate) bool { return isSet(r.option) }) {
		return limits, 0
	}
	if o := t.find(concurrent); o != nil {
		o.value, o.raw = "", "" // the default replaces the configured 0
	}
	for _, r := range rates {
		if r.java > 0 {
			limits = append(limits, setting{r.setting, r.java})
		}
	}
	return limits, javaMaxStreams
}

// javaLists returns the allow or block list. Java I2P uses the same option for both lists, and
// ignores it unless one of the two modes is enabled.
func (t tunnel) javaLists() []setting {
	allow, block := t.flag("i2cp.enableAccessList", false), t.flag("i2cp.enableBlackList", false)
	if !allow && !block {
		return nil
	}
	list := cmp.Or(t.take("i2cp.accessList"), &option{key: "i2cp.accessList", line: t.line})
	switch {
	case allow && block:
		t.failf(list, "the list is enabled as both an allow list and a block list: choose one")
		return nil
	case allow:
		return []setting{t.allow(list)}
	}
	return []setting{{"block", t.visitors(list)}}
}

// javaServices returns the default service, followed by a service for each port that has its own
// target or spoofed host.
func (t tunnel) javaServices(scheme string, common []setting) (all []*service) {
	ports := []int{0}
	for _, o := range t.options {
		if key, suffix, _ := strings.Cut(o.key, "."); !o.misplaced && (key == "targetForPort" || (key == "spoofedHost" && scheme == "http")) {
			if port, err := strconv.ParseUint(suffix, 10, 16); err == nil && !slices.Contains(ports, int(port)) {
				ports = append(ports, int(port))
			}
		}
	}
	address := net.JoinHostPort(strings.Trim(t.text("targetHost"), "[]"), strconv.Itoa(t.number("targetPort", 1, 1, 65535)))
	t.checkHost(t.take("targetHost"), address, "target")
	useTLS := t.flag("useSSL", false)
	unique := t.flag("enableUniqueLocal", false)
	rejectInproxy := scheme == "http" && t.flag("rejectInproxy", false)
	for _, port := range ports {
		suffix := "." + strconv.Itoa(port)
		s := &service{name: t.name, scheme: scheme, address: address, port: port}
		if o := t.take("targetForPort" + suffix); o != nil {
			s.address = o.value
			t.checkHost(o, o.value, "target")
		}
		if port != 0 {
			s.name += "-" + suffix[1:]
		}
		if port == 443 && t.find("targetForPort.443") == nil {
			continue // Java I2P refuses that port
		}
		if port == 443 { // the visitor's TLS is passed through
			s.scheme = "tcp"
		}
		if s.scheme == "http" {
			t.spoofHost(s, cmp.Or(t.take("spoofedHost"+suffix), t.take("spoofedHost")))
			if rejectInproxy {
				s.set("reject-inproxy", true)
			}
		}
		if useTLS && port != 443 && port != 22 {
			s.scheme = withTLS[s.scheme]
		}
		t.uniqueLocal(s, unique, t.find("enableUniqueLocal"))
		s.settings = append(s.settings, common...)
		all = append(all, s)
	}
	if useTLS {
		t.notef("the target's certificate is verified against the system's roots: set tls-ca if it is self-signed")
	}
	return all
}

// javaRouter sets the source router from the first tunnel's I2CP address, if that is a loopback
// address.
func (t tunnel) javaRouter() {
	host, port := t.find("i2cpHost"), t.find("i2cpPort")
	address := defaultI2CP
	if host != nil && port != nil && dialer.Loopback(net.JoinHostPort(host.value, port.value)) {
		address = net.JoinHostPort(host.value, port.value)
		host.used = t.router.Address == "" || t.router.Address == address
		port.used = host.used
	}
	if t.router.Address == "" {
		t.router = upprocess.Router{Name: "java", Address: address}
	}
}
