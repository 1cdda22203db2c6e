package backendprocess

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/fault/httpfault"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
)

// ControlPath returns the path of the control socket in a backend's directory.
func ControlPath(dir string) string { return filepath.Join(dir, "control.sock") }

// A Control is a Unix socket for operators, to which only the current user may connect. It serves
// HTTP with JSON. A nil Control serves nothing.
type Control struct {
	path string
	ln   *unixsock.CookieListener
}

// OpenControl listens on a socket at path. It returns nil if the path is empty. It returns
// ErrConfig or a file system error on failure.
func OpenControl(path string) (*Control, error) {
	if path == "" {
		return nil, nil
	}
	ln, err := unixsock.ListenWithCookie(path)
	switch {
	case errors.Is(err, unixsock.ErrLongPath):
		return nil, userfile.Mark(fmt.Errorf("control: %w, with --control", err), ErrConfig)
	case errors.Is(err, unixsock.ErrInUse):
		return nil, fmt.Errorf("another process uses the control socket %s: stop it, or give another directory", path)
	case err != nil:
		return nil, fmt.Errorf("control: %w", err)
	}
	return &Control{path, ln}, nil
}

// Close removes the socket. After Serve it need not be called.
func (c *Control) Close() {
	if c != nil {
		c.ln.Close()
		os.Remove(c.path)
	}
}

// Serve serves the control socket until stop is called. The stop function waits for the server to
// exit.
func (c *Control) Serve(handler http.Handler, log *slog.Logger) (stop func()) {
	if c == nil {
		return func() {}
	}
	server := &http.Server{Handler: httpfault.Handler(handler, log), ReadHeaderTimeout: 10 * time.Second}
	c.ln.Guard(server, needsCookie)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := server.Serve(accept.WithRetry(c.ln, log)); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			log.Error("control socket failed", "err", err)
		}
	}()
	return func() {
		server.Close()
		c.Close()
		<-done
	}
}

func needsCookie(r *http.Request) bool { return !admin.IsOpen(r) }

// controlHandler returns the handler for the control socket: GET /services, POST
// /visitors, /backup/NAME, /backed-up/NAME, /restore/NAME, /exec/NAME, /reload/NAME and /rollback/NAME, and all routes of package admin.
func (d *Daemon) controlHandler(watcher *admin.Watcher) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /services", func(w http.ResponseWriter, _ *http.Request) { Answer(w, d.set.Describe(), nil) })
	mux.HandleFunc("POST /visitors", VisitorHandler(d.visitors))
	mux.HandleFunc("POST /backup/{name}", BackupHandler(d.log, d.backUpData))
	mux.HandleFunc("POST /backed-up/{name}", RecordHandler(d.locate))
	HandleRestores(mux, d.log, d.locate)
	mux.HandleFunc("POST /exec/{name}", ExecHandler(d.locate))
	mux.HandleFunc("POST /reload/{name}", PluginHandler(d.set.ReloadNamed))
	mux.HandleFunc("POST /rollback/{name}", PluginHandler(d.set.RollBack))
	mux.Handle("/", WithReload(&d.LastReload, watcher.Handler()))
	return mux
}

// WithReload adds the route of "onelease reload" to the handler of a control socket.
func WithReload(last *admin.LastReload, others http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+admin.ReloadPath, func(w http.ResponseWriter, _ *http.Request) { Answer(w, struct{}{}, last.Run()) })
	mux.Handle("/", others)
	return mux
}

// An errorResponse is the response to a failed request.
type errorResponse struct {
	Error string `json:"error"`
}

// Answer responds to an operator's request with v, or with the error.
func Answer(w http.ResponseWriter, v any, err error) {
	code := http.StatusOK
	switch {
	case errors.Is(err, serviceset.ErrUnknownService):
		code, v = http.StatusNotFound, errorResponse{err.Error()}
	case err != nil:
		code, v = http.StatusConflict, errorResponse{err.Error()}
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // the client may be gone
}

// ErrNotRunning means that no process listens on the control socket.
var ErrNotRunning = errors.New("backend is not running")

var errUnsupported = userfile.Mark(errors.New("the process does not support this command: it has another role, or an older version"), errors.ErrUnsupported)

// maxResponse limits the size of a response, in bytes.
const maxResponse = 16 << 20

// Reload asks a backend to reload a service, and returns the service's status afterwards.
func Reload(ctx context.Context, control, service string) (serviceset.ServiceStatus, error) {
	var s serviceset.ServiceStatus
	return s, Command(ctx, control, http.MethodPost, "/reload/"+url.PathEscape(service), &s)
}

// Command sends a request to a process's control socket, and decodes the response. The error is
// ErrNotRunning, or the reason why the process refused.
func Command(ctx context.Context, control, method, path string, into any) error {
	response, err := send(ctx, control, method, path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return decodeResponse(response, into)
}

// send is like Command, but returns the response.
func send(ctx context.Context, control, method, path string) (*http.Response, error) {
	request, err := newRequest(ctx, method, path, nil)
	if err != nil {
		return nil, err
	}
	return roundTrip(control, request)
}

func newRequest(ctx context.Context, method, path string, body io.Reader) (*http.Request, error) {
	return http.NewRequestWithContext(ctx, method, "http://backend"+path, body)
}

func roundTrip(control string, request *http.Request) (*http.Response, error) {
	response, err := unixsock.Transport(control).RoundTrip(request)
	if err != nil {
		if _, statErr := os.Stat(filepath.Dir(control)); errors.Is(statErr, fs.ErrNotExist) {
			return nil, fmt.Errorf("%w: directory %s does not exist: check the path", ErrNotRunning, filepath.Dir(control))
		}
		if unixsock.IsUnreachable(err) {
			return nil, fmt.Errorf("%w: %w", ErrNotRunning, err)
		}
		return nil, fmt.Errorf("query the backend: %w", err)
	}
	return response, nil
}

func decodeResponse(response *http.Response, into any) error {
	decoder := json.NewDecoder(io.LimitReader(response.Body, maxResponse))
	if response.StatusCode == http.StatusOK {
		return decoder.Decode(into)
	}
	var p errorResponse
	if err := decoder.Decode(&p); err != nil || p.Error == "" {
		if response.StatusCode == http.StatusNotFound {
			return errUnsupported
		}
		return fmt.Errorf("the process responded with %s", response.Status)
	}
	return errors.New(p.Error)
}

// Rollback is like Reload, but returns to the version before the configured one.
func Rollback(ctx context.Context, control, service string) (serviceset.ServiceStatus, error) {
	var s serviceset.ServiceStatus
	return s, Command(ctx, control, http.MethodPost, "/rollback/"+url.PathEscape(service), &s)
}

// AskServices returns the Descriptions of the services of the process at a control socket.
func AskServices(ctx context.Context, control string) (all []serviceset.Description, err error) {
	err = Command(ctx, control, http.MethodGet, "/services", &all)
	return all, err
}

// PluginHandler returns a handler that applies change to the service named in the request's path, and responds
// when the new instance is running. The change continues if the client disconnects.
func PluginHandler(change func(ctx context.Context, name string) (serviceset.ServiceStatus, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		status, err := change(context.WithoutCancel(r.Context()), r.PathValue("name"))
		Answer(w, status, err)
	}
}
