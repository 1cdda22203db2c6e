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
// an unpredictable length, and a request with credentials is compressed only if one of the site's own pages has
// caused it.
const (
	maxPadding = 64
	// maxCompressors bounds the memory for compression, of which each response takes about 1 MiB for as long
	// as its visitor reads. Further responses are sent as they are.
	maxCompressors = 64
)

// The padding of a response of known length is derived from its first 64 KiB, so that repeating a request
// cannot average it out. Other responses must not wait for that much, and are padded at random.
var (
	gzipWhole  = newGzipWrapper(64 << 10)
	gzipStream = newGzipWrapper(-1)
)

// A gzipWrapper calls serve with a writer that compresses to w, or with nil if r does not accept gzip.
type gzipWrapper func(w http.ResponseWriter, r *http.Request, serve func(*gzhttp.GzipResponseWriter))

func newGzipWrapper(hashed int) gzipWrapper {
	wrap, err := gzhttp.NewWrapper(gzhttp.EnableZstd(false), gzhttp.ContentTypeFilter(isText), gzhttp.RandomJitter(maxPadding, hashed, true))
	if err != nil {
		panic(err)
	}
	return func(w http.ResponseWriter, r *http.Request, serve func(*gzhttp.GzipResponseWriter)) {
		wrap(http.HandlerFunc(func(wrapped http.ResponseWriter, _ *http.Request) {
			w.Header().Del("Vary") // gzhttp adds it again if it compresses
			gzipped, _ := wrapped.(*gzhttp.GzipResponseWriter)
			serve(gzipped)
		})).ServeHTTP(w, r)
	}
}

// forwardCompressed forwards a request, and compresses the response if that is safe and useful.
func (h *handler) forwardCompressed(w http.ResponseWriter, r *http.Request) {
	if h.NoGzip || !mayCompressFor(r) {
		h.reverse.ServeHTTP(w, r)
		return
	}
	gzipWhole(w, r, func(whole *gzhttp.GzipResponseWriter) {
		if whole == nil {
			h.reverse.ServeHTTP(w, r)
			return
		}
		gzipStream(w, r, func(stream *gzhttp.GzipResponseWriter) {
			chooser := &gzipChooser{ResponseWriter: w, whole: whole, stream: stream, compressors: &h.compressors}
			defer chooser.release()
			h.reverse.ServeHTTP(chooser, r)
		})
	})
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
	return isOwnReferer(r.Referer(), r.Host)
}

// isOwnReferer reports whether a Referer is a page of the site. Java I2P's proxy reduces such a
// Referer to its path, and removes all others. A browser never sends a path.
func isOwnReferer(referer, host string) bool {
	u, err := url.Parse(referer)
	if err != nil {
		return false
	}
	if u.Host == "" {
		return u.Scheme == "" && strings.HasPrefix(u.Path, "/")
	}
	return strings.EqualFold(u.Host, host)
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

// A gzipChooser switches to a compressing writer once it has seen the header of a compressible
// response. Other responses bypass those writers, which would hold their header back until the body begins.
type gzipChooser struct {
	http.ResponseWriter
	whole, stream http.ResponseWriter
	compressors   *counter
	compresses    bool
}

// WriteHeader implements http.ResponseWriter.
func (c *gzipChooser) WriteHeader(status int) {
	if !c.compresses && isCompressible(status, c.Header()) && c.compressors.begin(maxCompressors) {
		c.ResponseWriter, c.compresses = c.whole, true
		if c.Header().Get("Content-Length") == "" {
			c.ResponseWriter = c.stream
		}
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
