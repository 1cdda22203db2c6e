package proxy

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// A target refers to itself by its address, the machine's name, or spoof-host. Such URLs are
// useless to a visitor and reveal the machine, so the site's name replaces them.
//
// The proxy never compares a URL with the machine's real address or name. Targets echo text from
// visitors in redirects, so a comparison would let a visitor confirm a guess. Instead the proxy
// replaces every host that is not known to be harmless, and the set of harmless hosts is the same
// on every machine.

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
		return name == targetName
	}
	return !v.isListed(name)
}

// rewriteLocation rewrites a Location header. A URL of the site is reduced to its path, which is valid
// under every name of the site.
func (v *visit) rewriteLocation(value string) string {
	value = strings.TrimSpace(value)
	m := originPattern.FindStringSubmatchIndex(value)
	if m == nil || m[0] != 0 || value[m[4]:m[5]] != "//" || !v.shouldReplace(value[m[6]:m[7]]) {
		return v.rewriteURLs(value)
	}
	v.noteRedirect(value[m[6]:m[7]])
	// Browsers would read a second slash or a backslash as the start of another host.
	path := strings.TrimLeft(value[m[1]:], "/\t")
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
		v.health.log.Warn("redirect to the web was rewritten to this site; to allow it, add the host to the setting web-hosts", "host", name)
	}
}

// originPattern matches the scheme and authority of a URL, even if they are percent-encoded, as in the
// query of a redirect to a login page. The groups are the colon, the slashes and the host with its
// port.
var originPattern = regexp.MustCompile(`(?i)(?:(?:http|ws)s?(:|%3A)|^)(//|%2F%2F)(?:[^/?#@&\s"<>]*@)?` +
	`((?:[a-z0-9._*-]|\[[0-9a-z:.%]+\]|%5B[0-9a-f:.%]+?%5D)+(?:(?::|%3A)(?:[0-9]+|\*))?)`)

// rewriteURLs rewrites all URLs in a header value.
func (v *visit) rewriteURLs(value string) string {
	if !strings.Contains(value, "//") && !strings.Contains(strings.ToLower(value), "%2f%2f") {
		return value
	}
	return originPattern.ReplaceAllStringFunc(value, func(origin string) string {
		m := originPattern.FindStringSubmatch(origin)
		colon, slashes, authority := m[1], m[2], m[3]
		if plain, err := url.PathUnescape(authority); err == nil && !v.shouldReplace(plain) {
			return origin
		}
		host := v.host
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
	return linkTarget.ReplaceAllStringFunc(value, func(link string) string { return "<" + v.rewriteURLs(link[1:]) })
}

var refreshDelay = regexp.MustCompile(`(?i)^[0-9.\s]*[;,]?\s*(?:url\s*=\s*)?['"]?`)

// rewriteRefresh rewrites a Refresh header.
func (v *visit) rewriteRefresh(value string) string {
	delay := refreshDelay.FindString(value)
	return delay + v.rewriteURLs(value[len(delay):])
}

// droppedDirectives are the Content-Security-Policy directives that are removed. They make a
// browser use HTTPS, or send reports to an endpoint that is defined in a removed header.
var droppedDirectives = setOf("upgrade-insecure-requests", "block-all-mixed-content", "report-to")

// rewritePolicy rewrites a Content-Security-Policy header, so that the sources that the site could load
// over HTTPS can be loaded over HTTP.
func (v *visit) rewritePolicy(value string) string {
	var policies []string
	for policy := range strings.SplitSeq(value, ",") {
		var directives []string
		for directive := range strings.SplitSeq(policy, ";") {
			words := strings.Fields(directive)
			if len(words) == 0 || droppedDirectives[strings.ToLower(words[0])] {
				continue
			}
			for i, word := range words[1:] {
				words[i+1] = v.policySource(strings.ToLower(words[0]), word)
			}
			directives = append(directives, strings.Join(slices.Compact(words), " "))
		}
		if len(directives) > 0 {
			policies = append(policies, strings.Join(directives, "; "))
		}
	}
	return strings.Join(policies, ", ")
}

// policySource rewrites one word of a directive.
func (v *visit) policySource(directive, word string) string {
	hasSources := strings.Contains(directive, "-src") || directive == "frame-ancestors" || directive == "form-action" || directive == "base-uri"
	switch lower := strings.ToLower(word); {
	case !hasSources:
		return v.rewriteURLs(word)
	case lower == "https:", lower == "wss:", lower == "https://*":
		return "'self'"
	case strings.Contains(word, "//"):
		return v.rewriteURLs(word)
	case word == "*", strings.HasPrefix(word, "'"), strings.HasSuffix(word, ":"):
		return word
	}
	return strings.TrimPrefix(v.rewriteURLs("//"+word), "//") // a host without a scheme
}
