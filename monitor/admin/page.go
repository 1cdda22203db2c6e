package admin

import (
	"embed"
	"net/http"
)

// pageFiles holds the status page. The page contains no data, which it fetches from /status.json.
// It is therefore served without a token, so that it can prompt for one.
//
//go:embed page
var pageFiles embed.FS

// pages maps URL paths to the handlers of the page's files.
var pages = listPages()

func listPages() map[string]http.HandlerFunc {
	all := map[string]http.HandlerFunc{}

	files, _ := pageFiles.ReadDir("page") // the directory is embedded
	for _, file := range files {
		path := "/" + file.Name()
		if path == "/page.html" {
			path = "/"
		}
		all[path] = func(w http.ResponseWriter, r *http.Request) {
			http.ServeFileFS(w, r, pageFiles, "page/"+file.Name())
		}
	}
	return all
}

// servePage serves a file of the page. Its headers forbid loading resources from other origins, and
// framing.
func servePage(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache")

	serve := pages[r.URL.Path]
	if serve == nil {
		serve = http.NotFound
	}
	serve(w, r)
}

// isPage reports whether a request is for a file of the page.
func isPage(r *http.Request) bool {
	_, ok := pages[r.URL.Path]
	return ok
}
