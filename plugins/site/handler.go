package site

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path"
	"strconv"
	"strings"
	"time"
)

// A handler answers requests for the files of a Service.
type handler struct {
	Service
	log  *slog.Logger
	tags tags
}

// newHandler returns a handler for s. The caller must have validated s with Check.
func newHandler(s Service, log *slog.Logger) *handler {
	s.SetDefaults()
	return &handler{Service: s, log: log, tags: tags{known: make(map[string]*tag)}}
}

const allowedMethods = "GET, HEAD, OPTIONS"

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header["Date"] = nil // in case the server is not backend.HTTP
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "no-referrer")
	if h.CSP != noCSP {
		header.Set("Content-Security-Policy", h.CSP)
	}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		h.serve(w, r)
	case http.MethodOptions:
		header.Set("Allow", allowedMethods)
		w.WriteHeader(http.StatusNoContent)
	default:
		header.Set("Allow", allowedMethods)
		writeStatus(w, http.StatusMethodNotAllowed)
	}
}

// writeStatus responds with a status code and its text.
func writeStatus(w http.ResponseWriter, status int) {
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, strconv.Itoa(status)+" "+http.StatusText(status), status)
}

func (h *handler) serve(w http.ResponseWriter, r *http.Request) {
	root, err := os.OpenRoot(h.Root)
	if err != nil {
		h.log.Error("cannot open the site's directory", "root", h.Root, "err", err, "hint", "restore it, or change the setting root")
		writeStatus(w, http.StatusServiceUnavailable)
		return
	}
	defer root.Close()
	name, ok := h.fileName(r.URL)
	if !ok {
		h.notFound(w, r, root)
		return
	}
	info, err := statPublic(root, name)
	wantsDir := strings.HasSuffix(r.URL.Path, "/")
	switch {
	case isMachineFault(err):
		h.failed(w, r, root, name, err)
	case err != nil:
		h.notFound(w, r, root)
	case info.IsDir() && !wantsDir:
		redirect(w, r)
	case info.IsDir():
		h.serveDir(w, r, root, name)
	case wantsDir:
		h.notFound(w, r, root)
	default:
		h.serveFile(w, r, root, name)
	}
}

// fileName returns the name in Root that a URL refers to, and whether it may be served.
func (h *handler) fileName(u *url.URL) (string, bool) {
	// Programs disagree on whether a slash written as %2F is a separator, and NUL and the backslash
	// have special meanings. No site needs these characters, so they are refused.
	encoded := strings.ToLower(u.EscapedPath())
	if strings.Contains(encoded, "%2f") || strings.ContainsAny(u.Path, "\x00\\") {
		return "", false
	}
	name := strings.TrimSuffix(strings.TrimPrefix(u.Path, "/"), "/")
	if name == "" && u.Path == "/" {
		return ".", true
	}
	for part := range strings.SplitSeq(name, "/") {
		if part == "" || part == "." || part == ".." {
			return "", false
		}
	}
	return name, strings.HasPrefix(u.Path, "/") && (h.Hidden || !isHidden(name))
}

// isHidden reports whether name or one of its directories begins with a dot. Files in .well-known
// are not hidden, since they are meant to be public (RFC 8615).
func isHidden(name string) bool {
	rest, _ := strings.CutPrefix(name, ".well-known/")
	for part := range strings.SplitSeq(rest, "/") {
		if strings.HasPrefix(part, ".") {
			return true
		}
	}
	return false
}

// redirect redirects a request for "/dir" to "/dir/". The Location is relative, because the site
// may be visited under any name.
func redirect(w http.ResponseWriter, r *http.Request) {
	target := url.URL{Path: path.Base(r.URL.Path) + "/", RawQuery: r.URL.RawQuery}
	w.Header().Set("Location", target.String())
	w.Header().Set("Cache-Control", "no-cache")
	w.WriteHeader(http.StatusMovedPermanently)
}

func (h *handler) serveDir(w http.ResponseWriter, r *http.Request, root *os.Root, dir string) {
	for _, index := range h.Index {
		if name := path.Join(dir, index); isFile(root, name) {
			h.serveFile(w, r, root, name)
			return
		}
	}
	if !h.List {
		h.notFound(w, r, root)
		return
	}
	if err := h.list(w, r, root, dir); err != nil {
		h.failed(w, r, root, dir, err)
	}
}

// isFile reports whether name is a regular file, or a link to one, that may be served.
func isFile(root *os.Root, name string) bool {
	info, err := statPublic(root, name)
	return err == nil && info.Mode().IsRegular()
}

// notFound responds with the site's 404 page, or a plain one if there is none.
func (h *handler) notFound(w http.ResponseWriter, r *http.Request, root *os.Root) {
	if !isFile(root, h.NotFound) {
		writeStatus(w, http.StatusNotFound)
		return
	}
	page, _, tag, err := h.open(root, h.NotFound)
	if err != nil {
		writeStatus(w, http.StatusNotFound)
		return
	}
	defer page.Close()
	w.Header().Set("Content-Type", tag.mimeType)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusNotFound)
	if r.Method == http.MethodHead {
		return
	}
	if _, err := io.Copy(w, page); err != nil {
		panic(http.ErrAbortHandler) // the page must not look complete
	}
}

// failed responds when an existing file could not be read.
func (h *handler) failed(w http.ResponseWriter, r *http.Request, root *os.Root, name string, err error) {
	if errors.Is(err, fs.ErrNotExist) {
		h.notFound(w, r, root)
		return
	}
	h.log.Error("cannot read file", "file", name, "err", err, "hint", "check its permissions")
	writeStatus(w, http.StatusInternalServerError)
}

// cacheControl returns the Cache-Control value for content that may be cached for MaxAge.
func (h *handler) cacheControl() string {
	return "max-age=" + strconv.FormatInt(int64(time.Duration(h.MaxAge)/time.Second), 10)
}
