package proxy

import (
	"net/url"
	"regexp"
	"strings"
)

// A target refers to itself by its address, the machine's name, or spoof-host. Such URLs are
// useless to a visitor and reveal the machine, so the site's name replaces them.
//
// The proxy never compares a URL with the machine's real address or name. Targets echo text from
// visitors in redirects, so a comparison would let a visitor confirm a guess. Instead the proxy
// replaces every host that is not known to be harmless, and the set of harmless hosts is the same
// on every machine.
//
// The Host header rarely has the name in the browser: see visit.hidesName. So a URL that the browser
// follows is reduced to its path, and a policy lists all of the site's names.

// routerConsoles are the addresses of the router consoles of Java I2P and i2pd. They are not rewritten,
// because sites link to the console on the visitor's own machine.
var routerConsoles = setOf("127.0.0.1:7657", "localhost:7657", "127.0.0.1:7070", "localhost:7070")

// shouldReplace reports whether an authority in a response must be replaced by the site's name.
func (v *visit) shouldReplace(authority string) bool {
	name, _ := splitHost(authority)
	siteName, _ := splitHost(v.host)
	targetName, _ := splitHost(v.targetHost)
	switch {
	case name == siteName:
		return true // the scheme or port may be the target's
	case v.isWebHost(authority), routerConsoles[strings.ToLower(authority)]:
		return false
	case isI2P(name):
		return name == targetName || v.isOtherName(name)
	}
	return !v.isListed(name)
}

// isOtherName reports whether name is a listed I2P name at which the browser may be, but which the
// target was not given. The target may mean to send visitors there, so only its scheme and port change.
func (v *visit) isOtherName(name string) bool {
	siteName, _ := splitHost(v.host)
	targetName, _ := splitHost(v.targetHost)
	return v.hidesName && isI2P(name) && v.isListed(name) && name != siteName && name != targetName
}

// replacementFor returns the host that replaces name where only one can stand.
func (v *visit) replacementFor(name string) string {
	switch {
	case v.isOtherName(name):
		return v.withPort(name)
	case !v.hidesName:
		return v.host
	case v.pageHost != "":
		return v.pageHost
	case v.isOwnName(name):
		return v.withPort(name)
	}
	return v.host
}

// rewriteLocation rewrites the target of a redirect.
func (v *visit) rewriteLocation(value string) string {
	value = strings.TrimSpace(value)
	if authority, _ := cutOrigin(value); authority != "" && v.shouldReplace(authority) {
		v.noteRedirect(authority)
	}
	return v.reduceToPath(value)
}

// cutOrigin splits a URL after its authority, which is "" if the URL does not begin with one.
func cutOrigin(value string) (authority, rest string) {
	m := originPattern.FindStringSubmatchIndex(value)
	if m == nil || m[0] != 0 || value[m[4]:m[5]] != "//" {
		return "", value
	}
	return value[m[6]:m[7]], value[m[1]:]
}

// reduceToPath rewrites a URL. One of the site is reduced to its path, which is valid under every
// name of the site.
func (v *visit) reduceToPath(value string) string {
	authority, path := cutOrigin(value)
	name, _ := splitHost(authority)
	if authority == "" || !v.shouldReplace(authority) || v.isOtherName(name) {
		return v.rewriteURLs(value)
	}
	// Browsers would read a second slash or a backslash as the start of another host.
	path = strings.TrimLeft(path, "/\t")
	if rest, ok := strings.CutPrefix(path, `\`); ok {
		path = "%5C" + rest
	}
	return v.rewriteURLs("/" + path)
}

// noteRedirect logs the first rewritten redirect to a host outside I2P, since the operator may want
// to allow that host.
func (v *visit) noteRedirect(authority string) {
	name, _ := splitHost(authority)
	if sent, _ := splitHost(v.targetHost); name != sent && isPublic(name) && !v.warnedOfRedirect.Swap(true) {
		v.node.Logger().Warn("redirect to the web was rewritten to this site; to allow it, add the host to the setting web-hosts", "host", name)
	}
}

// originPattern matches the scheme and authority of a URL, even if they are percent-encoded, as in the
// query of a redirect to a login page. The groups are the colon, the slashes and the host with its
// port.
var originPattern = regexp.MustCompile(`(?i)(?:(?:http|ws)s?(:|%3A)|^)(//|%2F%2F)(?:[^/?#@&\s"<>]*@)?` +
	`((?:[a-z0-9._*-]|\[[0-9a-z:.%]+\]|%5B[0-9a-f:.%]+?%5D)+(?:(?::|%3A)(?:[0-9]+|\*))?)`)

// rewriteURLs rewrites all URLs in a header value.
func (v *visit) rewriteURLs(value string) string { return v.replaceHosts(value, v.replacementFor) }

// replaceHosts is like rewriteURLs, but replacement chooses the new host for a name.
func (v *visit) replaceHosts(value string, replacement func(name string) string) string {
	if !strings.Contains(value, "//") && !strings.Contains(strings.ToLower(value), "%2f%2f") {
		return value
	}
	return originPattern.ReplaceAllStringFunc(value, func(origin string) string {
		m := originPattern.FindStringSubmatch(origin)
		colon, slashes, authority := m[1], m[2], m[3]
		plain, err := url.PathUnescape(authority)
		if err == nil && !v.shouldReplace(plain) {
			return origin
		}
		name, _ := splitHost(plain)
		host := replacement(name)
		if slashes != "//" {
			host = url.QueryEscape(host)
		}
		switch {
		case colon == "":
			return slashes + host
		case strings.EqualFold(origin[:2], "ws"):
			return "ws" + colon + slashes + host
		}
		return "http" + colon + slashes + host
	})
}

var linkTarget = regexp.MustCompile(`<[^>]*>`)

// rewriteLinks rewrites a Link header. URLs outside angle brackets identify relation types, and are left
// unchanged.
func (v *visit) rewriteLinks(value string) string {
	rewrite := v.rewriteURLs // some clients expect an absolute URL
	if v.hidesName && v.pageHost == "" {
		rewrite = v.reduceToPath
	}
	return linkTarget.ReplaceAllStringFunc(value, func(link string) string { return "<" + rewrite(link[1:]) })
}

var refreshDelay = regexp.MustCompile(`(?i)^[0-9.\s]*[;,]?\s*(?:url\s*=\s*)?['"]?`)

// rewriteRefresh rewrites a Refresh header.
func (v *visit) rewriteRefresh(value string) string {
	delay := refreshDelay.FindString(value)
	return delay + v.reduceToPath(value[len(delay):])
}
