package unixsock

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/userfile"
)

// Before its version 9, Landlock hides files from a plugin, but no sockets. As with Tor's control port, a client
// therefore proves that it can read a file beside the socket. That file is a header line, for curl -H @FILE.

const (
	cookieHeader = "Onelease-Cookie"
	cookiePrefix = cookieHeader + ": "
	maxCookie    = 128 // bytes
)

// CookiePath returns the path of a socket's cookie, which must be hidden from plugins. It is empty if socket is.
func CookiePath(socket string) string {
	if socket == "" {
		return ""
	}
	return socket + ".cookie"
}

// A CookieListener is a socket for HTTP with a new cookie, which Close removes.
type CookieListener struct {
	net.Listener
	path, cookie string
	writeErr     error // a full disk must not stop the process
	removeOnce   sync.Once
}

// ListenWithCookie is like Listen, and also creates the file at CookiePath.
func ListenWithCookie(path string) (_ *CookieListener, err error) {
	l := &CookieListener{path: CookiePath(path), cookie: rand.Text()}
	l.Listener, err = listen(path, func() { l.writeErr = l.writeCookie() })
	if err != nil {
		return nil, err
	}
	return l, nil
}

// writeCookie does not write to an old file, which may be a link, or open in another process.
func (l *CookieListener) writeCookie() error {
	os.Remove(l.path)
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, cookiePrefix+l.cookie)
	return errors.Join(err, f.Close())
}

// Close implements net.Listener.
func (l *CookieListener) Close() error {
	l.removeOnce.Do(func() { os.Remove(l.path) }) // once the socket is closed, the file may be a successor's
	return l.Listener.Close()
}

type connKey struct{}

// Guard makes a server of l refuse the requests that need the cookie, and lack it. The response is status 403 with
// the JSON key "error".
func (l *CookieListener) Guard(server *http.Server, needsCookie func(*http.Request) bool) {
	next := server.Handler
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, conn)
	}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !needsCookie(r) || l.hasCookie(r) || l.admitsWithoutCookie(r) {
			next.ServeHTTP(w, r)
			return
		}
		text := fmt.Sprintf("this request needs the secret in %s, which confined plugins cannot read: "+
			"use the command onelease, or curl -H @%s", l.path, userfile.Quote(l.path))
		if l.writeErr != nil {
			text = fmt.Sprintf("this request needs a secret that the process could not store: %v: fix that, and restart it", l.writeErr)
		}
		w.WriteHeader(http.StatusForbidden)
		_ = json.NewEncoder(w).Encode(map[string]string{"error": text}) // the client may be gone
	})
}

func (l *CookieListener) hasCookie(r *http.Request) bool {
	return subtle.ConstantTimeCompare([]byte(r.Header.Get(cookieHeader)), []byte(l.cookie)) == 1
}

// admitsWithoutCookie reports whether no client can have the cookie, as on a full disk, and the request is
// certainly from no plugin.
func (l *CookieListener) admitsWithoutCookie(r *http.Request) bool {
	conn, isSocket := r.Context().Value(connKey{}).(*net.UnixConn)
	if !isSocket { // a mounted network is within this process
		return true
	}

	stored, _ := os.ReadFile(l.path) // a missing file has no cookie
	return !strings.Contains(string(stored), l.cookie) && !confine.MayBeConfined(conn)
}

// A cookieTransport adds the cookie of a socket to each request.
type cookieTransport struct {
	socket string
	next   http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t cookieTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if cookie := readCookie(t.socket); cookie != "" {
		r = r.Clone(r.Context())
		r.Header.Set(cookieHeader, cookie)
	}
	return t.next.RoundTrip(r)
}

// readCookie returns "" for anything but a cookie, so that the socket's owner cannot make root send another file.
func readCookie(socket string) string {
	if target, err := filepath.EvalSymlinks(socket); err == nil {
		socket = target
	}
	path := CookiePath(socket)
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	line, _ := userfile.Read(path, maxCookie, "cookie") // the server explains a missing one
	cookie, isCookie := strings.CutPrefix(string(line), cookiePrefix)
	if !isCookie {
		return ""
	}
	return strings.TrimSpace(cookie)
}

var (
	_ net.Listener      = (*CookieListener)(nil)
	_ http.RoundTripper = cookieTransport{}
)
