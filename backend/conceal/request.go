package conceal

import (
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// FilterRequest rewrites the header of a request, and rarely its URL's RawPath. It returns the status with which the request must be refused, or 0.
func (e *Exchange) FilterRequest(r *http.Request) (refusal int) {
	if !e.Site.options.NoDefaultMux && !avoidDebugPages(r, e.Site.handler) {
		return http.StatusNotFound
	}
	if r.Trailer != nil {
		FilterRequestTrailers(r.Trailer)
	}

	for name, values := range r.Header {
		switch requestFields.kindOf(name) {
		case ordinary:
		case inproxy:
			e.fromInproxy = true
			delete(r.Header, name)
		case forged:
			delete(r.Header, name)
		default:
			if !e.passesFileDates() {
				e.keepCondition(name, values)
			}
		}
	}

	if e.conditions != nil && !e.filterConditions(r) {
		return http.StatusPreconditionFailed
	}
	return 0
}

// Refuse responds with a result of FilterRequest.
func Refuse(w http.ResponseWriter, status int) {
	text := "404 page not found" // as from a mux
	if status == http.StatusPreconditionFailed {
		text = "This site cannot check that condition. Use If-Match with the ETag header of a response instead."
	}
	http.Error(w, text, status)
}

// FilterRequestTrailers removes the trailers that would be filtered as headers, since some servers merge the two.
func FilterRequestTrailers(h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return requestFields.kindOf(name) != ordinary })
}

func (e *Exchange) keepCondition(name string, values []string) {
	if e.conditions == nil {
		e.conditions = make(http.Header)
	}
	e.conditions[name] = values
}

// PassFileDates has the effect of Options.FileDates, for a handler that others wrap. It restores the conditions in
// the header of that handler's request.
func (e *Exchange) PassFileDates(request http.Header) {
	e.fileDates.Store(true)
	maps.Copy(request, e.conditions.Clone())
}

// With conditions on dates a visitor could find a file's time by bisection, and with a tag that the site has not issued
// it could confirm a guess. So no date reaches the handler, and such a tag never matches.

// filterConditions rewrites a request's conditions. It reports false if the request could then do more than the visitor
// has allowed (RFC 9110, section 13). If-Modified-Since only saves a transfer, and so do a GET's Range and If-None-Match.
func (e *Exchange) filterConditions(r *http.Request) (mayProceed bool) {
	h := r.Header
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	hasIfMatch := h.Get("If-Match") != "" // it overrides If-Unmodified-Since
	dropsRange := false
	mayProceed = true

	for name, values := range e.conditions {
		switch kind := requestFields.kindOf(name); {
		case kind == ifModifiedSince:
			delete(h, name)
		case kind == ifUnmodifiedSince:
			delete(h, name)
			if !hasIfMatch && slices.ContainsFunc(values, mayBeDate) {
				mayProceed = false
			}
		case kind == ifRange && !isOneTag(values):
			delete(h, name)
			dropsRange = true
		default:
			opened, hasForeign := e.openConditions(kind, values)
			h[name] = opened
			mayBeNegated := kind == ifNoneMatch || kind == ifWebDAV
			if hasForeign && mayBeNegated && !isRead {
				mayProceed = false
			}
		}
	}

	if dropsRange && h["Range"] != nil {
		e.keepCondition("Range", h["Range"])
		delete(h, "Range")
		mayProceed = mayProceed && isRead
	}
	return mayProceed || r.Method == http.MethodOptions // that has no conditions
}

// mayBeDate reports whether a server may read a value as a date. Servers ignore other values, but accept more formats than HTTP's.
func mayBeDate(value string) bool { return strings.ContainsAny(value, "0123456789") }

// isOneTag reports whether the values of If-Range are an entity tag, which no server can read as a date.
func isOneTag(values []string) bool {
	return len(values) == 1 && isQuoted(strings.TrimPrefix(values[0], weakPrefix))
}

// foreignTag replaces a tag that the site has not issued.
const foreignTag = `"foreign"`

// webDAVPart matches a URL or a tag in the header If (RFC 4918, section 10.4), even without its brackets.
var webDAVPart = regexp.MustCompile(`<[^>]*>|\[[^\]]*\]?|(?:W/)?"[^"]*"`)

// openConditions returns the values of a condition with the handler's own tags.
func (e *Exchange) openConditions(kind kind, values []string) (opened []string, hasForeign bool) {
	open := func(tag string) string {
		tag = strings.TrimSpace(tag)
		if tag == "" || tag == "*" {
			return tag
		}
		if own, ok := e.Site.tags.open(tag); ok {
			return own
		}
		hasForeign = true
		return foreignTag
	}
	openPart := func(part string) string {
		switch part[0] {
		case '<':
			return part
		case '[':
			return "[" + open(strings.Trim(part, "[]")) + "]"
		}
		return open(part)
	}

	for _, value := range values {
		if kind == ifWebDAV {
			opened = append(opened, webDAVPart.ReplaceAllStringFunc(value, openPart))
			continue
		}
		tags := strings.Split(value, ",") // a sealed tag contains no comma
		for i, tag := range tags {
			tags[i] = open(tag)
		}
		opened = append(opened, strings.Join(slices.Compact(tags), ", "))
	}
	return opened, hasForeign
}
