package admin

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/fault/httpfault"
)

// Limits of the server. There is no write timeout, because profiles take as long as the client
// requests. There is no read timeout, because it would cancel a profile's context.
const (
	readHeaderTimeout = 10 * time.Second
	idleTimeout       = time.Minute
	maxHeader         = 16 << 10 // bytes
)

// Serve serves source to authorized clients until stop is called. The stop function waits for the
// server to exit.
func (e *Endpoint) Serve(source Source) (stop func()) {
	if e == nil {
		return func() {}
	}
	w := Watch(source)
	stopServer := e.Show(w)
	return func() {
		stopServer()
		w.Close()
	}
}

// Show is like Serve, but takes a Watcher that is also served elsewhere.
func (e *Endpoint) Show(w *Watcher) (stop func()) {
	if e == nil {
		return func() {}
	}
	server := &http.Server{
		Handler:           httpfault.Handler(e.protect(w.Handler()), e.log),
		ReadHeaderTimeout: readHeaderTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(e.log.Handler(), slog.LevelDebug),
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := server.Serve(e.ln); !errors.Is(err, http.ErrServerClosed) {
			e.log.Error("admin server failed", "addr", e.Addr(), "err", err)
		}
	}()
	if e.path == "" {
		w.page.Store(&Page{URL: e.url(), TokenFile: e.tokenPath()})
		e.log.Info("admin server listening", "addr", e.Addr(), "token-file", e.tokenPath())
	} else {
		e.log.Info("admin server listening", "addr", e.Addr())
	}
	return func() {
		server.Close()
		e.Close()
		<-done
	}
}

// protect adds the checks of the address to a handler. It generates a loopback address's token, which
// Open cannot do, since the node's directory may not exist yet.
func (e *Endpoint) protect(next http.Handler) http.Handler {
	switch {
	case e.path != "":
		return next
	case e.cfg.TokenFile != "":
		return withToken(next, e.token)
	}
	e.token = keepToken(e.tokenPath(), e.log)
	return withGeneratedToken(next, e.token)
}

// Handler serves metrics, status and page, to any client that can reach it.
func (o *Watcher) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", o.serveMetrics)
	mux.HandleFunc("GET /livez", o.serveLive)
	mux.HandleFunc("GET /readyz", o.serveReady)
	mux.HandleFunc("GET /chosen", o.serveChosen)
	mux.HandleFunc("GET /status.json", o.serveStatus)
	mux.HandleFunc("GET /report.json", o.ServeBugReport(nil))
	mux.HandleFunc("GET /history.json", o.serveHistory)
	mux.HandleFunc("GET /events.json", o.serveEvents)
	if Diagnostics.Profiles != nil {
		mux.Handle("GET /debug/pprof/", Diagnostics.Profiles)
	}
	mux.HandleFunc("GET /{$}", servePage)
	for path := range pages {
		if path != "/" {
			mux.HandleFunc("GET "+path, servePage)
		}
	}
	return mux
}

// StatusHandler serves only /status.json and /report.json, and takes Snapshots only on request.
func StatusHandler(source Source) http.Handler {
	mux := http.NewServeMux()
	watcher := newWatcher(source)
	mux.HandleFunc("GET /status.json", watcher.serveStatus)
	mux.HandleFunc("GET /report.json", watcher.ServeBugReport(nil))
	return mux
}

func writeText(w http.ResponseWriter, code int, text string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	w.Write([]byte(text))
}

func (o *Watcher) serveStatus(w http.ResponseWriter, r *http.Request) {
	s, err := o.snapshot(r.Context())
	if err != nil {
		writeText(w, http.StatusServiceUnavailable, err.Error()+"\n")
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	report := s.Report()
	report.Page = o.page.Load()
	_ = encoder.Encode(report) // fails if the client has gone
}

// serveEvents is apart from the status, in which a script must not find a fault or a site that is gone.
func (o *Watcher) serveEvents(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(o.events()) // fails if the client has gone
}

func (o *Watcher) serveHistory(w http.ResponseWriter, r *http.Request) {
	s, err := o.snapshot(r.Context())
	if err != nil {
		writeText(w, http.StatusServiceUnavailable, err.Error()+"\n")
		return
	}
	o.mu.Lock()
	history := o.historyLocked(s, r.FormValue("site"))
	if history == nil {
		o.mu.Unlock()
		writeText(w, http.StatusNotFound, "no such site\n")
		return
	}
	h, ok := history.past(s, r.FormValue("span"), time.Now())
	o.mu.Unlock()
	if !ok {
		writeText(w, http.StatusBadRequest, "no such span: want /history.json?span=hour or ?span=day\n")
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Vary", "Accept-Encoding")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		_ = json.NewEncoder(w).Encode(h) // fails if the client has gone
		return
	}
	w.Header().Set("Content-Encoding", "gzip") // shrinks the response to a tenth
	gz := gzip.NewWriter(w)
	_ = json.NewEncoder(gz).Encode(h)
	_ = gz.Close()
}

func (o *Watcher) serveReady(w http.ResponseWriter, r *http.Request) {
	s, err := o.snapshot(r.Context())
	if err != nil {
		writeText(w, http.StatusServiceUnavailable, Check{Name: "process", Text: err.Error()}.Line(time.Now())+"\n")
		return
	}
	code := http.StatusOK
	if !s.Ready() {
		code = http.StatusServiceUnavailable
	}
	var b strings.Builder
	for _, c := range s.Checks {
		b.WriteString(c.Line(s.at) + "\n")
	}
	writeText(w, code, b.String())
}

// serveLive waits for a Snapshot, because a deadlocked process could otherwise still respond.
func (o *Watcher) serveLive(w http.ResponseWriter, r *http.Request) {
	code := http.StatusOK
	c := Check{Name: "process", OK: true, Text: "responding"}
	if _, err := o.snapshot(r.Context()); err != nil && !errors.Is(err, context.Canceled) {
		code = http.StatusServiceUnavailable
		c = Check{Name: "process", Text: err.Error()}
	}
	writeText(w, code, c.Line(time.Now())+"\n")
}
