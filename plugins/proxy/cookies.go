package proxy

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// Browsers accept a cookie with one of these prefixes only over HTTPS (RFC 6265bis, section 4.1.3).
// The proxy prepends cookieAlias to such a name in responses, and removes the alias from requests.
const (
	securePrefix = `__(?i:host|secure|http)-`
	cookieAlias  = "i2p-"
)

var (
	secureCookie  = regexp.MustCompile(`^` + securePrefix)
	aliasedCookie = regexp.MustCompile(`(^|;\s*)` + cookieAlias + `(` + securePrefix + `)`)
)

// restoreCookies restores the original names of the aliased cookies in a request.
func restoreCookies(h http.Header) {
	for i, value := range h["Cookie"] {
		h["Cookie"][i] = aliasedCookie.ReplaceAllString(value, "$1$2")
	}
}

// setCookies rewrites Set-Cookie headers.
//
// A browser rejects a cookie whose Domain does not cover its host. If that host is unknown, the cookie is
// sent without a Domain, which works under every name. It is sent with it too only if the site has names
// that share it, because a script cannot delete both copies with one statement.
func (v *visit) setCookies(headers []string) (rewritten []string) {
	for _, header := range headers {
		cookie, domain := rewriteCookie(header)
		keepsDomain := v.needsDomain(strings.ToLower(strings.TrimPrefix(domain, ".")))
		if !keepsDomain || v.hidesName {
			rewritten = append(rewritten, cookie)
		}
		if keepsDomain {
			rewritten = append(rewritten, cookie+"; Domain="+domain)
		}
	}
	return rewritten
}

// needsDomain reports whether a cookie's domain may be shown, and covers the browser's host or a listed subdomain.
func (v *visit) needsDomain(domain string) bool {
	if isAddress(domain) || (!isRegistered(domain) && !v.isListed(domain)) {
		return false
	}
	return slices.ContainsFunc(v.browserHosts(), func(host string) bool {
		name, _ := splitHost(host)
		return strings.HasSuffix(name, "."+domain) || (name == domain && !v.hidesName)
	})
}

// rewriteCookie rewrites a Set-Cookie header so that browsers accept it over HTTP. Its Domain is returned
// separately. The cookie's value is not changed.
func rewriteCookie(header string) (cookie, domain string) {
	parts := strings.Split(header, ";")
	if secureCookie.MatchString(parts[0]) {
		parts[0] = cookieAlias + parts[0]
	}
	kept := parts[:1]
	for _, attribute := range parts[1:] {
		name, value, _ := strings.Cut(attribute, "=")
		name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
		keep := true
		switch name {
		case "domain":
			domain, keep = value, false
		case "samesite":
			keep = !strings.EqualFold(value, "none")
		case "secure", "partitioned":
			keep = false
		}
		if keep {
			kept = append(kept, attribute)
		}
	}
	return strings.Join(kept, ";"), domain
}
