package conceal

import (
	"net/http"
	"net/url"
	"path"
	"strings"
)

// debugPrefix is where packages such as expvar, net/http/pprof and gRPC register pages on http.DefaultServeMux when
// they are imported. Those show the command line, the stacks and the requests of other visitors.
const debugPrefix = "/debug/"

// maxLookups limits the work for a path that repeats debugPrefix.
const maxLookups = 8

// avoidDebugPages reports whether r may reach h without getting such a page. It may change how r's path is escaped.
func avoidDebugPages(r *http.Request, h http.Handler) (mayProceed bool) {
	lower := strings.ToLower(r.URL.Path)
	switch mentions := strings.Count(lower, "/debug"); {
	case mentions == 0:
		return true
	case mentions > maxLookups:
		return false
	}

	page := findDebugPage(r, lower)
	if page == "" {
		return true
	}

	// Any other handler may be middleware around the default mux.
	mux, ok := h.(*http.ServeMux)
	if !ok || mux == http.DefaultServeMux {
		return false
	}
	handler, pattern := mux.Handler(r)
	if inner, _ := handler.(*http.ServeMux); inner == http.DefaultServeMux {
		return false
	}

	isProgramsOwn := strings.Contains(pattern, page)
	return isProgramsOwn || escapeDebugPrefix(r, page)
}

// findDebugPage returns the default mux's debug page that r's path may become, or "". Middleware can strip a prefix
// from the path, or normalize it.
func findDebugPage(r *http.Request, lower string) string {
	for _, spelling := range []string{r.URL.Path, lower, path.Clean(lower)} {
		for i := range spelling {
			if !strings.HasPrefix(spelling[i:], debugPrefix) {
				continue
			}
			if page := debugPageAt(r, &url.URL{Path: spelling[i:]}); page != "" {
				return page
			}
		}
	}
	return ""
}

// debugPageAt returns the path of the default mux's pattern for u, or "" unless that begins with debugPrefix.
func debugPageAt(r *http.Request, u *url.URL) string {
	for _, method := range []string{http.MethodGet, r.Method} {
		_, pattern := http.DefaultServeMux.Handler(&http.Request{Method: method, Host: r.Host, URL: u})
		if _, rest, _ := strings.Cut(pattern, "/"); strings.HasPrefix("/"+rest, debugPrefix) {
			return "/" + rest
		}
	}
	return ""
}

// escapeDebugPrefix lets a pattern such as "/" of a program's own mux get the request. With an escaped slash, the path stays the
// same for its handler, but matches no debug page if that handler calls the default mux. It reports whether that has worked.
func escapeDebugPrefix(r *http.Request, page string) bool {
	rest, ok := strings.CutPrefix(r.URL.Path, debugPrefix)
	isNormal := strings.HasPrefix(r.URL.Path, page) && r.URL.Path == path.Clean(strings.ToLower(r.URL.Path))
	if !ok || !isNormal || strings.Contains("/"+rest, debugPrefix) {
		return false // middleware that changes the path would discard the escape
	}
	r.URL.RawPath = "/debug%2F" + (&url.URL{Path: rest}).EscapedPath()
	return debugPageAt(r, r.URL) == ""
}
