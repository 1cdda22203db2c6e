package proxy

import (
	"net/http"
	"regexp"
	"strings"
	"time"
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

// setCookie rewrites a Set-Cookie header so that browsers accept it over HTTP, and so that it
// contains no absolute date. The argument now is the current time on the target's clock. The
// cookie's value is not changed.
func (v *visit) setCookie(header string, now time.Time) string {
	parts := strings.Split(header, ";")
	if secureCookie.MatchString(parts[0]) {
		parts[0] = cookieAlias + parts[0]
	}
	visited, _ := splitHost(v.host)
	kept, maxAge, hasMaxAge := parts[:1], "", false
	for _, attribute := range parts[1:] {
		name, value, _ := strings.Cut(attribute, "=")
		name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
		keep := true
		switch name {
		case "domain":
			domain := strings.ToLower(strings.TrimPrefix(value, "."))
			keep = (isI2P(domain) || v.isListed(domain)) && (visited == domain || strings.HasSuffix(visited, "."+domain))
		case "samesite":
			keep = !strings.EqualFold(value, "none")
		case "secure", "partitioned":
			keep = false
		case "max-age":
			hasMaxAge = true
		case "expires":
			if at, ok := parseDate(value); ok {
				maxAge = secondsUntil(at, now)
			}
			keep = false
		}
		if keep {
			kept = append(kept, attribute)
		}
	}
	if maxAge != "" && !hasMaxAge {
		kept = append(kept, " Max-Age="+maxAge)
	}
	return strings.Join(kept, ";")
}
