package proxy

import (
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"
)

// Trailers pass through the same filters as headers, in both directions. Their names are announced before
// the body, and their values arrive after it.

// isTrailerName reports whether a field may be a trailer. Some recipients merge trailers into the header, so
// fields such as Host must not pass (RFC 9110, section 6.5.1).
func isTrailerName(name string) bool {
	normalized := normalizeHeaderName(name)
	return httpguts.ValidHeaderFieldName(name) && httpguts.ValidTrailerHeader(normalized) && normalized != "upgrade"
}

// requestTrailers returns a filtered copy of a visitor's trailers, which is never nil.
func (v *visit) requestTrailers(sent http.Header) http.Header {
	h := canonical(sent)
	maps.DeleteFunc(h, func(name string, _ []string) bool { return !isTrailerName(name) })
	v.filterRequestFields(h)
	return h
}

// A trailedBody is a request body that passes on the visitor's trailers when it has been read.
type trailedBody struct {
	io.ReadCloser
	passTrailers func()
}

// withTrailers returns body, which adds the filtered trailers of the visitor's request to out at its end.
func (v *visit) withTrailers(body io.ReadCloser, out http.Header) io.ReadCloser {
	return trailedBody{body, sync.OnceFunc(func() { maps.Copy(out, v.requestTrailers(v.request.Trailer)) })}
}

func (b trailedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.passTrailers()
	}
	return n, err
}

// hasTrailers reports whether the target is to receive trailers. The request's body must have been read.
func (v *visit) hasTrailers() bool {
	for _, values := range v.requestTrailers(v.request.Trailer) {
		if len(values) > 0 {
			return true
		}
	}
	return false
}

// filterResponseTrailers rewrites the target's trailers for the visitor.
func (v *visit) filterResponseTrailers(h http.Header) {
	maps.DeleteFunc(h, func(name string, values []string) bool { return len(values) == 0 || !isTrailerName(name) })
	v.filterResponseFields(h)
}

// passResponseTrailers filters the names that the proxy's target has announced, and later its trailers.
func (v *visit) passResponseTrailers(r *http.Response) {
	maps.DeleteFunc(r.Trailer, func(name string, _ []string) bool { return !isTrailerName(name) })
	r.Body = &targetBody{
		ReadCloser: r.Body,
		visit:      v,
		response:   r,
		announced:  canonical(r.Trailer),
	}
}

// A targetBody is a response body that filters the response's trailers when it is closed. ReverseProxy
// forwards them after that.
type targetBody struct {
	io.ReadCloser
	visit     *visit
	response  *http.Response
	announced http.Header // without values
}

func (b *targetBody) Close() error {
	err := b.ReadCloser.Close()
	b.visit.filterResponseTrailers(b.response.Trailer)

	// ReverseProxy recognizes unannounced trailers by the number of names.
	maps.Copy(b.announced, b.response.Trailer)
	b.response.Trailer = b.announced
	return err
}

// announceTrailers filters the Trailer field of a handler's response, and returns the names that it has left.
func announceTrailers(h http.Header) []string {
	var names []string
	for name := range strings.SplitSeq(strings.Join(h["Trailer"], ","), ",") {
		names = append(names, http.CanonicalHeaderKey(strings.TrimSpace(name)))
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !isTrailerName(name) })

	delete(h, "Trailer")
	if len(names) > 0 {
		h.Set("Trailer", strings.Join(names, ", "))
	}
	return names
}

// handlerTrailers returns the trailers that a handler has left in its header map.
func handlerTrailers(h http.Header, announced []string) http.Header {
	trailers := make(http.Header)
	for name, values := range h {
		name, hasPrefix := strings.CutPrefix(name, http.TrailerPrefix)
		name = http.CanonicalHeaderKey(name)
		if hasPrefix || slices.Contains(announced, name) {
			trailers[name] = append(trailers[name], values...)
		}
	}
	return trailers
}
