package proxy

import (
	"net/http"
	"slices"
	"strings"
)

// A compressed response is another representation, so its strong ETag gets a suffix. Conditions lose that
// suffix again, except If-Range: no range of the target's bytes continues the compressed ones.

// gzipTagEnd replaces the closing quote of a tag. It differs from the suffixes of web servers, which must
// reach them unchanged.
const gzipTagEnd = `.gzipped"`

// gzipTag returns the tag of a response after compression. A weak tag covers both representations.
func gzipTag(tag string) string {
	if len(tag) < 2 || !strings.HasPrefix(tag, `"`) || !strings.HasSuffix(tag, `"`) {
		return tag
	}
	return tag[:len(tag)-1] + gzipTagEnd
}

// restoreTags gives a request's conditions the target's own tags. If is WebDAV's.
func restoreTags(h http.Header) {
	for _, name := range []string{"If-Match", "If-None-Match", "If"} {
		for i, value := range h[name] {
			h[name][i] = strings.ReplaceAll(value, gzipTagEnd, `"`)
		}
	}
}

// confirmCachedTag gives a 304 the tag under which the visitor has stored the response.
func confirmCachedTag(response http.Header, ifNoneMatch string) {
	if tag := gzipTag(response.Get("Etag")); tag != "" && strings.Contains(ifNoneMatch, tag) {
		response.Set("Etag", tag)
	}
}

// With conditions on dates a visitor could find a file's modification time by binary search, so they need
// FileDates. Browsers do not send them, because Last-Modified is removed from responses.

// dependsOnDate reports whether a request would do more without its conditions on dates than the visitor
// has allowed (RFC 9110, section 13). It must then fail. If-Modified-Since only saves a transfer, and so
// does a GET's Range.
func dependsOnDate(r *http.Request) bool {
	if r.Method == http.MethodOptions {
		return false // it has no conditions
	}
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead

	for name, values := range r.Header {
		switch normalizeHeaderName(name) {
		case "if-unmodified-since":
			isOverridden := r.Header.Get("If-Match") != ""
			if !isOverridden && slices.ContainsFunc(values, mayBeDate) {
				return true
			}
		case "if-range":
			if !isRead && !isOneTag(values) && r.Header.Get("Range") != "" {
				return true
			}
		}
	}
	return false
}

// mayBeDate reports whether a target may read a value as a date. Targets ignore other values, but accept more formats than HTTP's.
func mayBeDate(value string) bool { return strings.ContainsAny(value, "0123456789") }

// stripDateConditions removes the conditions on dates from a request that does not depend on them.
func stripDateConditions(h http.Header) {
	for name, values := range h {
		switch normalized := normalizeHeaderName(name); {
		case normalized == "if-modified-since", normalized == "if-unmodified-since":
			delete(h, name)
		case normalized == "if-range" && !isOneTag(values):
			delete(h, name)
			h.Del("Range")
		}
	}
}

// isOneTag reports whether the values of If-Range are an entity tag, which no target can read as a date.
func isOneTag(values []string) bool {
	if len(values) != 1 {
		return false
	}
	tag := strings.TrimPrefix(values[0], "W/")
	return strings.HasPrefix(tag, `"`) && strings.HasSuffix(tag, `"`)
}
