package main

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	_ "embed"
	"errors"
	"html/template"
	"net/http"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/plugins/proxy"
)

//go:embed pages.html
var pagesText string

var pages = template.Must(template.New("").Parse(pagesText))

const (
	cookieName     = "session"
	maxFormBytes   = 32 << 10
	maxPostLength  = 2000 // in characters
	minPassword    = 8
	requestTimeout = time.Minute
)

var (
	validName = regexp.MustCompile(`^[a-z0-9_-]{1,20}$`)
	validKey  = regexp.MustCompile(`^[A-Za-z0-9-]{1,64}$`)
)

// A board serves the site on one machine. It holds nothing that another machine would miss.
type board struct {
	store   store
	node    backend.Node
	news    *news
	hashing chan struct{} // admits one login at a time, so that logins cannot take all processors
}

// service returns the whole application, which backend/servicetest can run too.
func service(s store) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		b := &board{store: s, node: node, news: newNews(), hashing: make(chan struct{}, 1)}
		backend.ReportHealth(node, errors.New("connecting to the database"))
		handler, err := proxy.Filter{}.Wrap(node, b.routes())
		if err != nil {
			return err
		}
		return backend.Services(backend.ServiceFunc(b.watchDatabase), backend.HTTP(0, handler)).Serve(ctx, node)
	})
}

func (b *board) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", b.handle(b.home))
	mux.Handle("POST /login", b.handle(b.login))
	mux.Handle("POST /logout", b.handle(b.logout))
	mux.Handle("POST /posts", b.handle(b.post))
	mux.HandleFunc("GET /feed", b.feed)
	return http.MaxBytesHandler(mux, maxFormBytes)
}

// A mistake is an error that the visitor can correct.
type mistake string

func (m mistake) Error() string { return string(m) }

// handle adds a timeout and the responses to errors. Other errors than the visitor's are only logged,
// since they name the database's address.
func (b *board) handle(serve func(http.ResponseWriter, *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		setHeaders(w)
		if err := r.ParseForm(); err != nil {
			http.Error(w, "the form is damaged or too large", http.StatusBadRequest)
			return
		}
		switch err := serve(w, r.WithContext(ctx)); {
		case err == nil:
		case errors.As(err, new(mistake)):
			http.Error(w, err.Error(), http.StatusBadRequest)
		case errors.Is(err, errWrongPassword), errors.Is(err, errNoSession):
			http.Error(w, err.Error(), http.StatusForbidden)
		default:
			b.node.Logger().Warn("request failed", "path", r.URL.Path, "err", err)
			http.Error(w, "the board is unavailable; reload to try again", http.StatusServiceUnavailable)
		}
	})
}

func setHeaders(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Security-Policy", "default-src 'self'; style-src 'unsafe-inline'; frame-ancestors 'self'")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
}

func sessionID(r *http.Request) string {
	cookie, err := r.Cookie(cookieName)
	if err != nil {
		return ""
	}
	return cookie.Value
}

// authorize returns the session of a form. The cookie's SameSite is not enough, since browsers regard
// all b32 addresses as one site.
func (b *board) authorize(r *http.Request) (session, error) {
	s, err := b.store.session(r.Context(), sessionID(r))
	if err == nil && subtle.ConstantTimeCompare([]byte(r.PostFormValue("csrf")), []byte(s.CSRF)) != 1 {
		err = errNoSession
	}
	return s, err
}

func (b *board) home(w http.ResponseWriter, r *http.Request) error {
	s, err := b.store.session(r.Context(), sessionID(r))
	if err != nil && !errors.Is(err, errNoSession) {
		return err
	}
	return pages.ExecuteTemplate(w, "home", map[string]any{"Session": s, "Key": rand.Text(), "MaxLength": maxPostLength})
}

func (b *board) login(w http.ResponseWriter, r *http.Request) error {
	name, password := r.PostFormValue("name"), r.PostFormValue("password")
	if !validName.MatchString(name) || len(password) < minPassword {
		return mistake("a name has up to 20 of a-z, 0-9, _ and -, and a password at least 8 characters")
	}
	select {
	case b.hashing <- struct{}{}:
		defer func() { <-b.hashing }()
	case <-r.Context().Done():
		return r.Context().Err()
	}
	if err := b.store.authenticate(r.Context(), name, password); err != nil {
		return err
	}
	id, err := b.store.openSession(r.Context(), name)
	if err != nil {
		return err
	}
	// Expires, unlike MaxAge, would reveal this machine's clock.
	http.SetCookie(w, &http.Cookie{
		Name:     cookieName,
		Value:    id,
		MaxAge:   int(sessionLifetime.Seconds()),
		HttpOnly: true,
		SameSite: http.SameSiteLaxMode,
	})
	http.Redirect(w, r, "/", http.StatusSeeOther)
	return nil
}

func (b *board) logout(w http.ResponseWriter, r *http.Request) error {
	if _, err := b.authorize(r); err != nil {
		return err
	}
	if err := b.store.closeSession(r.Context(), sessionID(r)); err != nil {
		return err
	}
	http.SetCookie(w, &http.Cookie{Name: cookieName, MaxAge: -1})
	http.Redirect(w, r, "/", http.StatusSeeOther)
	return nil
}

// post acknowledges a post, with a redirect, only after the database has committed it.
func (b *board) post(w http.ResponseWriter, r *http.Request) error {
	s, err := b.authorize(r)
	if err != nil {
		return err
	}
	key, body := r.PostFormValue("key"), strings.TrimSpace(r.PostFormValue("body"))
	switch {
	case !validKey.MatchString(key):
		return mistake("the form has no key")
	case !utf8.ValidString(body) || strings.ContainsRune(body, 0):
		return mistake("a post must be text")
	case body == "" || utf8.RuneCountInString(body) > maxPostLength:
		return mistake("a post has 1 to 2000 characters")
	}
	if err := b.store.addPost(r.Context(), s.Name, key, body); err != nil {
		return err
	}
	http.Redirect(w, r, "/", http.StatusSeeOther)
	return nil
}
