package proxy

import (
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/klauspost/compress/gzhttp"
)

// Compression can reveal a secret in a page to somebody who makes the visitor request that page with
// guesses, and sees the sizes of the responses (BREACH). Two defences apply: gzhttp pads each response by
// a random length, and a request with credentials is compressed only if one of the site's own pages has
// caused it.
const (
	maxPadding = 64
	// maxCompressors bounds the memory for compression, of which each response takes about 1 MiB for as long
	// as its visitor reads. Further responses are sent as they are.
	maxCompressors = 64
)

// withGzip wraps a handler's ResponseWriter in one that compresses, if the visitor accepts gzip.
var withGzip = func() func(http.Handler) http.HandlerFunc {
	wrap, err := gzhttp.NewWrapper(
		gzhttp.EnableZstd(false), gzhttp.ContentTypeFilter(isText),
		gzhttp.RandomJitter(maxPadding, -1, false), // derived from the content, it would delay the response
	)
	if err != nil {
		panic(err)
	}
	return wrap
}()

// forwardCompressed forwards a request, and compresses the response if that is safe and useful.
func (h *handler) forwardCompressed(w http.ResponseWriter, r *http.Request) {
	if h.NoGzip || !mayCompressFor(r) {
		h.reverse.ServeHTTP(w, r)
		return
	}
	withGzip(http.HandlerFunc(func(gzipped http.ResponseWriter, r *http.Request) {
		w.Header().Del("Vary") // gzhttp adds it again if it compresses
		if _, accepted := gzipped.(*gzhttp.GzipResponseWriter); !accepted {
			h.reverse.ServeHTTP(w, r)
			return
		}
		chooser := &gzipChooser{ResponseWriter: w, gzipped: gzipped, compressors: &h.compressors}
		defer chooser.release()
		h.reverse.ServeHTTP(chooser, r)
	})).ServeHTTP(w, r)
}

// mayCompressFor reports whether the response to r may be compressed. Without chunks, as in HTTP/1.0, a
// visitor could not tell if it were cut off.
func mayCompressFor(r *http.Request) bool {
	if r.Method == http.MethodHead || !r.ProtoAtLeast(1, 1) || r.Header.Get("Range") != "" {
		return false
	}
	if r.Header.Get("Cookie") == "" && r.Header.Get("Authorization") == "" {
		return true
	}
	referer, err := url.Parse(r.Referer())
	return err == nil && referer.Host != "" && strings.EqualFold(referer.Host, r.Host)
}

// isCompressible reports whether a response with that header is worth compressing. A download keeps its
// length, and stays resumable.
func isCompressible(status int, h http.Header) bool {
	switch {
	case status < http.StatusOK, status == http.StatusPartialContent, status == http.StatusNotModified:
		return false
	case h.Get("Content-Encoding") != "", strings.HasPrefix(strings.ToLower(h.Get("Content-Disposition")), "attachment"):
		return false
	case strings.Contains(strings.ToLower(strings.Join(h.Values("Cache-Control"), ",")), "no-transform"):
		return false
	}
	length, err := strconv.Atoi(h.Get("Content-Length"))
	return isText(h.Get("Content-Type")) && (err != nil || length >= gzhttp.DefaultMinSize)
}

func isText(contentType string) bool {
	mediaType, _, _ := mime.ParseMediaType(contentType)
	switch mediaType {
	case "text/event-stream":
		return false
	case "application/json", "application/javascript", "application/xml":
		return true
	}
	return strings.HasPrefix(mediaType, "text/") || strings.HasSuffix(mediaType, "+xml") || strings.HasSuffix(mediaType, "+json")
}

// A gzipChooser switches to the compressing writer once it has seen the header of a compressible
// response. Other responses bypass that writer, which would hold their header back until the body begins.
type gzipChooser struct {
	http.ResponseWriter
	gzipped     http.ResponseWriter
	compressors *counter
	compresses  bool
}

// WriteHeader implements http.ResponseWriter.
func (c *gzipChooser) WriteHeader(status int) {
	if !c.compresses && isCompressible(status, c.Header()) && c.compressors.begin(maxCompressors) {
		c.ResponseWriter, c.compresses = c.gzipped, true
		// A weak validator still revalidates the page, but matches no range of the uncompressed one.
		if tag := c.Header().Get("Etag"); strings.HasPrefix(tag, `"`) {
			c.Header().Set("Etag", "W/"+tag)
		}
	}
	c.ResponseWriter.WriteHeader(status)
}

// Unwrap supports http.ResponseController.
func (c *gzipChooser) Unwrap() http.ResponseWriter { return c.ResponseWriter }

func (c *gzipChooser) release() {
	if c.compresses {
		c.compressors.end()
	}
}
