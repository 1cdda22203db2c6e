// Package httpcoding has the rules by which the built-in services decide whether to compress a response.
//
//	compress := httpcoding.Accepts(r, "gzip") && !httpcoding.IsDownload(contentType, size)
package httpcoding

import (
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// Accepts reports whether r's Accept-Encoding names an encoding without q=0. A "*" does not count,
// because it does not specify which encodings the client can decode.
func Accepts(r *http.Request, encoding string) bool {
	for part := range strings.SplitSeq(strings.Join(r.Header.Values("Accept-Encoding"), ","), ",") {
		name, parameter, _ := strings.Cut(part, ";")
		if !strings.EqualFold(strings.TrimSpace(name), encoding) {
			continue
		}
		q, isQ := strings.CutPrefix(strings.TrimSpace(parameter), "q=")
		weight, err := strconv.ParseFloat(strings.TrimSpace(q), 64)
		return !isQ || (err == nil && weight > 0)
	}
	return false
}

const minDownload = 1 << 20

// pageParts are the types of which a browser needs all before it can show a page.
var pageParts = []string{"text/html", "text/css", "text/javascript", "application/javascript", "application/wasm"}

// IsDownload reports whether a file had better stay resumable than be compressed on its way.
func IsDownload(contentType string, size int64) bool {
	mediaType, _, _ := mime.ParseMediaType(contentType)
	return size > minDownload && !slices.Contains(pageParts, mediaType)
}
