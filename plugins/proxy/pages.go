package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// errorPageText holds the page text for each error status that the proxy itself generates.
var errorPageText = map[int]string{
	http.StatusBadRequest:            "The request was incomplete or malformed.",
	http.StatusForbidden:             "This site is for I2P only: it is not served to proxies from the web.",
	http.StatusNotFound:              "This page does not exist.",
	http.StatusMethodNotAllowed:      "This method is not allowed.",
	http.StatusRequestEntityTooLarge: "The request is too large for this site.",
	http.StatusTooManyRequests:       "There have been too many requests. Please try again later.",
	http.StatusBadGateway:            "The site has an internal error. Please try again later.",
	http.StatusServiceUnavailable:    "The site is not running, or is too busy. Please try again later.",
	http.StatusGatewayTimeout:        "The site takes too long to answer. Please try again later.",
}

const pageType = "text/html; charset=utf-8"

// statusPage returns a page that names no host, path or address.
func statusPage(status int) string {
	return fmt.Sprintf("<!doctype html><meta name=color-scheme content=\"light dark\"><title>%d %s</title>\n<h1>%[1]d %[2]s</h1>\n",
		status, http.StatusText(status))
}

// writeError responds with one of the statuses in errorPageText.
func writeError(w http.ResponseWriter, status int) { writeErrorUntil(w, status, time.Time{}) }

// retryUnit is the least time in a Retry-After header. Longer ones are multiples of it.
const retryUnit = 30 * time.Second

// writeErrorUntil is like writeError, for an error that lasts until a known time.
func writeErrorUntil(w http.ResponseWriter, status int, until time.Time) {
	clear(w.Header())
	w.Header().Set("Content-Type", pageType)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable {
		wait := max(retryUnit, (time.Until(until) + retryUnit - 1).Truncate(retryUnit))
		w.Header().Set("Retry-After", strconv.Itoa(int(wait.Seconds())))
	}
	w.WriteHeader(status)
	fmt.Fprintf(w, "%s<p>%s\n", statusPage(status), errorPageText[status])
}

// replaceServerPage replaces the two kinds of response body that reveal the machine's name by
// default. The body of a redirect repeats the Location header, and browsers never show it. Apache's
// built-in error pages end with the server name, which is the machine's name if a visitor makes the
// request fail before Apache has read the Host header.
func replaceServerPage(r *http.Response) {
	if !isRedirect(r.StatusCode, r.Header) && !isApachePage(r) {
		return
	}
	page := announceStatusPage(r.StatusCode, r.Header)
	r.Body.Close()
	r.Body = io.NopCloser(strings.NewReader(page))
	r.ContentLength = int64(len(page))
	r.Trailer = nil
}

func isRedirect(status int, h http.Header) bool {
	return status/100 == 3 && status != http.StatusMultipleChoices && status != http.StatusNotModified && h.Get("Location") != ""
}

// announceStatusPage returns statusPage, and makes h describe it.
func announceStatusPage(status int, h http.Header) string {
	page := statusPage(status)
	h.Del("Content-Encoding")
	h.Del("Trailer")
	h.Set("Content-Type", pageType)
	h.Set("Content-Length", strconv.Itoa(len(page)))
	return page
}

// isApachePage reports whether r is one of Apache's built-in error pages. It does not consume the
// body.
func isApachePage(r *http.Response) bool {
	const contentType, start = "text/html; charset=iso-8859-1", `<!DOCTYPE HTML PUBLIC "-//`
	if r.StatusCode < http.StatusBadRequest || r.Header.Get("Content-Type") != contentType {
		return false
	}
	body := bufio.NewReader(r.Body)
	r.Body = struct {
		io.Reader
		io.Closer
	}{body, r.Body}
	head, _ := body.Peek(len(start))
	return string(head) == start || r.Request.Method == http.MethodHead
}
