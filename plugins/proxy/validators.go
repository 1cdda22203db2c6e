package proxy

import (
	"net/http"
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
