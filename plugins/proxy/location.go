package proxy

import (
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
)

// A target names itself in its headers by what it knows: the address that it listens at,
// the name of this host, or the visitor's name for the site with its own port. None of
// these leads a visitor anywhere, and all of them show where the target is. So the
// visitor gets the name by which it came.

// hide does that to the headers of a response to a request with that Host.
func (p *proxy) hide(h http.Header, host string) {
	for name, values := range h {
		for i, value := range values {
			switch name {
			case "Location", "Content-Location":
				value = p.relative(value, host)
			case "Set-Cookie":
				values[i] = usableCookie(value, host)
				continue // its value is the target's secret
			}
			values[i] = p.rename(value, host)
		}
	}
}

// relative is where a target sends a visitor, without a host if that is the target.
func (p *proxy) relative(place, host string) string {
	u, err := url.Parse(place)
	if err != nil || u.Host == "" || !p.names(u.Host, host) {
		return place
	}
	// Two slashes would be another host.
	path := "/" + strings.TrimLeft(u.EscapedPath(), "/")
	if u.RawQuery != "" {
		path += "?" + u.RawQuery
	}
	if u.Fragment != "" {
		path += "#" + u.EscapedFragment()
	}
	return path
}

// origins finds what URLs begin with, scheme and host, anywhere in a header: in Refresh,
// Link, Access-Control-Allow-Origin and Content-Security-Policy, or encoded in the query of
// a Location that leads to a login elsewhere.
var origins = regexp.MustCompile(`(?i)(?:\b(?:http|ws)s?(:|%3A))?(//|%2F%2F)((?:[a-z0-9._-]|\[[0-9a-f:.]+\]|%5B[0-9a-f:.%]+%5D)+(?:(?::|%3A)[0-9]+)?)`)

// rename puts host in place of the target's names in a header.
func (p *proxy) rename(value, host string) string {
	if !strings.Contains(value, "//") && !strings.Contains(strings.ToLower(value), "%2f%2f") {
		return value
	}
	return origins.ReplaceAllStringFunc(value, func(origin string) string {
		at := origins.FindStringSubmatch(origin)
		colon, slashes, named := at[1], at[2], at[3]
		plain, err := url.PathUnescape(named)
		if err != nil || !p.names(plain, host) {
			return origin
		}
		to := host
		if slashes != "//" {
			to = url.QueryEscape(host)
		}
		scheme := ""
		if colon != "" {
			scheme = "http" + colon
			if strings.EqualFold(origin[:2], "ws") {
				scheme = "ws" + colon
			}
		}
		return scheme + slashes + to
	})
}

// names reports whether "name" or "name:port" is the target, for a visitor who came by
// host.
func (p *proxy) names(authority, host string) bool {
	name, port := splitHost(authority)
	visited, _ := splitHost(host)
	target, targetPort := splitHost(p.target.address)
	if p.target.network == "unix" {
		target, targetPort = "localhost", ""
	}
	spoofed, _ := splitHost(p.SpoofHost)
	switch {
	case name == "":
		return false
	case name == visited:
		return port != "" && port == targetPort || port == "" && p.target.tls // it links to https://
	case name == spoofed:
		return !strings.HasSuffix(name, ".i2p") // that one is good for visitors
	case loopback(name):
		// Another port of a visitor's own host may well be meant: routers' consoles are
		// there.
		return port == targetPort || port == "" && loopback(target)
	}
	return name == target || ownName(name)
}

// splitHost is the name in lower case, and the port if there is one.
func splitHost(authority string) (name, port string) {
	u := url.URL{Host: authority}
	return strings.ToLower(u.Hostname()), u.Port()
}

// loopback reports whether a host is this one, by any of the names that each host has for
// itself.
func loopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && (ip.IsLoopback() || ip.IsUnspecified())
}

// ownName reports whether a host is this one, by what others call it.
func ownName(host string) bool {
	if ip := net.ParseIP(host); ip != nil {
		addrs, _ := net.InterfaceAddrs()
		return slices.ContainsFunc(addrs, func(a net.Addr) bool {
			own, ok := a.(*net.IPNet)
			return ok && own.IP.Equal(ip)
		})
	}
	own, err := os.Hostname()
	own = strings.ToLower(own)
	return err == nil && own != "" && (host == own || host == own+".local")
}

// usableCookie is a Set-Cookie without what has browsers refuse it: a Domain that is not
// the visitor's for the site, and what wants HTTPS, which is not there.
func usableCookie(cookie, host string) string {
	parts := strings.Split(cookie, ";")
	visited, _ := splitHost(host)
	return strings.Join(append(parts[:1], slices.DeleteFunc(parts[1:], func(attribute string) bool {
		name, value, _ := strings.Cut(strings.ToLower(strings.TrimSpace(attribute)), "=")
		switch name {
		case "domain":
			domain := strings.TrimPrefix(strings.TrimSpace(value), ".")
			return visited != domain && !strings.HasSuffix(visited, "."+domain)
		case "samesite":
			return strings.TrimSpace(value) == "none"
		}
		return name == "secure"
	})...), ";")
}
